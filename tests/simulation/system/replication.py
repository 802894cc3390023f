"""Fixed cases for `shoal.volumes=replicated`. `python -m tests.simulation.system.replication CASE` plays one, in a
process of its own."""

import asyncio
import json
import random
import re
import sys
from dataclasses import replace

from api.types.container import TASK_ID_LABEL
from api.types.nodelabels import STOPPING_MEMBERS_LABEL
from tests.simulation.system import behaviors
from tests.simulation.system.cases import play_case
from tests.simulation.system.degraded import SEED_WITH_A_WORKER, deploy, start_with
from tests.simulation.system.disasters import SOURCE, back_up_site, replace_hosts
from tests.simulation.system.membersteps import (
    BACKED_UP,
    MEMBERS,
    NAME,
    REPOSITORY_OPTIONS,
    WAITS,
    WEB,
    break_member,
    lose_worker,
    members,
    read_rows,
    record_serving,
    rows_path,
    shoal,
    start_with_a_member_on_the_worker,
    write_rows,
)
from tests.simulation.system.project import Service

CASES = {}


def case(function):
    CASES[function.__name__] = function
    return function


# --- placement and planned stops --------------------------------------------------------------------------------------


@case
async def members_get_their_own_nodes_and_names_and_are_updated_in_turn(user):
    world = user.world
    await start_with(user, WEB, replace(MEMBERS, replicas=1, replicated=False))
    write_rows(world, "rows")
    assert "warning" not in await deploy(user, WEB, MEMBERS)
    nodes = {slot: container.host.name for slot, container in members(world).items()}
    assert len(set(nodes.values())) == 3
    assert read_rows(world) == {1: "rows of 1", 2: "", 3: ""}
    async with record_serving(world) as history:
        await deploy(user, WEB, replace(MEMBERS, build=2, parallelism=0))
    assert min(map(len, history)) == 2, history
    assert {slot: container.host.name for slot, container in members(world).items()} == nodes
    assert sorted(container.hostname for container in members(world).values()) == [f"shop-db-{n}" for n in (1, 2, 3)]
    assert "each member needs a node of its own" in await shoal(world, "scale", f"{NAME}=5", status=1)
    await shoal(world, "scale", f"{NAME}=3")


@case
async def new_members_wait_for_the_update_of_the_replica_that_has_the_data(user):
    world = user.world
    await start_with(user, WEB, replace(MEMBERS, replicas=1, replicated=False))
    write_rows(world, "rows")
    async with record_serving(world) as history:
        await deploy(user, WEB, replace(MEMBERS, build=2))
    assert history[:3] == [{1}, set(), {1}], history
    assert read_rows(world) == {1: "rows of 1", 2: "", 3: ""}


@case
async def one_of_two_members_and_a_single_one_are_updated(user):
    for count in (2, 1):
        service = replace(MEMBERS, replicas=count)
        await start_with(user, WEB, service)
        async with record_serving(user.world) as history:
            await deploy(user, WEB, replace(service, setting=2, parallelism=0))
        assert min(map(len, history)) == count - 1, history


@case
async def an_update_waits_while_a_host_is_down(user):
    world = user.world
    await start_with_a_member_on_the_worker(user)
    await lose_worker(user)
    await deploy(user, replace(WEB, setting=2), MEMBERS, options=["--atomic"])
    async with record_serving(world) as history:
        output = await deploy(user, WEB, replace(MEMBERS, setting=2, build=2), options=["--timeout=60"], status=1)
        await world.sleep(120)
        await user.end_fault("power w1")
        await world.sleep(90)
    assert WAITS in output, output
    assert "--ignore-majority" in output, output
    assert min(map(len, history)) == 2, history
    assert [container.env["SETTING"] for container in members(world).values()] == ["2", "2", "2"]


@case
async def a_waiting_update_does_not_hold_back_a_fix_of_another_service(user):
    world = user.world
    await start_with_a_member_on_the_worker(user)
    await lose_worker(user)
    web = replace(WEB, depends_on=("db",))
    updated = replace(MEMBERS, setting=2)
    for _ in range(2):
        await deploy(user, WEB, updated, options=["--timeout=30"], status=1)
    output = await deploy(user, replace(web, setting=2), updated, options=["--timeout=60"])
    assert "its update is not finished" in output, output
    assert [container.env["SETTING"] for container in world.containers(web.full_name)] == ["2"]
    assert [container.env["SETTING"] for container in members(world).values()] == ["1", "1"]


@case
async def a_flag_updates_a_broken_cluster(user):
    world = user.world
    await start_with_a_member_on_the_worker(user)
    await lose_worker(user)
    await deploy(user, WEB, replace(MEMBERS, setting=2), options=["--timeout=30"], status=1)
    await deploy(user, WEB, replace(MEMBERS, setting=2), options=["--ignore-majority"])
    assert [container.env["SETTING"] for container in members(world).values()] == ["2", "2"]


@case
async def a_member_that_does_not_serve_is_updated_first(user):
    world = user.world
    await start_with(user, WEB, MEMBERS)
    break_member(world, 3)
    await world.sleep(120)  # its restarts now wait for long
    world.crashing_slots.clear()
    async with record_serving(world) as history:
        await deploy(user, WEB, replace(MEMBERS, setting=2))
    assert min(map(len, history)) == 2, history


@case
async def a_drain_waits_without_a_time_limit(user):
    world = user.world
    slot = await start_with_a_member_on_the_worker(user)
    break_member(world, slot % 3 + 1)
    await world.sleep(10)
    await world.docker("node", "update", "--availability", "drain", "w1")
    await world.sleep(900)
    assert slot in members(world)
    assert WAITS in await shoal(world, "status", NAME)
    world.crashing_slots.clear()
    await world.sleep(120)
    assert len(members(world)) == 2
    assert slot not in members(world)
    await world.docker("node", "update", "--availability", "active", "w1")
    await world.sleep(30)
    assert read_rows(world)[slot] == f"rows of {slot}"


async def reserve_for_a_reboot(world, slot):
    """Does what `shoal node reboot` does before the host shuts down."""
    container = members(world)[slot]
    label = f"{STOPPING_MEMBERS_LABEL}={container.labels[TASK_ID_LABEL]}"
    return await world.docker("node", "update", "--label-add", label, container.host.name)


@case
async def an_update_waits_for_a_reboot_whose_client_has_died(user):
    world = user.world
    await start_with(user, WEB, MEMBERS)
    host = members(world)[3].host
    await reserve_for_a_reboot(world, 3)
    async with record_serving(world) as history:
        await deploy(user, WEB, replace(MEMBERS, setting=2), options=["--detach"])
        await world.sleep(60)
        assert history == [{1, 2, 3}]
        second_reboot = await reserve_for_a_reboot(world, 1)
        assert "1 of 2 keep serving" in second_reboot.output
        assert "shoal node reboot is about to stop member 3" in await shoal(world, "status", NAME)
        user.power_off(host)
        await world.sleep(30)
        await user.end_fault(f"power {host.name}")
        await world.sleep(180)
    assert min(map(len, history)) == 2, history
    assert [container.env["SETTING"] for container in members(world).values()] == ["2", "2", "2"]


@case
async def the_reservation_of_a_reboot_that_never_comes_expires(user):
    world = user.world
    await start_with(user, WEB, MEMBERS)
    await reserve_for_a_reboot(world, 3)
    await world.sleep(540)
    assert (await reserve_for_a_reboot(world, 1)).status != 0
    await world.sleep(80)
    async with record_serving(world) as history:
        await deploy(user, WEB, replace(MEMBERS, setting=2))
    assert min(map(len, history)) == 2, history
    assert [container.env["SETTING"] for container in members(world).values()] == ["2", "2", "2"]


@case
async def a_rollback_keeps_the_majority_and_each_member_its_data(user):
    world = user.world
    await start_with(user, WEB, MEMBERS)
    write_rows(world, "rows")
    await deploy(user, WEB, replace(MEMBERS, setting=2, parallelism=0))
    async with record_serving(world) as history:
        await shoal(world, "rollback", "shop")
    assert min(map(len, history)) == 2, history
    assert [container.env["SETTING"] for container in members(world).values()] == ["1", "1", "1"]
    assert read_rows(world) == {slot: f"rows of {slot}" for slot in (1, 2, 3)}


@case
async def a_renamed_service_keeps_the_data_of_all_members(user):
    world = user.world
    await start_with(user, WEB, MEMBERS)
    write_rows(world, "rows")
    renamed = replace(MEMBERS, name="store")
    await deploy(user, WEB, renamed, options=["--prune"])
    rows = {int(container.slot): rows_path(container).read_text() for container in world.containers(renamed.full_name)}
    assert rows == {slot: f"rows of {slot}" for slot in (1, 2, 3)}


async def grow_from_one_volume(user, service):
    """Deploys the service in place of a single replica. Only one member gets that volume, and starts first."""
    world = user.world
    first_started = []

    async def watch():
        while not first_started:
            first_started.extend(int(container.slot) for container in world.containers(service.full_name))
            await asyncio.sleep(0.1)

    watcher = world.user.spawn(watch())
    await deploy(user, WEB, service, options=["--prune"])
    watcher.cancel()
    containers = world.containers(service.full_name)
    assert len({container.host.name for container in containers}) == 3
    with_rows = [int(container.slot) for container in containers if rows_path(container).exists()]
    assert with_rows == first_started == [1], (with_rows, first_started)


@case
async def a_single_replica_is_renamed_and_gets_members_at_once(user):
    await start_with(user, WEB, replace(MEMBERS, replicas=1, replicated=False))
    write_rows(user.world, "rows")
    await grow_from_one_volume(user, replace(MEMBERS, name="store"))


@case
async def a_single_replica_is_removed_and_returns_with_members(user):
    await start_with(user, WEB, replace(MEMBERS, replicas=1, replicated=False))
    write_rows(user.world, "rows")
    await shoal(user.world, "rm", "shop")
    await grow_from_one_volume(user, MEMBERS)


# --- backups ----------------------------------------------------------------------------------------------------------


async def list_backed_up(world):
    return {snapshot["Name"] for snapshot in json.loads(await shoal(world, "volume", "backups", NAME, "--json"))}


@case
async def one_serving_member_is_backed_up(user):
    world = user.world
    await start_with(user, WEB, BACKED_UP)
    await world.sleep(150)
    (first,) = await list_backed_up(world)
    break_member(world, int(first[-1]))
    await world.sleep(150)
    assert len(await list_backed_up(world)) == 2
    world.crashing_slots[NAME] = {"1", "2", "3"}
    for container in members(world).values():
        world.kill(container)
    await world.sleep(20)
    count = len(world.repository.snapshots)
    await world.sleep(150)
    assert len(world.repository.snapshots) == count
    assert "no member serves" in await shoal(world, "volume", "backup", NAME, status=1)
    world.crashing_slots.clear()
    await world.sleep(180)
    assert len(world.repository.snapshots) > count


@case
async def a_restore_fills_one_member_and_sets_the_others_aside(user):
    world = user.world
    await start_with(user, WEB, BACKED_UP)
    write_rows(world, "early rows")
    seed = 2
    await world.docker("service", "update", "--detach", "--label-add", "shoal.backup=@yearly", NAME)
    await world.sleep(20)
    await shoal(world, "volume", "backup", NAME, f"--slot={seed}")
    write_rows(world, "late rows")
    assert f"shoal scale {NAME}=0" in await shoal(world, "volume", "restore", NAME, "--replace", status=1)
    await shoal(world, "scale", f"{NAME}=0")
    output = await shoal(world, "volume", "restore", NAME, "--replace")
    async with record_serving(world) as history:
        await shoal(world, "scale", f"{NAME}=3")
    assert history[1] == {seed}, history
    assert read_rows(world) == {1: "", 2: "early rows of 2", 3: ""}
    paths = [host.volume_path(name) / "rows" for host in world.hosts.values() for name in host.volume_names()]
    kept = {path.read_text() for path in paths if path.exists()}
    assert kept >= {f"late rows of {slot}" for slot in (1, 2, 3)}, kept
    assert "The other members' data is set aside" in output, output
    way_back = re.search(r"shoal (scale \S+), then shoal (.*), and scale it up again$", output)
    for command in (*way_back.groups(), f"scale {NAME}=3"):
        await shoal(world, *command.split())
    assert read_rows(world)[seed] == f"late rows of {seed}"


@case
async def a_restore_also_sets_aside_the_members_from_before_a_removal(user):
    world = user.world
    await world.add_host("w2")
    await start_with(user, WEB, replace(BACKED_UP, replicas=5))
    await world.sleep(30)
    await shoal(world, "rm", "shop")
    await deploy(user, WEB, BACKED_UP)
    write_rows(world, "rows")
    await world.docker("service", "update", "--detach", "--label-add", "shoal.backup=@yearly", NAME)
    await world.sleep(20)
    await shoal(world, "volume", "backup", NAME, "--slot=1")
    await shoal(world, "scale", f"{NAME}=0")
    await shoal(world, "volume", "restore", NAME, "--replace", "--slot=1")
    for count in (3, 5):
        await shoal(world, "scale", f"{NAME}={count}")
    assert read_rows(world) == {1: "rows of 1", 2: "", 3: "", 4: "", 5: ""}


async def back_up_the_member_on_the_worker(user):
    """Returns its slot."""
    world = user.world
    slot = await start_with_a_member_on_the_worker(user, BACKED_UP)
    await world.docker("service", "update", "--detach", "--label-add", "shoal.backup=@yearly", NAME)
    await world.sleep(20)
    await shoal(world, "volume", "backup", NAME, f"--slot={slot}")
    write_rows(world, "late rows")
    return slot


@case
async def another_member_takes_the_snapshot_of_one_whose_host_is_down(user):
    world = user.world
    slot = await back_up_the_member_on_the_worker(user)
    await lose_worker(user)
    await shoal(world, "scale", f"{NAME}=0")
    await shoal(world, "volume", "restore", NAME, "--replace", "--node=m2")
    await shoal(world, "scale", f"{NAME}=3")
    assert sorted(read_rows(world).values()) == ["", "", f"rows of {slot}"]


@case
async def the_adoption_of_a_copy_replaces_the_data_of_all_members(user):
    world = user.world
    slot = await back_up_the_member_on_the_worker(user)
    await shoal(world, "volume", "restore", NAME)
    (copy,) = (name for name in world.hosts["w1"].volume_names() if ".restored-" in name)
    adopt = ("volume", "adopt", NAME, "w1", f"--slot={slot}", f"--copy={copy}")
    assert "must be stopped" in await shoal(world, *adopt, status=1)
    await shoal(world, "scale", f"{NAME}=0")
    await shoal(world, *adopt)
    await shoal(world, "scale", f"{NAME}=3")
    assert sorted(read_rows(world).values()) == ["", "", f"rows of {slot}"]


async def back_up_and_remove(user, *options):
    world = user.world
    await start_with(user, WEB, BACKED_UP)
    write_rows(world, "early rows")
    await world.docker("service", "update", "--detach", "--label-add", "shoal.backup=@yearly", NAME)
    await world.sleep(20)
    await shoal(world, "volume", "backup", NAME, "--slot=2")
    write_rows(world, "late rows")
    await shoal(world, "rm", "shop", *options)
    await world.sleep(30)


@case
async def a_removed_service_is_not_restored_beside_the_data_of_other_members(user):
    world = user.world
    await back_up_and_remove(user)
    restore = ("volume", "restore", NAME, "--replace", "--slot=2", *REPOSITORY_OPTIONS)
    assert "Deploy it again" in await shoal(world, *restore, status=1)
    await deploy(user, WEB, MEMBERS)
    await shoal(world, "scale", f"{NAME}=0")
    await shoal(world, *restore)
    await shoal(world, "scale", f"{NAME}=3")
    assert read_rows(world) == {1: "", 2: "early rows of 2", 3: ""}


@case
async def a_member_that_is_restored_before_the_deployment_starts_first(user):
    world = user.world
    await back_up_and_remove(user, "--volumes", "--yes")
    await shoal(world, "volume", "restore", NAME, "--replace", "--slot=2", *REPOSITORY_OPTIONS)
    async with record_serving(world) as history:
        await deploy(user, WEB, BACKED_UP)
    assert history[1] == {2}, history
    assert read_rows(world) == {1: "", 2: "early rows of 2", 3: ""}


@case
async def a_restored_site_has_one_member_with_data(user):
    world, service = user.world, replace(BACKED_UP, starts=behaviors.SETS_UP)
    await start_with(user, WEB, service)
    await world.sleep(70)
    write_rows(world, "rows")
    await world.sleep(130)
    assert await back_up_site(user, random.Random(1))
    assert "NOT RESTORED" not in await shoal(world, "site")
    (backed_up,) = await list_backed_up(world)
    seed = int(backed_up[-1])
    await replace_hosts(user, random.Random(1), workers=0)
    async with record_serving(world) as history:
        await shoal(world, "site", "restore", *SOURCE, "--take-over")
        await world.sleep(100)
    world.is_being_restored = False
    assert history[1] == {seed}, history
    assert read_rows(world) == {slot: f"rows of {seed}" if slot == seed else "" for slot in (1, 2, 3)}
    assert len({container.host.name for container in members(world).values()}) == 3


# --- members as separate services -------------------------------------------------------------------------------------


@case
async def a_host_name_reaches_a_single_replica_before_it_is_healthy(user):
    world = user.world
    slow = Service("other", "member", starts=behaviors.SETS_UP, node="m2")
    await deploy(user, WEB, slow, replace(slow, name="etcd", hostname="etcd-1"), options=["--detach"])
    await world.sleep(20)
    entries = world.hosts["m2"].networks.services.values()
    serving = {entry.name: [task.serving for task in entry.tasks] for entry in entries if entry.aliases}
    assert serving["shop_etcd"] == [True]
    assert serving["shop_other"] == [False]


if __name__ == "__main__":
    sys.exit(play_case(CASES[sys.argv[1]], SEED_WITH_A_WORKER))
