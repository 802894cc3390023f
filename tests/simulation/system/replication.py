"""Fixed cases for `shoal.volumes=replicated`. `python -m tests.simulation.system.replication CASE` plays one, in a
process of its own."""

from __future__ import annotations

import asyncio
import contextlib
import json
import random
import sys
from dataclasses import replace

from api.types.container import TASK_ID_LABEL
from api.types.nodelabels import STOPPING_MEMBERS_LABEL
from tests.simulation.system import behaviors, lastingfaults
from tests.simulation.system.cases import play_case
from tests.simulation.system.degraded import SEED_WITH_A_WORKER, deploy, start_with
from tests.simulation.system.disasters import SOURCE, back_up_site, replace_hosts
from tests.simulation.system.project import BACKUP_SECRET, REPOSITORY, Service

WEB = Service("web", "web")
MEMBERS = Service("db", "member", replicas=3, volume="data", replicated=True, starts=behaviors.QUICKLY, setting=1)
BACKED_UP = replace(MEMBERS, backed_up=True)
NAME = MEMBERS.full_name
WAITS = "fewer than 2 members would serve"
REPOSITORY_OPTIONS = (f"--repository={REPOSITORY}", f"--secret={BACKUP_SECRET}")
CASES = {}


def case(function):
    CASES[function.__name__] = function
    return function


def members(world):
    """Returns the serving containers by slot."""
    return {int(container.slot): container for container in world.containers(NAME) if container.serving}


def rows_path(container):
    return container.host.volume_path(container.data_volume) / "rows"


def write_rows(world, text):
    """Each member gets its own text, so that a test can tell whose data a volume has."""
    for slot, container in members(world).items():
        rows_path(container).write_text(f"{text} of {slot}")
        container.host.disk.sync_file(rows_path(container))


def read_rows(world):
    paths = {slot: rows_path(container) for slot, container in members(world).items()}
    return {slot: path.read_text() if path.exists() else "" for slot, path in paths.items()}


async def shoal(world, *words, status=0):
    command = await world.shoal(*words)
    assert command.status == status, command.output
    return command.output


@contextlib.asynccontextmanager
async def record_serving(world):
    """Yields a list with each new set of serving slots."""
    history = [set(members(world))]

    async def watch():
        while True:
            if (slots := set(members(world))) != history[-1]:
                history.append(slots)
            await asyncio.sleep(0.1)

    watcher = world.user.spawn(watch())
    yield history
    watcher.cancel()


async def start_with_a_member_on_the_worker(user, service=MEMBERS):
    """Leaves m1 free. Returns the slot of the worker's member."""
    world = user.world
    await world.docker("node", "update", "--availability", "pause", "m1")
    await start_with(user, WEB, service)
    await world.docker("node", "update", "--availability", "active", "m1")
    write_rows(world, "rows")
    return next(slot for slot, container in members(world).items() if container.host.name == "w1")


async def lose_worker(user):
    user.power_off(user.world.hosts["w1"])
    await user.world.sleep(lastingfaults.NOTICED_S)


async def remove_worker(user):
    """For good, so the end of the run does not start it again."""
    await user.world.docker("node", "rm", "--force", "w1")
    del user.faults["power w1"], user.world.hosts["w1"]


async def remove_host(user, host):
    """Its disk stays, for `join_again`."""
    user.power_off(host)
    await user.world.sleep(lastingfaults.NOTICED_S)
    await shoal(user.world, "node", "remove", host.name, "--force", "--yes")
    del user.faults[f"power {host.name}"], user.world.hosts[host.name]
    await user.world.sleep(60)


async def join_again(world, host):
    world.hosts[host.name] = host
    await host.power_on()
    await world.sleep(10)
    await host.daemon.spawn(host.swarm.leave(force=True))
    await world.join(host)
    await world.sleep(180)


def read_all_rows(host):
    """Also those of the volumes that were set aside."""
    paths = [host.volume_path(name) / "rows" for name in host.volume_names()]
    return {path.read_text() for path in paths if path.exists()}


def break_member(world, slot):
    world.crashing_slots[NAME] = {str(slot)}
    world.kill(members(world)[slot])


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


# --- lost nodes -------------------------------------------------------------------------------------------------------


@case
async def a_removed_member_starts_empty_only_beside_a_majority(user):
    world = user.world
    slot = await start_with_a_member_on_the_worker(user)
    await lose_worker(user)
    await world.sleep(300)
    assert slot not in members(world), "its node may return"
    break_member(world, slot % 3 + 1)
    await world.sleep(10)
    await remove_worker(user)
    await world.sleep(120)
    assert not [container for container in world.containers(NAME) if container.host.name == "m1"]
    assert "once a majority of the members serves" in await shoal(world, "status", NAME)
    world.crashing_slots.clear()
    await world.sleep(180)
    assert members(world)[slot].host.name == "m1"
    assert read_rows(world) == {number: "" if number == slot else f"rows of {number}" for number in (1, 2, 3)}
    await deploy(user, WEB, replace(MEMBERS, setting=2))


@case
async def adopting_a_survivor_lets_a_lost_member_start_without_a_majority(user):
    world = user.world
    slot = await start_with_a_member_on_the_worker(user)
    broken = slot % 3 + 1
    broken_host = members(world)[broken].host
    await lose_worker(user)
    break_member(world, broken)
    await world.sleep(10)
    ((number, survivor),) = members(world).items()
    refusal = await shoal(world, "node", "remove", "w1", "--yes", status=1)
    assert "no majority" in refusal, refusal
    assert "volume move" not in refusal, refusal
    await remove_worker(user)
    await world.sleep(60)
    command = f"volume adopt {NAME} {survivor.host.name} --slot {number}"
    assert "Only 1 of the 2 other members serves" in await shoal(world, *command.split(), status=1)
    assert "volume adopt" not in await shoal(world, "status", NAME)

    await remove_host(user, broken_host)
    world.crashing_slots.clear()
    await world.sleep(60)
    status = " ".join((await shoal(world, "status", NAME)).split())
    assert command in status, status
    assert "volume restore" not in status, status
    await shoal(world, *command.split(), "--dry-run")
    await world.sleep(60)
    assert set(members(world)) == {number}

    world.crashing_slots[NAME] = {str(slot), str(broken)}
    assert "starts empty, to copy" in await shoal(world, *command.split())
    for wait_s in (0, 60):
        await world.sleep(wait_s)
        assert "no further member" in await shoal(world, *command.split(), status=1)
    world.crashing_slots.clear()
    await world.sleep(120)
    assert sorted(read_rows(world).values()) == ["", f"rows of {number}"]
    assert members(world)[number] is survivor
    assert "shoal.volumes=stay" not in await shoal(world, "status", NAME)
    await world.add_host("w2")
    await world.sleep(180)
    assert len(members(world)) == 3


@case
async def a_member_that_was_scaled_away_is_not_offered_as_a_survivor(user):
    world = user.world
    await start_with_a_member_on_the_worker(user)
    await shoal(world, "scale", f"{NAME}=1")
    await world.sleep(60)
    await remove_host(user, members(world)[1].host)
    status = " ".join((await shoal(world, "status", NAME)).split())
    assert "volume adopt" not in status, status
    assert "volume restore" in status, status
    assert not members(world)

    await world.add_host("w2")
    await shoal(world, "scale", f"{NAME}=3")
    await world.sleep(180)
    assert read_rows(world) == {1: "", 2: "rows of 2", 3: "rows of 3"}


@case
async def a_host_that_joins_again_keeps_only_the_last_copy_of_its_member(user):
    world = user.world
    slot = await start_with_a_member_on_the_worker(user)
    await world.docker("node", "update", "--availability", "pause", "m1")
    worker = world.hosts["w1"]
    await remove_host(user, worker)
    await join_again(world, worker)
    assert read_rows(world) == {number: f"rows of {number}" for number in (1, 2, 3)}

    await remove_host(user, worker)
    await world.add_host("w2")
    await world.sleep(120)
    write_rows(world, "later rows")
    await remove_host(user, world.hosts["w2"])
    await join_again(world, worker)
    assert read_rows(world) == {number: "" if number == slot else f"later rows of {number}" for number in (1, 2, 3)}
    assert read_all_rows(worker) == {f"rows of {slot}"}
    assert ".old-member-" in await shoal(world, "volume", "ls")


async def start_on_three_workers(user):
    """No node is free."""
    world = user.world
    for name in ("w2", "w3"):
        await world.add_host(name)
    for name in ("m1", "m2", "m3"):
        await world.docker("node", "update", "--availability", "pause", name)
    await start_with(user, WEB, MEMBERS)
    write_rows(world, "rows")


async def lose_two_members(user):
    """Returns the hosts of the slots 1 and 2."""
    world = user.world
    await start_on_three_workers(user)
    lost = {slot: members(world)[slot].host for slot in (1, 2)}
    user.power_off(lost[2])
    await remove_host(user, lost[1])
    await shoal(world, "node", "remove", lost[2].name, "--force", "--yes")
    del user.faults[f"power {lost[2].name}"], world.hosts[lost[2].name]
    await world.sleep(60)
    return lost


async def adopt_the_third_member(world):
    """Returns the slot that starts empty."""
    output = await shoal(world, "volume", "adopt", NAME, members(world)[3].host.name, "--slot=3")
    return 1 if f"{NAME}.1 starts empty" in output else 2


@case
async def a_member_that_an_adoption_has_given_up_starts_empty_on_its_own_host(user):
    world = user.world
    lost = await lose_two_members(user)
    slot = await adopt_the_third_member(world)
    await join_again(world, lost[slot])
    assert sorted(read_rows(world).values()) == ["", "rows of 3"]
    assert read_all_rows(lost[slot]) == {f"rows of {slot}"}
    await join_again(world, lost[3 - slot])
    assert read_rows(world) == {1: "", 2: "", 3: "rows of 3"}


@case
async def a_member_does_not_take_the_volume_of_another_one_whose_host_joins_again(user):
    world = user.world
    lost = await lose_two_members(user)
    slot = await adopt_the_third_member(world)
    other = 3 - slot
    await join_again(world, lost[other])
    assert read_rows(world) == {other: f"rows of {other}", 3: "rows of 3"}
    await world.add_host("w4")
    await world.sleep(120)
    assert read_rows(world)[slot] == ""


@case
async def scaling_down_removes_the_lost_members_and_keeps_the_survivor(user):
    world = user.world
    await lose_two_members(user)
    world.crashing_slots[NAME] = {"1", "2"}
    await world.add_host("w4")
    await adopt_the_third_member(world)
    await world.sleep(60)
    survivor = members(world)[3]
    await shoal(world, "scale", f"{NAME}=1")
    await world.sleep(60)
    assert members(world) == {3: survivor}
    world.crashing_slots.clear()
    await world.add_host("w5")
    await shoal(world, "scale", f"{NAME}=3")
    assert read_rows(world) == {1: "", 2: "", 3: "rows of 3"}


@case
async def scaling_down_keeps_the_survivor_while_the_other_hosts_stay_down(user):
    world = user.world
    await start_on_three_workers(user)
    survivor, lost = members(world)[3], [members(world)[slot].host for slot in (1, 2)]
    for host in lost:
        user.power_off(host)
    await world.sleep(lastingfaults.NOTICED_S)
    await shoal(world, "scale", f"{NAME}=1")
    await world.sleep(60)
    assert members(world) == {3: survivor}

    for host in lost:
        await shoal(world, "node", "remove", host.name, "--force", "--yes")
        del user.faults[f"power {host.name}"], world.hosts[host.name]
    await world.sleep(10)
    for host in lost:
        await join_again(world, host)
    await shoal(world, "scale", f"{NAME}=3")
    assert sorted(read_rows(world).values()) == ["", "", "rows of 3"]


@case
async def a_replacement_takes_the_host_of_a_lost_member_that_was_scaled_away(user):
    world = user.world
    await start_on_three_workers(user)
    reused = members(world)[3].host
    await remove_host(user, reused)
    await shoal(world, "scale", f"{NAME}=2")
    await join_again(world, reused)
    await remove_host(user, members(world)[2].host)
    await world.sleep(60)
    assert read_rows(world) == {1: "rows of 1", 2: ""}
    assert read_all_rows(reused) == {"rows of 3"}


@case
async def an_added_member_starts_empty_on_the_host_of_an_earlier_one(user):
    world = user.world
    slot = await start_with_a_member_on_the_worker(user)
    reused = world.hosts["w1"]
    await remove_host(user, reused)
    await join_again(world, reused)
    await shoal(world, "scale", f"{NAME}=4")
    assert read_rows(world)[4] == ""
    assert read_all_rows(reused) == {f"rows of {slot}"}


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
    await shoal(world, "volume", "restore", NAME, "--replace")
    async with record_serving(world) as history:
        await shoal(world, "scale", f"{NAME}=3")
    assert history[1] == {seed}, history
    assert read_rows(world) == {1: "", 2: "early rows of 2", 3: ""}
    paths = [host.volume_path(name) / "rows" for host in world.hosts.values() for name in host.volume_names()]
    kept = {path.read_text() for path in paths if path.exists()}
    assert kept >= {f"late rows of {slot}" for slot in (1, 2, 3)}, kept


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
