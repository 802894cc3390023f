"""Counts the round trips of deployments. `python -m tests.simulation.system.roundtrips CASE` exits with 1 if they
differ from the expected ones."""

import contextlib
import sys
from dataclasses import replace

from tests.simulation.system.cases import play_case
from tests.simulation.system.project import STACK, Project, Service

CASES = {}


def case(function):
    CASES[function.__name__] = function
    return function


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


async def _count(world, *words, updates):
    """Returns the round trips apart from the polls of a rollout, whose number depends on its time, and those polls."""
    requests, polls = [], set()

    def record(command, line):
        if "/progress" in line and any("/update" in earlier for earlier in requests):
            polls.add(command.round_trips)
        requests.append(line)

    command = await world.shoal(*words, accident=record)
    assert command.status == 0, command.output
    assert sum("/update" in line for line in requests) == updates, command.output
    return command.round_trips - len(polls), len(polls)


async def _deploy(world, services, **options):
    world.project = Project(tuple(services), **options)
    command = await world.shoal("deploy", "--prune", "--yes", "--allow-empty-volumes")
    assert command.status == 0, command.output


@case
async def the_cases_of_the_benchmark(user):
    """Five services without addresses, as in `benchmarks/distant.py`."""
    world = user.world
    services = [Service(f"s{number}", "worker", monitor="1s", uses_values=number == 2) for number in range(5)]
    await _deploy(world, services, api_key="first")
    counts = {"unchanged": await _count(world, "deploy", "--no-build", updates=0)}
    services[2] = replace(services[2], setting=1)
    world.project = replace(world.project, services=tuple(services))
    counts["one line"] = await _count(world, "deploy", "--no-build", updates=1)
    with contextlib.chdir(world.project_directory):
        for words in (["env", "import", f"--stack={STACK}"], ["deploy"]):
            command = await world.shoal(*words)
            assert command.status == 0, command.output
    counts["env set"] = await _count(world, "env", "set", f"--stack={STACK}", "API_KEY=second", updates=1)
    assert {name: count for name, (count, _) in counts.items()} == {"unchanged": 12, "one line": 13, "env set": 12}, (
        counts
    )
    assert all(polls <= 12 for _, polls in counts.values()), counts
    world.loop.stop()  # the checks after a case would take longer than it does


@case
async def unchanged_stacks_of_5_and_15_services_of_all_kinds(user):
    counts = []
    for groups in (1, 3):
        await _deploy(user.world, [service for number in range(groups) for service in _make_five(number)])
        counts += [(await _count(user.world, "deploy", *flags, updates=0))[0] for flags in (["--no-build"], [])]
    assert counts == [16, 18, 18, 20], counts
    user.world.loop.stop()


if __name__ == "__main__":
    sys.exit(play_case(CASES[sys.argv[1]]))
