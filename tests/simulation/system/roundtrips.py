"""Counts the round trips of unchanged deployments. `python -m tests.simulation.system.roundtrips` exits with 1 if they
grow with the number of services."""

import sys
from dataclasses import replace

from tests.simulation.system.cases import play_case
from tests.simulation.system.project import Project, Service

SMALL_MAX, GROWTH_MAX = 29, 5


def _make_five(number):
    """The kinds for which a deployment reads something else. A stack has one job."""
    services = (
        Service(f"db{number}", "worker", volume=f"data{number}"),
        Service(f"web{number}", "web", host=f"site{number}.example.com", has_secret=True, depends_on=(f"db{number}",)),
        Service(f"port{number}", "web", host="", port=8000 + number),
        Service(f"worker{number}", "worker") if number else Service("migrate", "job", restart="no"),
        Service(f"mail{number}", "worker"),
    )
    return [replace(service, monitor="100ms") if service.role != "job" else service for service in services]


async def _play(user):
    world, counts = user.world, []
    for groups in (1, 3):
        world.project = Project(tuple(service for number in range(groups) for service in _make_five(number)))
        first = await world.shoal("deploy", "--allow-empty-volumes")
        assert first.status == 0, first.output
        requests = []
        command = await world.shoal("deploy", "--no-build", accident=lambda _, line, seen=requests: seen.append(line))
        assert command.status == 0, command.output
        assert not any("/update" in line for line in requests), command.output
        counts.append(command.round_trips)
    small, large = counts
    summary = f"{small} round trips with 5 services, and {large} with 15"
    assert small <= SMALL_MAX, summary
    assert large <= small + GROWTH_MAX, summary
    world.loop.stop()  # the checks after a case would take longer than it does


if __name__ == "__main__":
    sys.exit(play_case(_play))
