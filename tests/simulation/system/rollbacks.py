"""Returns to earlier versions and data, and restarts. `python -m tests.simulation.system.rollbacks CASE` plays one
case, in a process of its own, and exits with 1 if other containers run than a user expects."""

import re
import sys
from dataclasses import replace

from msgspec import structs

from api.types.stacks import StackRevision
from manager.store.transitions import Component
from tests.simulation.system.cases import play_case
from tests.simulation.system.project import STACK, Project, Service
from tests.simulation.system.user import TIMEOUT

WEB = Service("web", "web", replicas=3, canary=True)


async def _deploy(user, service, **changes):
    world = user.world
    world.project = world.project.with_changed(world.project.named(service.name), **changes)
    command = await user.deploy()
    assert command.status == 0, command.output


async def _begin(user, *services):
    """In place of the project that the run has begun with."""
    world = user.world
    world.project = Project((Service("web", "web"),))
    await user.deploy("--prune", "--allow-empty-volumes")
    world.project = Project(services)
    await user.deploy("--allow-empty-volumes")


async def _succeed(user, *words):
    command = await user.world.shoal(*words)
    assert command.status == 0, command.output
    await user.world.until_quiet()
    return command


def _builds(user, service):
    return sorted(int(container.env["BUILD"]) for container in user.world.containers(service.full_name))


async def canaries_that_were_not_promoted(user):
    await _begin(user, WEB)
    await _deploy(user, WEB, build=2)
    await _deploy(user, WEB, build=3)
    await _succeed(user, "rollback", STACK, TIMEOUT)
    assert _builds(user, WEB) == [1, 1, 1]
    # Also when the later one was promoted.
    await _deploy(user, WEB, build=4)
    await _deploy(user, WEB, build=5)
    await _succeed(user, "promote", WEB.full_name)
    await _succeed(user, "rollback", STACK, TIMEOUT)
    assert _builds(user, WEB) == [1, 1, 1]


async def _remove_marks_of_canaries(user):
    """Leaves the history as release 0.3.1 writes it."""

    def change(batch):
        for revision in batch.view.all(StackRevision):
            batch.put(structs.replace(revision, unpromoted=[]))

    await user.world.leader().swarm.manager().store.update(Component.CONTROL_API, change)


async def canaries_that_an_earlier_release_has_recorded(user):
    await _begin(user, WEB)
    await _deploy(user, WEB, build=2)
    await _succeed(user, "promote", WEB.full_name)
    await _deploy(user, WEB, build=3)
    await _deploy(user, WEB, build=4)
    await _remove_marks_of_canaries(user)
    await _succeed(user, "rollback", STACK, TIMEOUT)
    assert _builds(user, WEB) == [2, 2, 2]
    # Also after a deployment, when the services no longer show it.
    await _deploy(user, WEB, build=5)
    await _remove_marks_of_canaries(user)
    await _deploy(user, WEB, build=6)
    await _succeed(user, "promote", WEB.full_name)
    await _succeed(user, "rollback", STACK, TIMEOUT)
    assert _builds(user, WEB) == [2, 2, 2]


async def a_failed_atomic_deployment_while_a_canary_waits(user):
    world, worker = user.world, Service("mail", "worker", replicas=1)
    await _begin(user, WEB, worker)
    await _deploy(user, WEB, build=2)
    waiting = world.project
    for service, builds in ((worker, [1, 1, 2]), (WEB, [1, 1, 1])):
        world.project = waiting.with_changed(waiting.named(service.name), build=3, broken=True)
        command = await world.shoal("deploy", "--atomic", TIMEOUT)
        await world.until_quiet()
        assert (command.status, _builds(user, WEB)) == (1, builds), command.output
    assert "is rolled back to its promoted version" in command.output


async def _fail_atomically(user, **changes):
    """The worker fails, and the web service has these changes."""
    world, before = user.world, user.world.project
    changed = before.with_changed(before.named("web"), **changes)
    world.project = changed.with_changed(changed.named("mail"), build=3, broken=True)
    command = await world.shoal("deploy", "--atomic", TIMEOUT)
    assert command.status == 1, command.output
    await world.until_quiet()
    world.project = before


async def a_restore_that_changes_no_task_of_a_canary(user):
    await _begin(user, WEB, Service("mail", "worker", replicas=1))
    await _deploy(user, WEB, build=2)
    for changes in ({"note": 5}, {"replicas": 4}):
        await _fail_atomically(user, **changes)
        assert _builds(user, WEB) == [1, 1, 2]
    # The docker CLI sends the template back in another form.
    await user.world.docker("service", "scale", "--detach", f"{WEB.full_name}=4")
    await user.world.until_quiet()
    await _fail_atomically(user, note=6)
    assert _builds(user, WEB) == [1, 1, 1, 2]


async def _secrets_of_variable(user):
    service = await user.world.inspect(f"/services/{WEB.full_name}")
    tasks = [task for task in await user.world.inspect("/tasks") if task["ServiceID"] == service["ID"]]
    running = [task["Spec"]["ContainerSpec"] for task in tasks if task["DesiredState"] == "running"]
    return sorted(container["SecretEnv"]["KEY"] for container in running)


async def a_restore_ends_the_secret_variables_of_a_canary(user):
    world = user.world
    for name in ("old", "new", "newer"):
        await world.docker("secret", "create", name, "-", stdin=name)
    await _begin(user, Service("web", "web", replicas=3), Service("mail", "worker", replicas=1))
    for changes in ({"key_secret": "old"}, {"canary": True}):
        world.project = world.project.with_changed(world.project.named("web"), **changes)
        await _succeed(user, "deploy", TIMEOUT)
    promoted = world.project
    for canary, failing in (({"build": 2}, {"build": 4}), ({}, {"key_secret": "newer"})):
        world.project = promoted.with_changed(promoted.named("web"), key_secret="new", **canary)
        await _succeed(user, "deploy", TIMEOUT)
        assert await _secrets_of_variable(user) == ["new", "old", "old"]
        await _fail_atomically(user, **failing)
        assert await _secrets_of_variable(user) == ["old"] * 3


async def a_restore_keeps_what_was_deployed_during_a_canary(user):
    await _begin(user, WEB, Service("mail", "worker", replicas=1))
    await _deploy(user, WEB, build=2)
    await _deploy(user, WEB, port=8080, note=7)
    before = (await user.world.inspect(f"/services/{WEB.full_name}"))["Spec"]
    await _fail_atomically(user, build=4)
    after = (await user.world.inspect(f"/services/{WEB.full_name}"))["Spec"]
    assert _builds(user, WEB) == [1, 1, 1]
    assert after["Labels"].items() >= before["Labels"].items()
    assert after["EndpointSpec"] == before["EndpointSpec"]


async def an_unchanged_deployment_after_scaling(user):
    web = Service("web", "web")
    await _begin(user, web)
    await _deploy(user, web, build=2)
    await _succeed(user, "scale", f"{web.full_name}=3")
    await _succeed(user, "deploy", TIMEOUT)
    await _succeed(user, "rollback", STACK, TIMEOUT)
    assert _builds(user, web) == [1, 1, 1]


async def a_release_that_was_rolled_back_does_not_return(user):
    web = Service("web", "web")
    await _begin(user, web)
    await _deploy(user, web, build=2)
    await _deploy(user, web, build=3)
    await _succeed(user, "rollback", STACK, TIMEOUT)
    await _succeed(user, "scale", f"{web.full_name}=2")
    await _deploy(user, web, build=4)
    for _ in range(2):
        await _succeed(user, "rollback", STACK, TIMEOUT)
    assert _builds(user, web) == [1, 1]


async def a_canary_that_was_promoted(user):
    await _begin(user, WEB)
    for build in (2, 3):
        await _deploy(user, WEB, build=build)
        await _succeed(user, "promote", WEB.full_name)
    command = await _succeed(user, "rollback", STACK, TIMEOUT)
    assert _builds(user, WEB) == [2, 2, 2]
    assert "canary" not in command.output.partition("\nshop_web ")[0], command.output


async def a_restart_with_the_canary_label(user):
    await _begin(user, WEB)
    before = user.world.containers(WEB.full_name)
    await _succeed(user, "restart", WEB.full_name, TIMEOUT)
    assert [container.running for container in before] == [False] * 3
    await _deploy(user, WEB, build=2)
    command = await user.world.shoal("restart", WEB.full_name, TIMEOUT)
    assert (command.status, _builds(user, WEB)) == (1, [1, 1, 2]), command.output


async def maintenance_before_the_deployment(user):
    database = Service("store", "db", volume="data", dataset="store", replicas=1)
    await _begin(user, Service("web", "web"), database)
    await _succeed(user, "scale", f"{database.full_name}=0")
    await _deploy(user, database, build=2, backed_up=True)
    command = await _succeed(user, "rollback", STACK, TIMEOUT)
    assert _builds(user, database) == [1]
    assert f"keeps the backup schedule of {database.full_name}" in command.output


async def maintenance_before_a_rename(user):
    world, database = user.world, Service("store", "db", volume="data", dataset="store", replicas=1)
    await _begin(user, Service("web", "web"), database)
    await _succeed(user, "scale", f"{database.full_name}=0")
    world.project = world.project.with_changed(database, name="pg")
    assert (await user.deploy("--prune")).status == 0
    await _succeed(user, "rollback", STACK, TIMEOUT)
    assert _builds(user, database) == [1]


async def maintenance_before_a_rename_without_data(user):
    world, web, worker = user.world, Service("web", "web", replicas=2), Service("mail", "worker", replicas=1)
    await _begin(user, web, worker)
    await _succeed(user, "scale", f"{web.full_name}=0", f"{worker.full_name}=0")
    world.project = Project((replace(worker, name="mailer"), replace(web, name="site")))
    assert (await user.deploy("--prune")).status == 0
    await _succeed(user, "rollback", STACK, TIMEOUT)
    assert (_builds(user, web), _builds(user, worker)) == ([1, 1], [1])


async def maintenance_of_a_service_that_shares_its_volume(user):
    world, web = user.world, Service("web", "web", replicas=1, volume="uploads")
    await _begin(user, web, Service("mail", "worker", volume="uploads"))
    for changes in ({"build": 2}, {"name": "site", "build": 1}):
        await _succeed(user, "scale", f"{web.full_name}=0")
        world.project = world.project.with_changed(world.project.named("web"), **changes)
        await _succeed(user, "deploy", "--prune", TIMEOUT)
        await _succeed(user, "rollback", STACK, TIMEOUT)
        assert _builds(user, web) == [1]


async def maintenance_before_the_rename_of_a_partner(user):
    web, worker = Service("web", "web", replicas=1, volume="uploads"), Service("mail", "worker", volume="uploads")
    await _begin(user, web, worker)
    await _succeed(user, "scale", f"{web.full_name}=0")
    user.world.project = Project((replace(web, build=2), replace(worker, name="mailer")))
    await _succeed(user, "deploy", "--prune", TIMEOUT)
    await _succeed(user, "rollback", STACK, TIMEOUT)
    assert (_builds(user, web), _builds(user, worker)) == ([1], [1])


async def a_new_user_of_the_volume_is_no_successor(user):
    web, first = Service("web", "web"), Service("first", "db", volume="data", dataset="rows", replicas=1)
    second = replace(first, name="second", replicas=0)
    await _begin(user, web, first, second)
    await _succeed(user, "scale", f"{first.full_name}=0", f"{second.full_name}=1")
    user.world.project = Project((web, replace(second, replicas=1), Service("dump", "worker", volume="data")))
    await _succeed(user, "deploy", "--prune", TIMEOUT)
    await _succeed(user, "rollback", STACK, TIMEOUT)
    assert (_builds(user, first), _builds(user, second)) == ([], [1])


async def two_databases_that_take_turns(user):
    first = Service("first", "db", volume="data", dataset="rows", replicas=1)
    second = replace(first, name="second", replicas=0)
    await _begin(user, Service("web", "web"), first, second)
    await _succeed(user, "scale", f"{first.full_name}=0", f"{second.full_name}=1")
    await _deploy(user, first, build=2)
    await _succeed(user, "rollback", STACK, TIMEOUT)
    assert len(_builds(user, first) + _builds(user, second)) == 1


async def a_database_that_was_started_by_hand(user):
    first = Service("first", "db", volume="data", dataset="rows", replicas=1)
    second = replace(first, name="second", replicas=0)
    await _begin(user, Service("web", "web"), first, second)
    await _deploy(user, first, replicas=0)
    await _succeed(user, "scale", f"{second.full_name}=1")
    await _succeed(user, "rollback", STACK, TIMEOUT)
    assert (_builds(user, first), _builds(user, second)) == ([1], [])
    # The way back needs both services.
    user.world.project = user.world.project.with_changed(second, replicas=1)
    command = await user.world.shoal("deploy", "--service", "second")
    assert command.status == 1, command.output
    assert "Also pass --service first" in command.output, command.output
    await _succeed(user, "deploy", "--service", "second", "--service", "first")
    assert (_builds(user, first), _builds(user, second)) == ([], [1])


async def a_service_that_was_stopped_and_then_removed(user):
    world, web, worker = user.world, Service("web", "web"), Service("mail", "worker", replicas=1)
    await _begin(user, web, worker)
    await _succeed(user, "scale", f"{worker.full_name}=0")
    world.project = Project((replace(web, name="site"),))
    assert (await user.deploy("--prune")).status == 0
    await _succeed(user, "rollback", STACK, TIMEOUT)
    assert (_builds(user, web), _builds(user, worker)) == ([1], [])


async def a_failover_that_undoes_a_restore(user):
    world = user.world
    database = Service("store", "db", volume="data", dataset="store", moves=True, backed_up=True)
    await _begin(user, Service("web", "web"), database)
    await world.sleep(20)
    await user.back_up(database)
    words, warning = ("volume", "failover", database.full_name, "--force", "--dry-run"), "older than the last restore"
    plan = (await _succeed(user, *words)).output
    assert warning not in plan
    # A restore is followed by a new standby copy at once, unless the standby node is away.
    standby = re.search(r"would start on (\w+)", plan)[1]
    user.power_off(world.hosts[standby])
    await world.sleep(10)
    command = await user.return_to_older_data(database, "restore", "--replace")
    assert command.status == 0, command.output
    user.power_off(world.containers(database.full_name)[0].host)
    await user.end_fault(f"power {standby}")
    await world.sleep(30)
    assert warning in (await _succeed(user, *words)).output


CASES = {
    case.__name__: case
    for case in (
        canaries_that_were_not_promoted,
        canaries_that_an_earlier_release_has_recorded,
        a_failed_atomic_deployment_while_a_canary_waits,
        a_restore_that_changes_no_task_of_a_canary,
        a_restore_keeps_what_was_deployed_during_a_canary,
        an_unchanged_deployment_after_scaling,
        a_restore_ends_the_secret_variables_of_a_canary,
        a_release_that_was_rolled_back_does_not_return,
        a_canary_that_was_promoted,
        a_restart_with_the_canary_label,
        maintenance_before_the_deployment,
        maintenance_before_a_rename,
        maintenance_before_a_rename_without_data,
        maintenance_of_a_service_that_shares_its_volume,
        maintenance_before_the_rename_of_a_partner,
        a_new_user_of_the_volume_is_no_successor,
        two_databases_that_take_turns,
        a_database_that_was_started_by_hand,
        a_service_that_was_stopped_and_then_removed,
        a_failover_that_undoes_a_restore,
    )
}


def main(case):
    async def play(user):
        await CASES[case](user)
        user.deployed, user.had_trouble = None, True

    return play_case(play)


if __name__ == "__main__":
    sys.exit(main(sys.argv[1]))
