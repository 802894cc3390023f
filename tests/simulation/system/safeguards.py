"""What rollbacks keep: protections, backup schedules, and the host names of other stacks.
`python -m tests.simulation.system.safeguards CASE` plays one case."""

import contextlib
import json
import random
import sys
from dataclasses import replace

from tests.simulation.system.canarysteps import builds_of, deploy_change, fail_canary, served_hosts
from tests.simulation.system.cases import play_case
from tests.simulation.system.disasters import back_up_site
from tests.simulation.system.observer import route_for
from tests.simulation.system.project import SITE, STACK, Project, Service
from tests.simulation.system.steps import PLAIN_IMAGE
from tests.simulation.system.user import CALM_S, TIMEOUT

WEB = Service("web", "web", replicas=2)
DATABASE = Service("store", "db", volume="data", dataset="store", replicas=1)
SECOND = "second.example.com"


async def _begin(user, *services):
    """In place of the project that the run has begun with."""
    world = user.world
    for project in (Project((Service("web", "web"),)), Project(services)):
        world.project = project
        command = await user.deploy("--prune", "--allow-empty-volumes")
    await world.until_quiet()
    return command


async def _roll_back(user, *words, status=0):
    user.deployed = None
    command = await user.world.shoal("rollback", STACK, *words, TIMEOUT)
    assert command.status == status, command.output
    await user.world.until_quiet()
    return command.output


def _asks_for_password(world, service=WEB):
    (routed,) = (found for found in world.default_manager().networks.routed() if found.name == service.full_name)
    return route_for(routed, "/admin/").users is not None


async def _is_backed_up(world, service):
    earlier = len(world.repository.snapshots)
    await world.sleep(130)
    return any(service.full_name in repr(snapshot) for snapshot in world.repository.snapshots[earlier:])


async def _deploy_other_stack(world, host, **labels):
    service = Service("web", "web", host=host)
    await world.build(world.default_manager(), service, PLAIN_IMAGE)
    deploy = {"replicas": 1, "labels": service.labels() | labels}
    entry = {"image": PLAIN_IMAGE, "environment": service.variables(), "deploy": deploy}
    words = "stack", "deploy", "--detach", "--compose-file", "-", "other"
    command = await world.docker(*words, stdin=json.dumps({"services": {"web": entry}}))
    assert command.status == 0, command.output
    await world.until_quiet()


async def a_deployment_that_removes_them_needs_confirmation(user):
    world = user.world
    await _begin(user, replace(WEB, has_admin=True), replace(DATABASE, backed_up=True))
    questions = world.questions = []
    world.answer = lambda: False
    world.project = Project((replace(WEB, has_admin=True, setting=2), replace(DATABASE, backed_up=True)))
    assert ((await user.deploy()).status, questions) == (0, [])
    world.project, user.deployed = Project((WEB, DATABASE)), None
    assert (await world.shoal("deploy")).status == 1
    lost = f"the basic-auth access rule of {SITE}/admin, the backup schedule of {DATABASE.full_name}"
    assert questions == [f"This takes away {lost}. Continue?"]
    assert _asks_for_password(world)

    world.answer = None
    assert "pass --yes" in (await world.shoal("deploy")).output
    assert _asks_for_password(world)
    command = await user.deploy("--yes")
    assert (command.status, len(questions)) == (0, 1)
    assert f"warning: this deployment has removed {lost}" in command.output, command.output
    await world.until_quiet()
    assert not _asks_for_password(world)


async def a_rollback_keeps_a_password_and_a_schedule_until_nothing_else_changes(user):
    world = user.world
    await _begin(user, WEB, DATABASE)
    number = (await world.inspect(f"/swarm/stacks/{STACK}/revisions"))["Revisions"][-1]["Number"]
    world.project = Project((replace(WEB, build=2, has_admin=True), replace(DATABASE, build=2, backed_up=True)))
    assert (await user.deploy()).status == 0
    output = await _roll_back(user)
    assert (builds_of(world, WEB), builds_of(world, DATABASE)) == ([1, 1], [1])
    assert _asks_for_password(world)
    assert await _is_backed_up(world, DATABASE)
    assert f"run shoal rollback {STACK} {number} afterwards" in output
    assert output.endswith(f"is back at revision {number}\n"), output

    questions = world.questions = []
    world.answer = lambda: False
    await _roll_back(user, str(number), status=1)
    lost = f"the basic-auth access rule of {SITE}/admin, the backup schedule of {DATABASE.full_name}"
    assert questions == [f"This takes away {lost}. Continue?"]
    assert _asks_for_password(world)

    world.answer = None
    assert "pass --yes" in await _roll_back(user, str(number), status=1)
    output = await _roll_back(user, str(number), "--yes")
    assert f"without {lost}" in output.splitlines()[-1]
    assert not _asks_for_password(world)
    assert not await _is_backed_up(world, DATABASE)


async def a_rollback_of_renames_keeps_them_while_a_host_stays_down(user):
    world = user.world
    await _begin(user, WEB, DATABASE)
    renamed = replace(WEB, name="site", has_admin=True), replace(DATABASE, name="pg", backed_up=True)
    world.project = Project(renamed)
    assert (await user.deploy("--prune")).status == 0
    needed = {world.default_manager(), *(found.host for found in world.containers() if found.mounts)}
    user.power_off(next(host for host in reversed(world.hosts.values()) if host not in needed))
    await world.sleep(CALM_S)
    await _roll_back(user)
    assert _asks_for_password(world)
    assert await _is_backed_up(world, DATABASE)


async def a_failed_update_keeps_its_schedule(user):
    world = user.world
    for options in ([], ["--atomic"]):
        await _begin(user, WEB, DATABASE)
        world.project = Project((WEB, replace(DATABASE, build=2, broken=True, backed_up=True)))
        command = await user.deploy(*options)
        assert command.status == 1
        assert "another command" not in command.output, command.output
        assert await _is_backed_up(world, DATABASE)
        assert builds_of(world, DATABASE) == [1], command.output


async def a_rollback_leaves_a_host_name_to_the_stack_that_has_it(user):
    world = user.world
    await _begin(user, replace(WEB, host=f"{SITE},{SECOND}"))
    await _deploy_other_stack(world, SECOND, **{"shoal.http.priority": "5"})
    world.project = Project((replace(WEB, build=2),))
    command = await user.deploy()
    assert f"{SECOND} will no longer be served by this stack, but by other_web" in command.output, command.output
    # As a fallback with a lower priority, the name takes nothing.
    assert "does not get" not in await _roll_back(user, "--dry-run")
    await _deploy_other_stack(world, SECOND)
    assert f"does not get {SECOND} back" in await _roll_back(user)
    assert (builds_of(world, WEB), served_hosts(world, WEB)) == ([1, 1], {SITE})


async def a_failed_canary_keeps_a_new_host_name_and_takes_none_from_another_stack(user):
    world = user.world
    await _begin(user, replace(WEB, canary=True, host=f"{SITE},{SECOND}"))
    assert await deploy_change(user, WEB.name, build=2, host=SITE)
    await _deploy_other_stack(world, SECOND)
    assert await fail_canary(user, WEB, 2)
    assert (builds_of(world, WEB), served_hosts(world, WEB)) == ([1, 1], {SITE})
    assert "To undo only that update" not in await _roll_back(user, "--dry-run")

    assert await deploy_change(user, WEB.name, build=3)
    assert await deploy_change(user, WEB.name, host=f"{SITE},new.example.com", replicas=3)
    assert await fail_canary(user, WEB, 3)
    assert (builds_of(world, WEB), served_hosts(world, WEB)) == ([1, 1, 1], {SITE, "new.example.com"})


async def only_new_data_without_a_backup_gets_a_notice(user):
    world = user.world

    def warnings(command):
        return [line for line in command.output.splitlines() if line.startswith("warning") and "backup" in line]

    (line,) = warnings(await _begin(user, replace(WEB, volume="uploads"), DATABASE))
    assert "shoal site set" in line
    with contextlib.chdir(world.directory):  # it has the credentials
        assert await back_up_site(user, random.Random(1))
    plain = Service("cache", "db", volume="cached", dataset="cache", uploads="/srv/files")
    other = Service("orders", "db", volume="orders", dataset="orders", uploads="/srv/invoices", backed_up=True)
    world.project = Project((*world.project.services, plain, other))
    assert not warnings(await user.deploy("--prune", "--allow-empty-volumes")), "backups have absolute paths too"


CASES = {
    case.__name__: case
    for case in (
        a_deployment_that_removes_them_needs_confirmation,
        a_rollback_keeps_a_password_and_a_schedule_until_nothing_else_changes,
        a_rollback_of_renames_keeps_them_while_a_host_stays_down,
        a_failed_update_keeps_its_schedule,
        a_rollback_leaves_a_host_name_to_the_stack_that_has_it,
        a_failed_canary_keeps_a_new_host_name_and_takes_none_from_another_stack,
        only_new_data_without_a_backup_gets_a_notice,
    )
}


def main(case):
    async def play(user):
        await CASES[case](user)
        user.deployed, user.had_trouble = None, True

    return play_case(play)


if __name__ == "__main__":
    sys.exit(main(sys.argv[1]))
