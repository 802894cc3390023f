"""Three real members over loopback gRPC with mutual TLS and SQLite logs."""

import asyncio
import contextlib
import sqlite3
import threading
import time
from collections.abc import AsyncIterator, Iterable
from pathlib import Path
from typing import Any

import pytest

from api.errors import Conflict, Forbidden, NotFound, Unavailable
from api.rpc.client import CHANNEL_OPTIONS
from api.rpc.codes import NotLeader
from raft.core.messages import Append, Entry, EntryKind, Heartbeat, InstallSnapshot, Message, Snapshot
from raft.interfaces import RaftConfig
from raft.storage.sqlite import SqliteStorage
from raft.transport.methods import MESSAGES, Envelope
from tests.support.waiting import DEADLINE_S, eventually
from tests.unit.raft.group import Group, Host


@pytest.fixture
async def group(tmp_path: Path) -> AsyncIterator[Group]:
    group = Group(tmp_path)
    yield group
    await group.close()


async def test_a_founder_leads_without_waiting_for_a_tick(group: Group, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr("tests.unit.raft.group.CONFIG", RaftConfig(tick_s=10 * DEADLINE_S))
    await group.grow(1)
    (founder,) = group.hosts
    await founder.node.propose(b"a=1")
    assert founder.machine.values == {"a": "1"}


async def test_a_founder_leads_alone_and_survives_a_restart(group: Group) -> None:
    await group.grow(1)
    (founder,) = group.hosts
    first = await founder.node.propose(b"a=1")
    second = await founder.node.propose(b"a=2")
    assert (first.result, second.result) == (None, "1")
    assert second.index > first.index
    await founder.stop()
    await founder.start()
    await group.leader()
    await founder.node.read_barrier()
    assert founder.machine.values == {"a": "2"}


async def test_a_sole_member_ticks_again_once_it_has_peers_and_they_learn_of_a_silent_one(group: Group) -> None:
    await group.grow(1)
    founder = group.hosts[0].node
    await eventually(lambda: not founder._ticks_needed.is_set())
    second, third = await group.join(2), await group.join(3)
    await eventually(second.node.are_all_active)
    await third.stop()
    await eventually(lambda: not founder.are_all_active() and not second.node.are_all_active())


async def test_three_members_agree_and_read_everywhere(group: Group) -> None:
    await group.grow(3)
    for number in range(20):
        applied = await group.propose(f"n={number}".encode())
        for host in group.hosts:
            assert await host.node.read_barrier() >= applied.index
            assert host.machine.values["n"] == str(number)


async def test_many_proposals_at_once_share_batches_and_keep_their_results(group: Group) -> None:
    await group.grow(3)
    leader = await group.leader()
    answers = await asyncio.gather(*(leader.node.propose(f"k{n}=v".encode()) for n in range(200)))
    assert len({answer.index for answer in answers}) == 200
    await group.agree("k199", "v")
    assert leader.node.status().members.keys() == {1, 2, 3}


async def test_concurrent_proposals_are_batched_although_they_arrive_one_by_one(
    group: Group, monkeypatch: pytest.MonkeyPatch
) -> None:
    await group.grow(3)
    leader = await group.leader()
    appends: list[Append] = []
    send = leader.transport.send

    def counted(messages: Iterable[Message]) -> None:
        messages = list(messages)
        appends.extend(message for message in messages if isinstance(message, Append) and message.entries)
        send(messages)

    monkeypatch.setattr(leader.transport, "send", counted)
    outcomes, loop = [], asyncio.get_running_loop()
    began = loop.time()
    # The test sets the time between proposals. On a busy machine the real one is longer than the leader waits for more.
    with monkeypatch.context() as clock:
        for number in range(100):
            clock.setattr(loop, "time", lambda now=began + number * 0.00002: now)
            outcomes.append(leader.node.submit(f"k{number}=v".encode())[1])
            await asyncio.sleep(0)
    await asyncio.gather(*outcomes)
    assert len(appends) <= 2 * 25, "an Append for each follower and a few proposals, not for each"


async def test_a_new_leader_takes_nothing_before_it_has_applied_what_was_agreed(group: Group) -> None:
    await group.grow(1)
    (founder,) = group.hosts
    await founder.node.propose(b"a=1")
    await founder.stop()
    await founder.start()
    refused = 0
    async with asyncio.timeout(DEADLINE_S):
        while True:
            try:
                _, outcome = founder.node.submit(b"b=1")
                break
            except NotLeader:
                refused += 1
                await asyncio.sleep(0)
    assert founder.machine.values == {"a": "1"}
    assert refused
    await outcome


async def test_a_follower_refuses_proposals_and_names_the_leader(group: Group) -> None:
    await group.grow(3)
    leader = await group.leader()
    follower = next(host for host in group.hosts if host is not leader)
    with pytest.raises(NotLeader) as refusal:
        await follower.node.propose(b"a=1")
    assert refusal.value.leader_addr == leader.addr


@pytest.mark.timed
async def test_a_dead_leader_is_replaced_before_the_election_timeout(group: Group) -> None:
    await group.grow(3)
    leader = await group.leader()
    await leader.node.propose(b"before=1")
    start = time.monotonic()
    await leader.stop()
    successor = await group.leader()
    took_s = time.monotonic() - start
    assert successor is not leader
    await successor.node.propose(b"after=1")
    assert successor.machine.values == {"before": "1", "after": "1"}
    assert took_s < 2.0
    await leader.start()
    await group.agree("after", "1")


async def test_without_a_majority_nothing_is_agreed_or_read(group: Group) -> None:
    await group.grow(3)
    leader = await group.leader()
    for host in group.hosts:
        if host is not leader:
            await host.stop()
    with pytest.raises(Unavailable):
        await leader.node.propose(b"a=1")
    with pytest.raises(Unavailable):
        await leader.node.read_barrier(timeout=0.2)
    assert "a" not in leader.machine.values


async def test_a_member_far_behind_gets_a_snapshot(group: Group) -> None:
    await group.grow(3)
    leader = await group.leader()
    late = next(host for host in group.hosts if host is not leader)
    await late.stop()
    for number in range(120):
        await leader.node.propose(f"n={number}".encode() + b"x" * 20_000)
    await late.start()
    await group.agree("n", "119" + "x" * 20_000)
    assert late.machine.restored == 1
    newcomer = await group.join(4)
    await group.agree("n", "119" + "x" * 20_000, [newcomer])
    assert newcomer.machine.restored == 1


async def test_the_log_stays_valid_if_a_leaders_snapshot_arrives_during_an_own_one(group: Group) -> None:
    await group.grow(3)
    leader = await group.leader()
    slow = next(host for host in group.hosts if host is not leader)
    begun, released, saved = threading.Event(), threading.Event(), []
    snapshot, save_snapshot = slow.machine.snapshot, slow.node._storage.save_snapshot

    def held() -> bytes:
        begun.set()
        released.wait(DEADLINE_S)
        return snapshot()

    def recorded(made: Snapshot, base_index: int, *others: int) -> None:
        saved.append((base_index, made.index))
        save_snapshot(made, base_index, *others)

    slow.machine.snapshot, slow.node._storage.save_snapshot = held, recorded
    while not begun.is_set():
        await group.propose(b"a=1")
    core = slow.node._core
    newer = Snapshot(index=core.log.last + 100, term=core.term, membership=core.membership, data=snapshot())
    slow.node.receive(InstallSnapshot(to=slow.raft_id, sender=core.leader, term=core.term, snapshot=newer))
    released.set()
    await eventually(lambda: saved)
    base_index, index = saved[0]
    assert base_index <= index, "after a crash at this point, the log would not open"


async def test_members_are_removed_and_their_ids_never_return(group: Group) -> None:
    await group.grow(3)
    leader = await group.leader()
    gone = next(host for host in group.hosts if host is not leader)
    await leader.node.remove(gone.raft_id)
    assert gone.raft_id not in leader.node.status().members
    with pytest.raises(Conflict, match="was removed"):
        await leader.node.add_learner(gone.raft_id, gone.addr)
    with pytest.raises(NotFound):
        await leader.node.remove(gone.raft_id)
    await gone.stop()
    await leader.node.propose(b"a=1")


async def test_a_removal_that_would_cost_the_majority_is_refused(group: Group) -> None:
    await group.grow(3)
    leader = await group.leader()
    dead, alive = (host for host in group.hosts if host is not leader)
    await dead.stop()
    async with asyncio.timeout(DEADLINE_S):
        while leader.node.status().members[dead.raft_id].recent_active:
            await asyncio.sleep(0.01)
    with pytest.raises(Conflict, match="loss of quorum"):
        await leader.node.remove(alive.raft_id)
    await leader.node.remove(dead.raft_id)
    await leader.node.propose(b"a=1")


async def test_a_leader_hands_over_and_can_remove_itself(group: Group) -> None:
    await group.grow(3)
    leader = await group.leader()
    target = next(host for host in group.hosts if host is not leader)
    await leader.node.transfer_leadership(target.raft_id)
    assert (await group.leader()) is target
    await target.node.remove(target.raft_id)
    await target.stop()
    successor = await group.leader()
    await successor.node.propose(b"a=1")
    assert target.raft_id not in successor.node.status().members


async def test_leadership_changes_are_watched_in_order(group: Group) -> None:
    await group.grow(1)
    (founder,) = group.hosts
    seen = []
    async for change in founder.node.watch_leadership():
        seen.append(change)
        if change.is_leader:
            break
    assert seen[-1].leader_id == founder.raft_id
    assert seen[-1].leader_addr == founder.addr
    assert [change.term for change in seen] == sorted(change.term for change in seen)


async def _say(host: Host, caller: object, message: Heartbeat) -> None:
    channel = caller.channel(host.addr, CHANNEL_OPTIONS)  # type: ignore[attr-defined]
    try:
        await channel.stream_unary(MESSAGES.path)(iter([MESSAGES.encode(Envelope(messages=(message,)))]))
    finally:
        await channel.close()


async def test_strangers_and_messages_for_others_are_refused(group: Group) -> None:
    await group.grow(1)
    (founder,) = group.hosts
    manager, worker = group.authority.issue("m"), group.authority.issue("w", "swarm-worker")
    poison = Heartbeat(to=1, sender=9, term=99, commit=0)
    with pytest.raises(Exception, match=Forbidden.__name__):
        await _say(founder, worker, poison)
    with pytest.raises(Exception, match=NotFound.__name__):
        await _say(founder, manager, Heartbeat(to=2, sender=9, term=99, commit=0))
    founder.transport._allow = lambda peer, raft_id: (peer.node_id, raft_id) == ("node-2", 2)
    with pytest.raises(Exception, match=Forbidden.__name__):
        await _say(founder, manager, poison)
    assert founder.node.status().term < 99


async def test_a_log_of_another_member_is_refused(group: Group) -> None:
    await group.grow(1)
    (founder,) = group.hosts
    await founder.stop()
    impostor = group.host(2)
    impostor.path = founder.path
    with pytest.raises(Conflict, match="belongs to member 1"):
        await impostor.start()


async def test_a_failing_disk_stops_the_member_and_fails_its_callers(group: Group) -> None:
    await group.grow(1)
    (founder,) = group.hosts
    assert isinstance(founder.node._storage, SqliteStorage)
    founder.node._storage._db.execute(
        "CREATE TRIGGER full BEFORE INSERT ON entries BEGIN SELECT RAISE(ABORT, 'full'); END"
    )
    with pytest.raises(Unavailable):
        await founder.node.propose(b"a=1")
    with pytest.raises(sqlite3.DatabaseError, match="full"):
        await founder.running
    with pytest.raises(Unavailable, match="not running"):
        await founder.node.propose(b"a=2")
    assert founder.machine.values == {}
    await founder.server.stop(None)


async def test_a_broken_invariant_ends_the_member(group: Group) -> None:
    await group.grow(1)
    (founder,) = group.hosts
    forged = Append(
        to=1, sender=9, term=99, prev_index=2, prev_term=2, commit=99, entries=(Entry(1, 5, EntryKind.NOOP),)
    )
    with pytest.raises(AssertionError):
        founder.node.receive(forged)
    with pytest.raises(AssertionError):
        await founder.running
    await founder.server.stop(None)


async def test_a_member_that_moved_is_found_at_its_new_address(group: Group) -> None:
    await group.grow(3)
    leader = await group.leader()
    mover = next(host for host in group.hosts if host is not leader)
    await mover.stop()
    mover.port = 0
    await mover.start()
    await leader.node.update_addr(mover.raft_id, mover.addr)
    await leader.node.propose(b"a=1")
    await group.agree("a", "1")
    assert leader.node.status().members[mover.raft_id].addr == mover.addr


async def test_a_leader_whose_disk_hangs_lets_another_lead(group: Group) -> None:
    await group.grow(3)
    leader = await group.leader()
    released = threading.Event()
    storage = leader.node._storage
    save = storage.save

    def hang(*arguments: Any) -> None:
        released.wait(20)
        save(*arguments)

    storage.save = hang  # type: ignore[assignment, method-assign]
    proposal = asyncio.get_running_loop().create_task(leader.node.propose(b"a=1"))
    try:
        async with asyncio.timeout(DEADLINE_S):
            while (await group.leader()) is leader:
                await asyncio.sleep(0.01)
        await (await group.leader()).node.propose(b"b=1")
        assert leader.node.disk_stall_s() > 0
    finally:
        released.set()
    with contextlib.suppress(Unavailable):
        await proposal
    await group.agree("b", "1")
    await group.agree("a", "1")


@pytest.mark.parametrize(("size", "needed"), [(1, [False]), (2, [True, True])])
async def test_only_a_sole_voter_reads_without_a_barrier(group: Group, size: int, needed: list[bool]) -> None:
    await group.grow(size)
    await group.propose(b"a=1")
    assert [host.node.needs_read_barrier() for host in group.hosts] == needed


async def test_large_entries_are_compacted_by_their_bytes(group: Group) -> None:
    await group.grow(1)
    (host,) = group.hosts
    host.node.configure(RaftConfig(snapshot_bytes=100_000, bytes_for_slow_followers=25_000))
    for number in range(40):
        await group.propose(b"key=%010000d" % number)
    await host.stop()
    with contextlib.closing(SqliteStorage(host.path)) as storage:
        assert sum(len(entry.data) for entry in storage.load().entries) < 130_000
    await host.start()
    await group.agree("key", f"{39:010000d}")


@pytest.mark.parametrize("is_starved", [False, True])
async def test_a_leader_keeps_its_term_if_all_disks_are_slow(group: Group, is_starved: bool) -> None:
    await group.grow(3)
    leader = await group.leader()
    leading = leader.node._core.leading
    async with asyncio.timeout(DEADLINE_S):
        while not leading.prompt_voter():
            await asyncio.sleep(0.01)
    if is_starved:  # its loop has skipped ticks, so each write has waited for long by its first tick
        leader.node.disk_stall_s = lambda: 0 if leader.node._writing_since is None else 60
    term, released = leader.node.status().term, threading.Event()

    def slowed(save: Any) -> Any:
        def slow_save(*arguments: Any) -> None:
            released.wait(60)
            save(*arguments)

        return slow_save

    for host in group.hosts:
        host.node._storage.save = slowed(host.node._storage.save)  # type: ignore[method-assign]
    proposal = asyncio.get_running_loop().create_task(leader.node.propose(b"a=1"))
    try:
        async with asyncio.timeout(DEADLINE_S):
            while leader.node._logged_stall is None:
                await asyncio.sleep(0.01)
        assert leader.node._logged_stall[1] == "no other member has a faster disk"
    finally:
        released.set()
    await proposal
    assert leader.node.status().term == term
    assert leader.node.slow_write_s() > leader.node.disk_stall_s() == 0
