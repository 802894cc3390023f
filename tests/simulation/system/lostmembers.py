"""Fixed cases in which a replicated service loses hosts for good, or reuses them.
`python -m tests.simulation.system.lostmembers CASE` plays one, in a process of its own."""

import functools
import sys
from dataclasses import replace

from tests.simulation.system import degraded, lastingfaults
from tests.simulation.system.cases import play_case
from tests.simulation.system.degraded import SEED_WITH_A_WORKER, start_with
from tests.simulation.system.membersteps import (
    MEMBERS,
    NAME,
    WEB,
    break_member,
    lose_worker,
    members,
    read_rows,
    remove_worker,
    rows_path,
    shoal,
    start_with_a_member_on_the_worker,
    write_rows,
)

CASES = {}
deploy = functools.partial(degraded.deploy, allow_empty=False)


def case(function):
    CASES[function.__name__] = function
    return function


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
    assert "still has its data" not in status, status
    assert "volume restore" in status, status
    assert not members(world)

    await world.add_host("w2")
    await shoal(world, "scale", f"{NAME}=3")
    await world.sleep(180)
    assert read_rows(world) == {1: "", 2: "rows of 2", 3: "rows of 3"}


@case
async def a_deployment_does_not_bring_outdated_members_back_in_place_of_the_last_one(user):
    world, single = user.world, replace(MEMBERS, replicas=1)
    await start_on_three_workers(user)
    await shoal(world, "scale", f"{NAME}=1")
    await deploy(user, WEB, MEMBERS)
    assert len(members(world)) == 3

    await deploy(user, WEB, single)
    last = members(world)[1].host
    user.power_off(last)
    await world.sleep(lastingfaults.NOTICED_S)
    await deploy(user, replace(WEB, setting=2), single)
    for service in (MEMBERS, replace(MEMBERS, name="store")):
        output = await deploy(user, WEB, service, status=1)
        assert "outdated data" in output, output
    await shoal(world, "node", "remove", last.name, "--force", "--yes")
    del user.faults[f"power {last.name}"], world.hosts[last.name]
    await shoal(world, "scale", f"{NAME}=0")
    assert "outdated data" in await deploy(user, WEB, MEMBERS, status=1)
    assert not members(world)


@case
async def a_rollback_to_outdated_members_is_refused_until_the_user_scales_up(user):
    world = user.world
    await start_on_three_workers(user)
    await deploy(user, WEB, replace(MEMBERS, replicas=1, setting=2))
    await remove_host(user, members(world)[1].host)
    refusal = " ".join((await shoal(world, "rollback", "shop", status=1)).split())
    assert f"without the later writes, run shoal volume adopt {NAME}" in refusal, refusal
    assert not members(world)

    await world.add_host("w4")
    assert "goes on with the outdated data of member 2" in await shoal(world, "scale", f"{NAME}=3")
    await shoal(world, "rollback", "shop")
    assert read_rows(world) == {1: "", 2: "rows of 2", 3: "rows of 3"}


@case
async def a_host_that_joins_again_keeps_only_the_last_copy_of_its_member(user):
    world = user.world
    slot = await start_with_a_member_on_the_worker(user)
    await world.docker("node", "update", "--availability", "pause", "m1")
    worker = world.hosts["w1"]
    await remove_host(user, worker)
    await join_again(world, worker)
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
async def scaling_down_keeps_a_survivor_that_was_a_replacement_and_does_not_serve(user):
    world = user.world
    await start_on_three_workers(user)
    await remove_host(user, members(world)[1].host)
    await world.add_host("w4")
    await world.sleep(120)
    write_rows(world, "later rows")
    for slot in (2, 3):
        user.power_off(members(world)[slot].host)
    break_member(world, 1)
    await world.sleep(lastingfaults.NOTICED_S)
    await world.docker("service", "scale", "--detach", f"{NAME}=1")
    await world.sleep(10)
    world.crashing_slots.clear()
    await world.sleep(200)
    assert read_rows(world) == {1: "later rows of 1"}


async def keep_only_the_third_member(user):
    """Returns the hosts of the others, which are down."""
    world = user.world
    await start_on_three_workers(user)
    lost = [members(world)[slot].host for slot in (1, 2)]
    # Of hosts that fail together, the heartbeats decide which one counts as newer. The cases need it to be the first.
    for host in reversed(lost):
        user.power_off(host)
        await world.sleep(lastingfaults.NOTICED_S)
    await shoal(world, "scale", f"{NAME}=1")
    await world.sleep(60)
    write_rows(world, "later rows")
    return lost


async def start_hosts(user, hosts):
    for host in hosts:
        await user.end_fault(f"power {host.name}")
    await user.world.sleep(90)


@case
async def a_renamed_service_continues_with_the_member_that_has_remained(user):
    world, single = user.world, replace(MEMBERS, replicas=1)
    lost = await keep_only_the_third_member(user)
    await start_hosts(user, lost)
    await deploy(user, WEB, single)
    renamed = replace(single, name="store")
    await deploy(user, WEB, renamed)
    (container,) = world.containers(renamed.full_name)
    assert rows_path(container).read_text() == "later rows of 3"
    await shoal(world, "scale", f"{renamed.full_name}=3")
    assert len({container.host.name for container in world.containers(renamed.full_name)}) == 3
    assert [read_all_rows(host) for host in lost] == [{"rows of 1"}, {"rows of 2"}]


@case
async def a_rename_with_more_members_gives_each_one_its_volume(user):
    world, renamed = user.world, replace(MEMBERS, name="store", replicas=2)
    await start_hosts(user, await keep_only_the_third_member(user))
    await deploy(user, WEB, renamed)
    containers = sorted(world.containers(renamed.full_name), key=lambda container: container.started_ns)
    rows = [(container.slot, rows_path(container).read_text()) for container in containers]
    assert rows == [("3", "later rows of 3"), ("1", "rows of 1")]


@case
async def a_removed_service_returns_with_the_second_member_if_only_that_has_remained(user):
    world = user.world
    await start_on_three_workers(user)
    lost = members(world)[1].host
    user.power_off(lost)
    await world.sleep(lastingfaults.NOTICED_S)
    await shoal(world, "scale", f"{NAME}=1")
    await start_hosts(user, [lost])
    write_rows(world, "later rows")
    await shoal(world, "rm", "shop")
    await deploy(user, WEB, replace(MEMBERS, replicas=1))
    assert read_rows(world) == {2: "later rows of 2"}


@case
async def adopting_an_outdated_member_sets_the_newer_volume_aside(user):
    world = user.world
    lost = await keep_only_the_third_member(user)
    await start_hosts(user, lost)
    last = members(world)[3].host
    user.power_off(last)
    await world.sleep(lastingfaults.NOTICED_S)
    adopt = ("volume", "adopt", NAME, lost[0].name, "--slot=1")
    assert "would go on with the outdated data" in await shoal(world, *adopt, "--dry-run")
    await world.sleep(20)
    assert not members(world)
    await shoal(world, *adopt)
    await start_hosts(user, [last])
    assert read_rows(world) == {1: "rows of 1"}
    await shoal(world, "scale", f"{NAME}=3")
    assert read_rows(world) == {1: "rows of 1", 2: "rows of 2", 3: ""}
    assert read_all_rows(last) == {"later rows of 3"}


@case
async def a_removed_service_returns_with_the_member_that_has_remained(user):
    world = user.world
    lost = await keep_only_the_third_member(user)
    await shoal(world, "rm", "shop")
    await start_hosts(user, lost)
    await deploy(user, WEB, replace(MEMBERS, replicas=2))
    assert read_rows(world) == {1: "rows of 1", 3: "later rows of 3"}
    await shoal(world, "scale", f"{NAME}=3")
    assert read_rows(world) == {1: "rows of 1", 2: "rows of 2", 3: "later rows of 3"}
    assert [read_all_rows(host) for host in lost] == [{"rows of 1"}, {"rows of 2"}]


@case
async def members_that_were_scaled_away_return_to_their_volumes(user):
    world = user.world
    lost = await keep_only_the_third_member(user)
    await shoal(world, "scale", f"{NAME}=0")
    await world.docker("service", "scale", "--detach", f"{NAME}=3")
    await start_hosts(user, lost)
    assert read_rows(world) == {1: "rows of 1", 2: "rows of 2", 3: "later rows of 3"}
    assert [read_all_rows(host) for host in lost] == [{"rows of 1"}, {"rows of 2"}]

    write_rows(world, "last rows")
    for count in (1, 0, 2, 3):
        await shoal(world, "scale", f"{NAME}={count}")
        await world.sleep(30)
    assert read_rows(world) == {slot: f"last rows of {slot}" for slot in (1, 2, 3)}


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


@case
async def an_empty_start_happens_once_through_a_new_leader_a_rollback_and_a_drain(user):
    world = user.world
    await start_on_three_workers(user)
    await deploy(user, WEB, replace(MEMBERS, setting=2))
    reused = members(world)[3].host
    await remove_host(user, reused)
    await world.add_host("w4")
    await world.sleep(120)
    await remove_host(user, world.hosts["w4"])

    leader = world.leader()
    user.power_off(leader)
    await world.sleep(lastingfaults.NOTICED_S)
    await user.end_fault(f"power {leader.name}")
    assert world.leader() is not leader
    await join_again(world, reused)
    assert read_rows(world) == {1: "rows of 1", 2: "rows of 2", 3: ""}

    write_rows(world, "later rows")
    await shoal(world, "rollback", "shop")
    for availability in ("drain", "active"):
        await world.docker("node", "update", "--availability", availability, reused.name)
        await world.sleep(60)
    assert read_rows(world) == {slot: f"later rows of {slot}" for slot in (1, 2, 3)}
    assert read_all_rows(reused) == {"rows of 3", "later rows of 3"}


if __name__ == "__main__":
    sys.exit(play_case(CASES[sys.argv[1]], SEED_WITH_A_WORKER))
