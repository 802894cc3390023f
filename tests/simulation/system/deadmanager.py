"""Fixed cases for a deployment whose manager fails. `python -m tests.simulation.system.deadmanager CASE` plays one, in
a process of its own."""

import json
import os
import sys
from dataclasses import replace

from api.client.target import context_file
from tests.simulation.system import visitors
from tests.simulation.system.cases import play_case
from tests.simulation.system.degraded import serving_settings, start_with
from tests.simulation.system.project import STACK, Project, Service
from tests.simulation.system.verdicts import last_revision

CONTEXT = "prod"
WEB = Service("web", "web", setting=1, node="m3")
WORKER = Service("worker", "worker", setting=1, node="m3", depends_on=("web",))
CASES = {}


def case(function):
    CASES[function.__name__] = function
    return function


def _create_context(world, host):
    os.environ["DOCKER_CONFIG"] = str(world.directory / "docker")
    path = context_file(CONTEXT)
    path.parent.mkdir(parents=True)
    path.write_text(json.dumps({"Endpoints": {"docker": {"Host": f"ssh://{host.address}"}}}))


def _keep_connections_of_laptop(world):
    """TCP sends no keepalive while a request is not acknowledged, so only the client's own time limit ends its wait."""
    break_if_silent = world.network._break_if_silent

    def break_unless_laptop(end):
        if world.laptop not in (end.process.computer, end.peer.process.computer):
            break_if_silent(end)

    world.network._break_if_silent = break_unless_laptop


async def _run_with_fault(user, words, fault, *, polls=6):
    """`fault` gets the command's manager, so many requests for progress after the first update."""
    world, host, seen = user.world, user.world.hosts["m1"], []
    _create_context(world, host)
    _keep_connections_of_laptop(world)

    def at_request(command, line):
        if "/progress" in line if seen else "/update" in line:
            seen.append(line)
            if len(seen) == 1 + polls:
                world.loop.call_soon(fault, host)

    command = await world.shoal(*words, host=host, accident=at_request, context=CONTEXT)
    assert len(seen) > polls, command.output
    return command


async def _deploy_with_fault(user, changed, fault):
    await start_with(user, WEB, WORKER)
    user.world.project = Project(changed)
    return await _run_with_fault(user, ["deploy"], fault)


async def _require_result(world, command, status, result):
    assert command.status == status, command.output
    assert "instead of m1 (" in command.output, command.output
    history = await world.inspect(f"/swarm/stacks/{STACK}/revisions")
    assert history["Revisions"][-1]["Result"] == result, history
    assert not history.get("Lock"), history
    assert not world.takeovers, "the client has lost its lock"


@case
async def a_good_version_succeeds(user):
    command = await _deploy_with_fault(user, (replace(WEB, setting=2), WORKER), user.power_off)
    await _require_result(user.world, command, 0, "succeeded")
    assert serving_settings(user.world, WEB) == {"2"}


@case
async def a_broken_version_fails_and_is_rolled_back(user):
    broken = replace(WEB, setting=2, fails=visitors.WITH_500_FOR_VISITORS)
    command = await _deploy_with_fault(user, (broken, WORKER), user.power_off)
    await _require_result(user.world, command, 1, "failed")
    await user.world.until_quiet()
    assert serving_settings(user.world, WEB) == {"1"}


@case
async def a_rollback_goes_on_too(user):
    await start_with(user, WEB, WORKER)
    user.world.project = Project((replace(WEB, setting=2), WORKER))
    await user.world.shoal("deploy")
    command = await _run_with_fault(user, ["rollback", STACK], user.power_off)
    await _require_result(user.world, command, 0, "succeeded")
    assert serving_settings(user.world, WEB) == {"1"}


@case
async def no_service_is_sent_through_a_manager_that_lacks_its_build(user):
    command = await _deploy_with_fault(user, (replace(WEB, setting=2), replace(WORKER, build=2)), user.power_off)
    assert command.status == 1, command.output
    assert f"not deployed: {WORKER.full_name}" in command.output, command.output
    assert "using the manager" not in command.output
    assert (await last_revision(user.world))["Result"] == "interrupted"


if __name__ == "__main__":
    sys.exit(play_case(CASES[sys.argv[1]]))
