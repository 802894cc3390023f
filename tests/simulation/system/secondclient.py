"""A second client adds a label while a command runs. `python -m tests.simulation.system.secondclient CASE` plays one
case, in a process of its own, and exits with 1 if the command has removed the label or has not reported it."""

import sys

from tests.simulation.system.cases import play_case
from tests.simulation.system.project import STACK, Project, Service
from tests.simulation.system.user import TIMEOUT

LABEL, VALUE = "shoal.http.allow", "10.1.0.0/16"
CASES = ("deploy", "rollback", "atomic", "atomic after the update")


async def _play(user, case):
    world = user.world
    world.project = Project((Service("web", "web"), Service("worker", "worker")))
    await user.deploy("--prune", "--allow-empty-volumes")
    for service in world.project.services:
        world.project = world.project.with_changed(service, setting=2)
    if case == "rollback":
        await user.deploy()
    is_late = case == "atomic after the update"
    if is_late:
        world.project = world.project.with_changed(world.project.named("worker"), build=2, broken=True)
    user.deployed, user.had_trouble = None, True
    updates, second_clients = [], []

    def add_label(command, request):
        updates.extend([request] if "/update" in request else [])
        is_due = len(updates) == 2 if is_late else request.startswith("POST") and "/revisions" in request
        if is_due and not second_clients:
            words = "service", "update", "--detach", "--label-add", f"{LABEL}={VALUE}", f"{STACK}_web"
            second_clients.append(world.user.spawn(world.docker(*words)))

    words = {"deploy": ["deploy"], "rollback": ["rollback", STACK]}.get(case, ["deploy", "--atomic"])
    command = await world.shoal(*words, TIMEOUT, accident=add_label)
    assert (await second_clients[0]).status == 0
    web, worker = [(await world.inspect(f"/services/{STACK}_{name}"))["Spec"] for name in ("web", "worker")]
    assert web["Labels"].get(LABEL) == VALUE, command.output
    assert command.status == 1, command.output
    assert f"Labels.{LABEL}: none -> {VALUE}" in command.output, command.output
    has_new_setting = "SETTING=2" in web["TaskTemplate"]["ContainerSpec"]["Env"]
    assert has_new_setting == (is_late or case == "rollback"), command.output
    if "--atomic" in words:
        assert "SETTING=2" not in worker["TaskTemplate"]["ContainerSpec"]["Env"], command.output
        assert (f"{STACK}_web: was not restored" in command.output) == is_late, command.output
    if is_late:
        await _restore_without_second_client(world)


async def _restore_without_second_client(world):
    """The deployment's own update does not count as another command's change."""
    world.project = world.project.with_changed(world.project.named("web"), setting=3, build=3, replicas=2)
    before = (await world.inspect(f"/services/{STACK}_web"))["Spec"]
    command = await world.shoal("deploy", "--atomic", TIMEOUT)
    after = (await world.inspect(f"/services/{STACK}_web"))["Spec"]
    assert f"\n{STACK} was restored" in command.output, command.output
    assert after == before, command.output


if __name__ == "__main__":
    sys.exit(play_case(lambda user: _play(user, sys.argv[1])))
