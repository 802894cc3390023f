"""The asyncio shell of a member: owns the core, and carries out each `Ready` in the only right order.

Persist, then send, then apply (a leader's own messages go out at once, see raft/core/raft.py). While the writer thread
persists, inputs go on into the core and gather for the next batch, so a single fsync carries many proposals. It also
makes snapshots. Everything else happens on the event loop, so nothing here needs a lock.

Invariants: the state machine sees each committed entry once, in order. A proposal's caller hears of success only after
the entry was applied here. A failing disk or state machine ends `run`, and with it this member.
"""

import asyncio
import logging
from collections.abc import AsyncIterator, Callable, Iterator
from contextlib import contextmanager
from typing import TYPE_CHECKING, NamedTuple

import msgspec

from api.errors import Conflict, ShoalError, Unavailable
from api.rpc.codes import NotLeader
from base.offload import Pool
from raft.core.membership import AddLearner, Change, Membership, Promote, Remove, UpdateAddr
from raft.core.messages import NOBODY, Entry, EntryKind, Message, Ready, Snapshot, Stored, first_member
from raft.core.raft import Raft
from raft.errors import LeadershipLost, LogRolledBack, fail
from raft.interfaces import Applied, RaftConfig, StateMachine
from raft.metrics import Metrics
from raft.reads import ReadPoints
from raft.status import LeadershipChange, Member, Status, leadership_of, status_of
from raft.storage.interfaces import Storage
from raft.transport.interfaces import Transport

if TYPE_CHECKING:
    from random import Random

__all__ = ["Applied", "LeadershipChange", "Member", "RaftConfig", "RaftNode", "StateMachine", "Status"]

log = logging.getLogger(__name__)
GATHER_S, GATHER_MAX_S = 0.0005, 0.005
"""Delay of a new proposal for each proposal under way, and the total limit. So many concurrent proposals share messages
and fsyncs, which cost more than the entries; a lone proposal goes at once."""
SLOW_WRITE_MEMORY_S = 60.0


class _Proposal(NamedTuple):
    term: int
    waiter: asyncio.Future[Applied]
    since: float


class RaftNode:
    """A member. `run` lasts as long as the member lives; all other calls need a running `run`."""

    def __init__(
        self,
        *,
        raft_id: int,
        storage: Storage,
        transport: Transport,
        machine: StateMachine,
        rng: Random,
        config: RaftConfig | None = None,
        found_at: str = "",
        on_leader_change: Callable[[LeadershipChange], None] | None = None,
    ) -> None:
        """
        Args:
            raft_id: 63 random bits, given by the leader at join (or drawn by the founder); must match the storage's.
            found_at: with an empty storage: begin a group of one whose member listens here. Left empty, a member
                with an empty storage waits for a leader's messages. Ignored if the storage has a log.
            on_leader_change: called on the loop at each change; must return at once.
        """
        self.raft_id = raft_id
        self._storage = storage
        self._transport = transport
        self._machine = machine
        self._rng = rng
        self._config = config or RaftConfig()
        self._found_at = found_at
        self._on_leader_change = on_leader_change
        self._core = Raft(raft_id=raft_id, limits=self._config.limits, rng=rng, stored=Stored())
        self._writer = Pool(f"raft-{raft_id:x}", 1)
        self._applied = 0
        self._applied_bytes = 0
        """Since the last snapshot."""
        self.metrics = Metrics()
        self._proposals: dict[int, _Proposal] = {}
        self._reads = ReadPoints(self._ask_read_point, self._config.tick_s, rng)
        self._wake = asyncio.Event()
        self._ticks_needed = asyncio.Event()
        self._removed = asyncio.Event()
        self._applied_changed = asyncio.Event()
        self._leadership = LeadershipChange(term=0, leader_id=NOBODY, leader_addr="", is_leader=False)
        self._last_leader = NOBODY
        self._other_leader: tuple[int, float] | None = None
        """The last leader other than this member, and the time of its last message."""
        self._leadership_changed = asyncio.Event()
        self._memberships: tuple[Membership, Membership] | None = None
        self._running = False
        self._gathering = False
        self._crowd = 0
        """Proposals under way at the time of the last sending."""
        self._writing_since: float | None = None
        self._slow_write = 0.0, 0.0
        """When a write was last seen to stall, and for how long it had."""
        self._logged_stall: tuple[float | None, str] | None = None
        self._broken = asyncio.Event()
        self._failure: Exception | None = None

    # Life

    async def run(self, ready: asyncio.Event) -> None:
        """Load the log, then take part until cancelled. Sets `ready` once calls are welcome.

        Raises: the failure of this member (StorageCorrupt, an error of the disk or of the state machine).
        """
        try:
            self._start(await self._writer.run(self._load))
            ready.set()
            async with asyncio.TaskGroup() as tasks:
                tasks.create_task(self._transport.run(self.raft_id, self), name="raft/transport")
                tasks.create_task(self._tick_forever(), name="raft/ticks")
                tasks.create_task(self._work_forever(), name="raft/ready")
                tasks.create_task(self._reads.run(), name="raft/reads")
                tasks.create_task(self._wait_until_broken(), name="raft/broken")
        except BaseExceptionGroup as failures:
            raise failures.exceptions[0] from failures
        finally:
            self._running = False
            self._fail_proposals(everything=True)
            self._reads.fail(Unavailable("raft has stopped on this node"))
            self._set_leadership(
                LeadershipChange(term=self._core.term, leader_id=NOBODY, leader_addr="", is_leader=False)
            )
            try:
                await self._writer.clean_up(self._storage.close)
            finally:
                self._writer.close()

    def _load(self) -> Stored:
        owner = self._storage.raft_id()
        if owner is None:
            first = first_member(self.raft_id, self._found_at) if self._found_at else Stored()
            self._storage.create(self.raft_id, first)
        elif owner != self.raft_id:
            raise Conflict(f"the raft log on disk belongs to member {owner:x}, not to {self.raft_id:x}")
        return self._storage.load()

    def _start(self, stored: Stored) -> None:
        if stored.snapshot.index:
            self._machine.restore(stored.snapshot.index, stored.snapshot.data)
        self._applied = stored.snapshot.index
        self._core = Raft(raft_id=self.raft_id, limits=self._config.limits, rng=self._rng, stored=stored)
        if self._found_at and set(self._core.membership.voters) == {self.raft_id}:
            self._core.tick()  # the only voter elects itself at its first tick, and `swarm init` waits for that
        self._running = True
        self._flush_core_output()

    async def _wait_until_broken(self) -> None:
        """Raise errors of callbacks in `run`."""
        await self._broken.wait()
        assert self._failure is not None
        raise self._failure

    @contextmanager
    def _stop_on_error(self) -> Iterator[None]:
        """Any error inside the core ends this member, whoever the caller is."""
        try:
            yield
        except ShoalError:
            raise  # a refusal, and the caller's to handle
        except Exception as error:
            self._failure = error
            self._broken.set()
            raise

    async def _tick_forever(self) -> None:
        loop = asyncio.get_running_loop()
        due = loop.time()
        while True:
            # A late loop skips ticks: its own delay is no silence of others.
            due = max(due + self._config.tick_s, loop.time())
            await asyncio.sleep(due - loop.time())
            if self._core.leading is not None:
                self._core.leading.note_skipped_ticks(int((loop.time() - due) / self._config.tick_s))
            self._core.tick()
            if stall_s := self.disk_stall_s():
                self._slow_write = loop.time(), stall_s
            self._maybe_yield_leadership()
            self._flush_core_output()
            if not self._core.needs_ticks():
                self._ticks_needed.clear()
                await self._ticks_needed.wait()
                due = loop.time()

    def _maybe_yield_leadership(self) -> None:
        """A leader with a hanging disk sends heartbeats but can't answer its callers: let another member lead. If
        all disks are slow, an election would only add to the wait."""
        if self._core.leading is None or not self.disk_stall_s():
            return
        outcome = "no other member has a faster disk"
        successor = self._core.faster_voter()
        if successor != NOBODY:
            self._core.transfer(successor)
            outcome = "handing leadership over"
        if self._logged_stall != (self._writing_since, outcome):
            self._logged_stall = self._writing_since, outcome
            log.warning("raft leader's disk hangs, %s", outcome)

    def disk_stall_s(self) -> float:
        """For how long a write of the log has been waiting for the disk; 0 below two election timeouts."""
        since = self._writing_since
        waited_s = 0.0 if since is None else asyncio.get_running_loop().time() - since
        return waited_s if waited_s >= self._config.limits.slow_disk_ticks * self._config.tick_s else 0.0

    def slow_write_s(self) -> float:
        """The wait of the present write, or else of the latest slow one within `SLOW_WRITE_MEMORY_S`. Otherwise 0."""
        ended, waited_s = self._slow_write
        is_recent = asyncio.get_running_loop().time() - ended < SLOW_WRITE_MEMORY_S
        return self.disk_stall_s() or (waited_s if is_recent else 0.0)

    def _flush_core_output(self) -> None:
        """After every input: send early messages, and wake the worker for the rest."""
        with self._stop_on_error():
            self._flush_output()

    def _flush_output(self) -> None:
        self._transport.send(self._core.take_early(gather=self._gathering))
        history = self._core.log.history
        memberships = history.at(self._core.log.commit), history.latest
        if memberships != self._memberships:
            self._memberships = memberships
            peers = memberships[0].all() | memberships[1].all()
            peers.pop(self.raft_id, None)
            self._transport.set_peers(peers)
        if self._core.has_ready():
            self._wake.set()
        if not self._ticks_needed.is_set() and self._core.needs_ticks():
            self._ticks_needed.set()
        if self._core.removed:
            self._removed.set()
        if (self._core.term, self._core.leader) != (self._leadership.term, self._leadership.leader_id):
            self._note_leadership()  # not only after the next batch: the disk may hang

    async def _work_forever(self) -> None:
        while True:
            await self._wake.wait()
            self._wake.clear()
            while self._core.has_ready():
                await self._process_ready(self._core.ready())
                self._flush_core_output()
                await asyncio.sleep(0)

    async def _process_ready(self, ready: Ready) -> None:
        """A batch: persist, send, apply."""
        if ready.hard_state is not None:
            self._writing_since = asyncio.get_running_loop().time()
            await self._writer.run(self._save, ready)
        self._core.on_persisted(ready)
        self._transport.send(ready.messages)
        if ready.messages and ready.committed:
            await asyncio.sleep(0)  # the links send now: the leader need not wait for this member's application
        if ready.snapshot is not None:
            self._machine.restore(ready.snapshot.index, ready.snapshot.data)
            self._applied, self._applied_bytes = ready.snapshot.index, 0
        for entry in ready.committed:
            self._apply_entry(entry)
        for read in ready.reads:
            self._reads.on_answer(read)
        if ready.snapshot is not None or ready.committed:
            self._applied_changed.set()
            self._applied_changed = asyncio.Event()
        self._core.advance()
        self._note_leadership()
        if self._is_snapshot_due():
            await self._take_snapshot()

    def _is_snapshot_due(self) -> bool:
        last, config = self._core.log.snapshot, self._config
        if self._applied <= last.index:
            return False  # a leader's snapshot has arrived, and is not applied yet
        too_large = self._applied_bytes >= max(config.snapshot_bytes, len(last.data))
        return too_large or self._applied - last.index >= config.snapshot_interval

    def _save(self, ready: Ready) -> None:
        """In the writer's thread."""
        try:
            assert ready.hard_state is not None
            self._storage.save(ready.hard_state, ready.snapshot, ready.entries)
        finally:
            self._writing_since = None  # here: a late loop must not be taken for a hanging disk

    def _apply_entry(self, entry: Entry) -> None:
        assert entry.index == self._applied + 1, f"entry {entry.index} after {self._applied}"
        result = self._machine.apply(entry.index, entry.data) if entry.kind is EntryKind.DATA else None
        self._applied = entry.index
        self._applied_bytes += len(entry.data)
        proposal = self._proposals.pop(entry.index, None)
        if proposal is None:
            return
        if proposal.term == entry.term:
            self.metrics.commits.observe(asyncio.get_running_loop().time() - proposal.since)
        if proposal.waiter.done():
            return
        if proposal.term == entry.term:
            proposal.waiter.set_result(Applied(entry.index, result))
        else:
            fail(proposal.waiter, LeadershipLost())

    async def _take_snapshot(self) -> None:
        core, config = self._core, self._config
        keep = core.log.entries_within(
            self._applied, config.log_entries_for_slow_followers, config.bytes_for_slow_followers
        )
        self._applied_bytes = 0
        term = core.log.term_at(self._applied)
        assert term is not None
        # Before any wait: a leader's snapshot that arrives meanwhile moves the base beyond this one.
        base_index, base_term = core.log.base_for(self._applied, keep)
        with self.metrics.snapshots.measure():
            snapshot = Snapshot(
                index=self._applied,
                term=term,
                membership=core.log.history.at(self._applied),
                data=await self._writer.run(self._machine.snapshot),  # only this task applies, so nothing changes
            )
            kept = self._config.keep_old_snapshots
            await self._writer.run(self._storage.save_snapshot, snapshot, base_index, base_term, kept)
        core.compact(snapshot, keep)
        log.info("raft snapshot taken index=%d bytes=%d", snapshot.index, len(snapshot.data))

    # For the transport

    def receive(self, message: Message) -> None:
        with self._stop_on_error():
            self._core.step(message)
        if message.sender == self._leadership.leader_id or (self._other_leader or (NOBODY,))[0] == message.sender:
            self._other_leader = message.sender, asyncio.get_running_loop().time()
        if self._core.rolled_back:
            self._failure = LogRolledBack()
            self._broken.set()
        self._flush_core_output()

    def connection_lost(self, peer: int) -> None:
        self._core.connection_lost(peer)

    def on_unreachable(self, peer: int) -> None:
        self._core.report_unreachable(peer)

    def snapshot_done(self, peer: int, *, delivered: bool) -> None:
        self._core.report_snapshot(peer, delivered=delivered)
        self._flush_core_output()

    # Proposals

    async def propose(self, data: bytes) -> Applied:
        """Agree on `data` and apply it; only the leader can.

        Raises:
            NotLeader: nothing was done; the error has the leader's address.
            LeadershipLost: the entry may or may not be applied later.
            Unavailable: too many proposals are under way, or leadership is being handed over; nothing was done.
            InvalidArgument: too large.

        Cancellation: the entry may be applied all the same.
        """
        return await self.submit(data)[1]

    def submit(self, data: bytes) -> tuple[int, asyncio.Future[Applied]]:
        """As `propose`, but without waiting: returns the entry's index, and a future with its outcome.

        All entries before were applied or proposed here: a new leader takes no proposal until it has applied everything
        committed before its term.
        """
        self._must_run()
        leading = self._core.leading
        if leading is not None and self._applied < leading.start:
            raise NotLeader
        entry = self._core.propose(data)
        return entry.index, self._watch_commit(entry)

    def _watch_commit(self, entry: Entry) -> asyncio.Future[Applied]:
        loop = asyncio.get_running_loop()
        waiter: asyncio.Future[Applied] = loop.create_future()
        self._proposals[entry.index] = _Proposal(entry.term, waiter, loop.time())
        self.metrics.proposals += 1
        if not self._gathering:
            self._gathering = True
            others = max(len(self._proposals), self._crowd) - 1
            loop.call_later(min(GATHER_S * others, GATHER_MAX_S), self._send_gathered)
        return waiter

    def _send_gathered(self) -> None:
        self._gathering = False
        self._crowd = len(self._proposals)
        if self._running:
            self._flush_core_output()

    def _fail_proposals(self, *, everything: bool) -> None:
        """Leadership is gone: notify the proposers, except for those with a committed entry about to be applied."""
        core = self._core
        for index, (term, waiter, _) in list(self._proposals.items()):
            if everything or index > core.log.commit or core.log.term_at(index) != term:
                del self._proposals[index]
                fail(waiter, LeadershipLost())

    async def add_learner(self, raft_id: int, addr: str) -> None:
        """Let a new member follow the log without a vote. Leader only; raises as `propose`, and Conflict."""
        await self._change_membership(AddLearner(raft_id=raft_id, addr=addr))

    async def promote(self, raft_id: int) -> None:
        """Give a learner its vote, once it has caught up. Leader only.

        Raises as `propose`; NotFound; Unavailable if it does not catch up within `catch_up_timeout_s`.
        """
        loop = asyncio.get_running_loop()
        deadline = loop.time() + self._config.catch_up_timeout_s
        while True:
            try:
                return await self._change_membership(Promote(raft_id=raft_id))
            except NotLeader, LeadershipLost:
                raise
            except Unavailable:
                if loop.time() >= deadline:
                    raise
            await asyncio.sleep(self._config.tick_s)

    async def remove(self, raft_id: int) -> None:
        """Remove a member for good (a removed leader steps down). Raises as `propose`; NotFound; Conflict if the
        reachable rest would be no majority."""
        await self._change_membership(Remove(raft_id=raft_id))

    async def update_addr(self, raft_id: int, addr: str) -> None:
        """A member listens elsewhere now. Raises as `propose`, and NotFound."""
        await self._change_membership(UpdateAddr(raft_id=raft_id, addr=addr))

    async def _change_membership(self, change: Change) -> None:
        self._must_run()
        await self._watch_commit(self._core.propose_change(change))

    async def transfer_leadership(self, to: int | None = None) -> None:
        """Hand leadership to a voter (by default the furthest) and wait until this member no longer leads.

        Raises NotLeader, NotFound, Unavailable if the voter did not take over within an election timeout.
        """
        self._must_run()
        if to == self.raft_id:
            return
        self._core.transfer(to)
        self._flush_core_output()
        limit_s = (self._config.limits.election_tick + 1) * self._config.tick_s
        try:
            async with asyncio.timeout(limit_s):
                while self._core.leading is not None:
                    await self._leadership_changed.wait()
        except TimeoutError:
            raise Unavailable("the other manager did not take over leadership") from None

    # Reads

    async def read_barrier(self, timeout: float | None = 10.0) -> int:
        """Wait until local state holds everything acknowledged anywhere before this call.

        Returns an index reached by the local state. Works on every member.

        Raises Unavailable if no leader with a majority answers within `timeout` seconds.
        """
        self._must_run()
        try:
            async with asyncio.timeout(timeout):
                index = await self._reads.latest()
                while self._applied < index:
                    await self._applied_changed.wait()
        except TimeoutError:
            raise Unavailable("no leader responds: check that a majority of the managers is up") from None
        return index

    def needs_read_barrier(self) -> bool:
        """False for the only voter, once it has applied all that is committed: nobody else can know more."""
        core, leading = self._core, self._core.leading
        if not self._running or leading is None or core.membership.voters.keys() != {self.raft_id}:
            return True
        return self._applied < max(core.log.commit, leading.start)

    def _ask_read_point(self, context: int) -> None:
        self._core.read_index(context)
        self._flush_core_output()

    # State

    def configure(self, config: RaftConfig) -> None:
        """Use these settings from now on; running timers finish by the old settings. The tick's length can't be
        changed.

        Raises InvalidArgument for contradicting limits; nothing is changed then.
        """
        limits = config.limits.validate()
        self._config = msgspec.structs.replace(config, tick_s=self._config.tick_s)
        self._core.limits = limits

    def status(self) -> Status:
        """This member's present knowledge."""
        return status_of(self._core, self._applied, self._leadership.is_leader)

    def are_all_active(self) -> bool:
        """Whether the leader is known to hear every member. A leader of release 0.4.0 does not tell."""
        return self._core.are_all_active()

    async def wait_until_removed(self) -> None:
        """Returns once `Status.removed` is true."""
        await self._removed.wait()

    async def watch_leadership(self) -> AsyncIterator[LeadershipChange]:
        """The present leadership, then each change. A slow watcher sees the latest only, but never misses a term."""
        seen = None
        while True:
            if self._leadership == seen:
                await self._leadership_changed.wait()
                continue
            seen = self._leadership
            yield seen

    def _note_leadership(self) -> None:
        if self._core.leading is None and self._proposals:
            self._fail_proposals(everything=False)
        self._set_leadership(leadership_of(self._core, self._applied))

    def previous_leader(self) -> tuple[int, float] | None:
        """The id of the last other leader that this member has known, and the seconds since its last message."""
        if self._other_leader is None:
            return None
        return self._other_leader[0], asyncio.get_running_loop().time() - self._other_leader[1]

    def _set_leadership(self, now: LeadershipChange) -> None:
        if now == self._leadership:
            return
        if now.leader_id not in (NOBODY, self._last_leader):
            self.metrics.leaders += 1
            self._last_leader = now.leader_id
        self._leadership = now
        self._reads.on_leader_change()
        self._leadership_changed.set()
        self._leadership_changed = asyncio.Event()
        log.info("raft leadership term=%d leader=%x is_leader=%s", now.term, now.leader_id, now.is_leader)
        if self._on_leader_change is not None:
            self._on_leader_change(now)

    def _must_run(self) -> None:
        if not self._running:
            raise Unavailable("raft is not running on this node")
