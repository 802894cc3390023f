"""Fixed cases in which some members of a replicated service have older data than others.
`python -m tests.simulation.system.outdatedmembers CASE` plays one, in a process of its own."""

import re
import sys
from dataclasses import replace

from msgspec import structs

from api.types.volume import VolumeCreate
from api.types.volumesets import VolumeSet
from manager.store.transitions import Component
from tests.simulation.system import lastingfaults
from tests.simulation.system.cases import play_case
from tests.simulation.system.degraded import SEED_WITH_A_WORKER, start_with
from tests.simulation.system.lostmembers import deploy, start_on_three_workers
from tests.simulation.system.membersteps import MEMBERS, NAME, WEB, members, read_rows, rows_path, shoal, write_rows
from tests.simulation.system.project import PER_SLOT, Service
from tests.simulation.system.world import MANAGERS

CASES = {}


def case(function):
    CASES[function.__name__] = function
    return function


async def crash(world, *slots):
    world.crashing_slots.setdefault(NAME, set()).update(map(str, slots))
    for slot in slots:
        world.kill(members(world)[slot])
    await world.sleep(10)


async def scale_down_to_the_third_member(user, service):
    world = user.world
    await start_with(user, WEB, service)
    write_rows(world, "rows")
    await crash(world, 1, 2)
    await shoal(world, "scale", f"{NAME}=1")
    world.crashing_slots.clear()
    write_rows(world, "later rows")


def rows_of(world, service):
    return {int(container.slot): rows_path(container).read_text() for container in world.containers(service.full_name)}


@case
async def a_rename_keeps_the_slot_in_the_name_of_the_volume(user):
    service = replace(MEMBERS, volume=PER_SLOT)
    await scale_down_to_the_third_member(user, service)
    renamed = replace(service, name="store", replicas=1)
    assert "outdated volume shop_part-1" in await deploy(user, WEB, replace(renamed, replicated=False), status=1)
    assert "is in volume shop_part-3" in await deploy(user, WEB, replace(renamed, volume="other"), status=1)
    assert "run shop_store.3 on" in await deploy(user, WEB, renamed)
    assert rows_of(user.world, renamed) == {3: "later rows of 3"}


@case
async def a_sidecar_starts_beside_the_member_that_has_remained(user):
    world, sidecar = user.world, Service("side", "worker", volume="data")
    await scale_down_to_the_third_member(user, MEMBERS)
    await shoal(world, "rm", "shop")
    await deploy(user, WEB, replace(MEMBERS, replicas=1), sidecar)
    assert read_rows(world) == {3: "later rows of 3"}
    assert rows_of(world, sidecar) == {1: "later rows of 3"}
    before = set(world.containers())
    await deploy(user, WEB, MEMBERS, sidecar)
    assert before < set(world.containers())


@case
async def a_removed_service_waits_for_its_last_member_until_another_is_adopted(user):
    world = user.world
    await start_on_three_workers(user)
    await shoal(world, "scale", f"{NAME}=1")
    user.power_off(members(world)[1].host)
    await world.sleep(lastingfaults.NOTICED_S)
    await shoal(world, "rm", "shop")
    output = await deploy(user, WEB, replace(MEMBERS, replicas=2), options=["--timeout=40"], status=1)
    assert not members(world)
    await shoal(world, *re.search(r"volume adopt \S+ \S+ --slot \d", output)[0].split())
    await world.sleep(20)
    assert read_rows(world) == {2: "rows of 2"}


@case
async def members_that_fail_together_do_not_wait_for_the_last_one(user):
    world = user.world
    await start_with(user, WEB, MEMBERS)
    for slot in (1, 2, 3):
        await crash(world, slot)
    world.crashing_slots[NAME] = {"3"}
    await world.sleep(90)
    assert set(members(world)) == {1, 2}
    world.crashing_slots.clear()


@case
async def a_majority_returns_without_the_member_that_was_left_alone(user):
    world = user.world
    await start_on_three_workers(user)
    hosts = [members(world)[slot].host for slot in (1, 2, 3)]
    for host in hosts:
        user.power_off(host)
        await world.sleep(60)
    for host, expected in zip(hosts, [set(), {1, 2}, {1, 2, 3}], strict=True):
        await user.end_fault(f"power {host.name}")
        await world.sleep(60)
        assert set(members(world)) == expected, f"{set(members(world))} serve instead of {expected}"
    assert read_rows(world) == {1: "rows of 1", 2: "rows of 2", 3: "rows of 3"}


@case
async def a_new_leader_starts_no_outdated_member_beside_a_dead_one(user):
    world = user.world
    await start_on_three_workers(user)
    await shoal(world, "scale", f"{NAME}=2")
    outdated, current = (members(world)[slot].host for slot in (1, 2))
    user.power_off(outdated)
    await world.sleep(60)
    for name in (current.name, *MANAGERS):
        user.power_off(world.hosts[name])
    await world.sleep(60)
    for name in (*MANAGERS, outdated.name):
        await user.end_fault(f"power {name}")
    await world.sleep(60)
    assert not members(world), "the outdated member serves alone"
    await user.end_fault(f"power {current.name}")
    await world.sleep(60)
    assert read_rows(world) == {1: "rows of 1", 2: "rows of 2"}


@case
async def an_update_repairs_the_current_members_while_an_outdated_one_waits(user):
    world = user.world
    await start_with(user, WEB, MEMBERS)
    await crash(world, 1)
    await world.sleep(30)
    await deploy(user, WEB, replace(MEMBERS, build=2, broken=True, parallelism=0), options=["--detach"])
    await crash(world, 2, 3)
    await world.sleep(60)
    world.crashing_slots.clear()
    await deploy(user, WEB, replace(MEMBERS, build=3))
    assert [container.env["BUILD"] for container in members(world).values()] == ["3", "3", "3"]


async def remove_volumes(world, *hosts):
    await shoal(world, "rm", "shop")
    await world.sleep(20)
    for host in hosts:
        await host.daemon.spawn(host.engine.volumes.remove("shop_data"))
    await world.sleep(20)


@case
async def a_member_whose_volume_was_removed_does_not_serve_in_place_of_the_others(user):
    world = user.world
    await start_on_three_workers(user)
    first, second, third = (members(world)[slot].host for slot in (1, 2, 3))
    await remove_volumes(world, first)
    await deploy(user, WEB, replace(MEMBERS, replicas=1))
    assert read_rows(world) == {2: "rows of 2"}
    # Without the only current volume, older data serves only when the user chooses it.
    await remove_volumes(world, second)
    await deploy(user, WEB, replace(MEMBERS, replicas=1), options=["--timeout=40"], status=1)
    await shoal(world, "volume", "adopt", NAME, third.name, "--slot=3")
    await world.sleep(20)
    assert read_rows(world) == {3: "rows of 3"}
    await remove_volumes(world, third)
    await deploy(user, WEB, MEMBERS)
    assert read_rows(world) == {1: "", 2: "", 3: ""}


async def restart_without_volume(world, volume, hosts, replicas):
    await shoal(world, "scale", f"{NAME}=0")
    await world.sleep(20)
    for host in hosts:
        await host.daemon.spawn(host.engine.volumes.remove(volume))
    await world.sleep(20)
    await shoal(world, "scale", f"{NAME}={replicas}")


@case
async def a_stopped_member_whose_volume_was_removed_returns_last(user):
    world = user.world
    await start_on_three_workers(user)
    hosts = [members(world)[slot].host for slot in (1, 2, 3)]
    await restart_without_volume(world, "shop_data", hosts[:1], 1)
    assert read_rows(world) == {2: "rows of 2"}
    await shoal(world, "scale", f"{NAME}=0")
    await world.sleep(20)
    refusal = await shoal(world, "volume", "adopt", NAME, hosts[1].name, "--slot=3", status=1)
    assert "pass --slot 2" in refusal, refusal
    assert "volume rm" not in refusal
    await restart_without_volume(world, "shop_data", hosts[1:], 3)
    assert read_rows(world) == {1: "", 2: "", 3: ""}


@case
async def removing_a_second_volume_everywhere_does_not_make_outdated_members_current(user):
    world = user.world
    await start_with(user, WEB, replace(MEMBERS, logs="logs"))
    write_rows(world, "rows")
    hosts = [members(world)[slot].host for slot in (1, 2, 3)]
    await restart_without_volume(world, "shop_data", hosts[:1], 1)
    assert read_rows(world) == {2: "rows of 2"}
    write_rows(world, "later rows")
    await world.sleep(30)
    await restart_without_volume(world, "shop_logs", hosts, 1)
    assert read_rows(world) == {2: "later rows of 2"}, read_rows(world)


async def carry_to_a_new_host(world, name, rows):
    await shoal(world, "scale", f"{NAME}=0")
    await world.add_host(name)
    host = world.hosts[name]
    await host.daemon.spawn(host.engine.volumes.create(VolumeCreate(name="shop_data")))
    (host.volume_path("shop_data") / "rows").write_text(rows)
    await world.sleep(20)


@case
async def a_carried_volume_replaces_current_ones_only_with_a_warning(user):
    world = user.world
    await start_on_three_workers(user)
    await shoal(world, "scale", f"{NAME}=2")
    write_rows(world, "later rows")
    await world.sleep(30)
    await carry_to_a_new_host(world, "w4", "rows of 3")
    assert "set aside" not in await shoal(world, "volume", "adopt", NAME, "w4", "--slot=3")
    await shoal(world, "scale", f"{NAME}=3")
    assert read_rows(world) == {1: "later rows of 1", 2: "later rows of 2", 3: "rows of 3"}
    await carry_to_a_new_host(world, "w5", "rows of 1")
    for options in (["--dry-run"], []):
        output = await shoal(world, "volume", "adopt", NAME, "w5", "--slot=1", *options)
        assert "volumes are set aside" in output, output
    await shoal(world, "scale", f"{NAME}=3")
    assert read_rows(world) == {1: "rows of 1", 2: "", 3: ""}


async def drop_memberships(world):
    """As a leader of release 0.7.0 does with each set that it writes."""

    def change(batch):
        for volume_set in batch.view.all(VolumeSet):
            batch.put(structs.replace(volume_set, membership=None))

    leader = world.leader()
    await leader.daemon.spawn(leader.swarm.manager().store.update(Component.MANAGER, change))
    await world.sleep(10)


@case
async def the_sets_of_release_0_7_0_get_their_memberships_without_a_restart(user):
    world = user.world
    await scale_down_to_the_third_member(user, MEMBERS)
    before = world.containers()
    await drop_memberships(world)
    assert world.containers() == before
    await shoal(world, "scale", f"{NAME}=0")
    await drop_memberships(world)
    await shoal(world, "rm", "shop")
    await deploy(user, WEB, replace(MEMBERS, replicas=1))
    assert read_rows(world) == {3: "later rows of 3"}
    assert members(world)[3].hostname == "shop-db-3"


if __name__ == "__main__":
    sys.exit(play_case(CASES[sys.argv[1]], SEED_WITH_A_WORKER))
