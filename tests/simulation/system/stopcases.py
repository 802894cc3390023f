"""Stopped services. `python -m tests.simulation.system.stopcases CASE` plays one case."""

import contextlib
import random
import re
import sys
from dataclasses import replace

from tests.simulation.system.cases import play_case
from tests.simulation.system.containers import ROWS
from tests.simulation.system.defaultbackups import default_snapshots
from tests.simulation.system.disasters import SOURCE, back_up_site, replace_hosts
from tests.simulation.system.project import STACK, Project, Service
from tests.simulation.system.stopsteps import start, stop
from tests.simulation.system.user import TIMEOUT

DATABASE = Service("store", "db", volume="data", dataset="store", replicas=1)
WEB = Service("web", "web", replicas=3, depends_on=("store",))
QUEUE = Service("queue", "worker", depends_on=("store",), restart="no")
TICK = Service("tick", "job")


async def _begin(user, *services):
    world = user.world
    for project in (Project((Service("web", "web"),)), Project(services)):
        world.project = project
        command = await user.deploy("--prune", "--allow-empty-volumes")
    assert command.status == 0, command.output
    await world.until_quiet()


async def _succeeds(world, *words):
    command = await world.shoal(*words)
    assert command.status == 0, command.output
    return command.output


async def _starts(user, *names):
    command = await start(user, *names)
    assert command.status == 0, command.output


def _record_events(world):
    """Returns a list that gets each start and end of a container."""
    events, observer = [], world.observer
    for name in ("started", "exited"):

        def record(container, name=name, inner=getattr(observer, name)):  # noqa: B008
            events.append((name, container.service))
            inner(container)

        setattr(observer, name, record)
    return events


def _running(world):
    return sorted((found.service, found.slot) for found in world.containers() if found.role != "job")


async def a_stack_stops_in_order_stays_quiet_and_returns_as_it_was(user):
    world = user.world
    await _begin(user, WEB, QUEUE, DATABASE, TICK)
    await _succeeds(world, "scale", "shop_web=4")
    assert await back_up_site(user, random.Random(1))
    await world.sleep(70)
    before, home, messages = _running(world), world.containers("shop_store")[0].host, len(world.receivers.hook.messages)
    refused = await world.shoal_without_terminal("stop", STACK)
    assert refused.status == 1
    assert "stop shop_web: 4 running tasks end, http://shop.example.com responds with 503" in refused.output
    assert _running(world) == before

    events, snapshots = _record_events(world), len(default_snapshots(world))
    await stop(user, STACK)
    assert [event for event in events if event[1] != "shop_tick"][-1] == ("exited", "shop_store")
    (last,) = default_snapshots(world)[snapshots:]
    assert f"made snapshot {last.id[:8]} of shop_store.1" in world.transcript[-1].output
    await world.sleep(400)
    assert default_snapshots(world)[-1] is last
    assert last.files["shop_data"][ROWS].splitlines()[-1] == world.observer.datasets["store"].last_row
    assert await world.inspect("/swarm/troubles") == []
    assert "stopped" in await _succeeds(world, "ls")
    assert (await _succeeds(world, "status", STACK)).count("stopped") == 4
    for words in (("deploy",), ("restart", STACK)):
        refused = await world.shoal(*words)
        assert refused.status == 1
        assert "shoal start shop" in refused.output

    events.clear()
    await _starts(user, STACK)
    world.observer.stopping = set()
    assert next(event for event in events if event[1] != "shop_tick") == ("started", "shop_store")
    assert _running(world) == before
    assert world.containers("shop_store")[0].host is home
    await world.sleep(150)
    assert 2 <= events.count(("started", "shop_tick")) <= 3, "the skipped runs are not made up"
    assert len(world.receivers.hook.messages) == messages


async def a_quick_start_fails_no_backup_and_a_silent_node_fails_the_stop(user):
    world = user.world
    await _begin(user, WEB, DATABASE)
    assert await back_up_site(user, random.Random(1))
    for pause_s in (0, 0.1, 0.3, 1):
        await stop(user, STACK)
        await world.sleep(pause_s)
        await _starts(user, STACK)
        await world.sleep(30)
        assert await world.inspect("/swarm/troubles") == []
    user.power_off(world.containers("shop_store")[0].host)
    await world.sleep(60)
    await stop(user, STACK)
    assert world.transcript[-1].status == 1
    assert "may run until that node returns" in world.transcript[-1].output
    await user.end_passing_faults()
    await world.sleep(60)
    assert not world.containers()
    await _starts(user, STACK)
    world.observer.stopping = set()


async def a_deployment_updates_a_stopped_service_and_names_it(user):
    world = user.world
    worker = replace(QUEUE, restart="")
    await _begin(user, WEB, worker, DATABASE)
    await _succeeds(world, "scale", "shop_queue=0")
    await stop(user, "shop_store")
    assert "leave shop_web running, although it depends on shop_store" in world.transcript[-1].output
    world.project = Project((replace(WEB, build=2), worker, replace(DATABASE, build=2)))
    output = await _succeeds(world, "deploy", TIMEOUT)
    assert "it stays stopped" in output
    assert "is stopped; shoal start shop_store resumes it" in output
    assert "has 0 replicas; shoal scale shop_queue=1" in output
    assert {found.env["BUILD"] for found in world.containers("shop_web")} == {"2"}
    await _starts(user, "shop_store")
    assert [found.env["BUILD"] for found in world.containers("shop_store")] == ["2"]


async def a_version_that_fails_at_the_start_is_rolled_back_and_fails_the_command(user):
    world = user.world
    await _begin(user, WEB, DATABASE)
    await stop(user, "shop_web")
    for build in (2, 3):
        world.project = Project((replace(WEB, build=build, broken=True), DATABASE))
        await _succeeds(world, "deploy", TIMEOUT)
    assert (await _succeeds(world, "history", STACK)).count("submitted") == 2
    await _succeeds(world, "scale", "shop_web=2")
    command = await start(user, STACK)
    assert command.status == 1
    assert "deployed during the stop has failed" in command.output
    await world.until_quiet()
    assert [found.env["BUILD"] for found in world.containers("shop_web")] == ["1"] * 2


async def a_start_with_a_file_succeeds_only_if_the_stack_runs_it(user):
    world = user.world
    await _begin(user, WEB, DATABASE)
    await stop(user, STACK)
    world.project = Project((replace(WEB, build=2), DATABASE))
    await _succeeds(world, "__start", "--dry-run")
    assert not world.containers()
    world.observer.stopped = set()
    assert "started shop_store, shop_web" in await _succeeds(world, "__start", TIMEOUT)
    assert [found.env["BUILD"] for found in world.containers("shop_web")] == ["2"] * 3

    await stop(user, STACK)
    world.project = Project((replace(WEB, build=3, broken=True), DATABASE))
    world.observer.stopped = set()
    failed = await world.shoal("__start", TIMEOUT)
    assert failed.status == 1
    assert "has failed, and is rolled back" in failed.output
    await world.until_quiet()
    world.observer.stopping = set()


async def no_plan_starts_a_service_in_place_of_a_stopped_one_or_waits_for_it(user):
    world = user.world
    migration = Service("migrate", "job", restart="no")
    web = replace(WEB, depends_on=("migrate",))
    await _begin(user, web, migration, DATABASE, Service("queue", "worker"))
    world.project = Project((web, migration, DATABASE))
    await _succeeds(world, "deploy", TIMEOUT, "--prune")
    await stop(user, "shop_store", "shop_migrate")
    renamed, without_data = replace(DATABASE, name="pg"), Service("store", "worker", build=2)
    for services, reason in (
        ((web, migration, renamed), "would give its data to shop_pg"),
        ((web, migration, without_data, renamed), "would give its data to shop_pg"),
        ((web, migration, replace(DATABASE, logs="logs")), "would get other data: shop_logs"),
        ((replace(web, build=2), replace(migration, build=2), DATABASE), "would wait for shop_migrate"),
    ):
        world.project = Project(services)
        refused = await world.shoal("deploy", TIMEOUT, "--prune")
        assert refused.status == 1
        assert reason in refused.output
    await stop(user, STACK)
    refused = await world.shoal("rollback", STACK, TIMEOUT)
    assert "shop is stopped, and shop_queue would start" in refused.output, refused.output
    await _starts(user, STACK)
    world.observer.stopping = set()
    await _succeeds(world, "deploy", TIMEOUT)


async def the_data_of_a_stopped_service_can_be_moved_and_restored(user):
    world = user.world
    database = replace(DATABASE, moves=True, backed_up=True)
    await _begin(user, WEB, database)
    other = next(name for name, host in world.hosts.items() if host is not world.containers("shop_store")[0].host)
    await stop(user, STACK)
    await _succeeds(world, "volume", "move", "shop_store", other)
    await world.sleep(90)
    restore = ("volume", "restore", "shop_store", "--replace", "--yes")
    refused = await world.shoal(*restore)
    assert refused.status == 1
    assert "was made after shop_store was stopped" in refused.output
    await _succeeds(world, *restore, "--snapshot", re.search(r"the newest snapshot, (\w+),", refused.output)[1])
    assert await world.inspect("/swarm/troubles") == []
    await _starts(user, STACK)  # the observer requires the last row
    world.observer.stopping = set()
    assert [found.host.name for found in world.containers("shop_store")] == [other]


async def shared_data_is_backed_up_after_each_stopped_user(user):
    world = user.world
    owner = Service("app", "worker", volume="data", replicas=1, shares_volumes=True)
    await _begin(user, Service("web", "web"), owner, replace(DATABASE, shares_volumes=True))
    assert await back_up_site(user, random.Random(1))
    for name in ("shop_store", STACK):
        await world.sleep(100)
        before = default_snapshots(world)[-1]
        await stop(user, name)
        await world.sleep(400)
        last = default_snapshots(world)[-1]
        assert last.hostname == "shop_app.1"
        assert last.files["shop_data"][ROWS].splitlines()[-1] == world.observer.datasets["store"].last_row
        refused = await world.shoal("volume", "restore", "shop_app", "--replace", "--yes")
        assert f"The last one before the stop is {before.id[:8]}" in refused.output, refused.output
        await _starts(user, STACK)
        world.observer.stopping = set()
        await world.sleep(60)
        assert default_snapshots(world)[-1] is last
        assert await world.inspect("/swarm/troubles") == []


async def a_restored_site_keeps_its_stopped_services_and_their_data(user):
    world = user.world
    await _begin(user, WEB, DATABASE, TICK)
    assert await back_up_site(user, random.Random(1))
    await stop(user, "shop_store", "shop_tick")
    await world.sleep(90)  # for the automatic backups
    await replace_hosts(user, random.Random(1))
    output = await _succeeds(world, "site", "restore", *SOURCE, TIMEOUT, "--take-over")
    assert "shop_store was stopped" in output
    assert "stopped, as they were: shop_store, shop_tick." in output.splitlines()[-1], output
    world.is_being_restored = False
    await world.sleep(150)
    assert {found.service for found in world.containers()} == {"shop_web"}
    await _starts(user, STACK)  # the observer requires the last row
    assert world.containers("shop_store")


async def a_restoration_does_not_start_a_stopped_service_that_was_pruned(user):
    world, web = user.world, Service("web", "web")
    await _begin(user, web, TICK)
    await stop(user, "shop_tick")
    events = _record_events(world)
    world.project = Project((replace(web, build=2, broken=True),))
    failed = await world.shoal("deploy", TIMEOUT, "--atomic", "--prune")
    assert "create service shop_tick" in failed.output, failed.output
    assert "shop was restored" in failed.output, failed.output
    await world.sleep(150)
    assert ("started", "shop_tick") not in events
    assert "stopped since" in await _succeeds(world, "status", "shop_tick")
    world.project = Project((web, TICK))
    await _starts(user, "shop_tick")


CASES = {
    case.__name__: case
    for case in (
        a_stack_stops_in_order_stays_quiet_and_returns_as_it_was,
        a_quick_start_fails_no_backup_and_a_silent_node_fails_the_stop,
        a_deployment_updates_a_stopped_service_and_names_it,
        a_version_that_fails_at_the_start_is_rolled_back_and_fails_the_command,
        a_start_with_a_file_succeeds_only_if_the_stack_runs_it,
        no_plan_starts_a_service_in_place_of_a_stopped_one_or_waits_for_it,
        a_restoration_does_not_start_a_stopped_service_that_was_pruned,
        the_data_of_a_stopped_service_can_be_moved_and_restored,
        shared_data_is_backed_up_after_each_stopped_user,
        a_restored_site_keeps_its_stopped_services_and_their_data,
    )
}


def main(case):
    async def play(user):
        user.had_trouble = True
        with contextlib.chdir(user.world.directory):  # it has the credentials
            await CASES[case](user)
        user.deployed = None

    return play_case(play)


if __name__ == "__main__":
    sys.exit(main(sys.argv[1]))
