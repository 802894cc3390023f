"""A session with a dispatcher. The session begins with the stream that names it, and any failing part ends the whole
session.

During a session, heartbeats keep it alive, assignments come in gap-free, statuses go out. `run` never just returns: its
exception is the reason of the session's end.
"""

import asyncio
import logging
import random
from collections.abc import Awaitable, Callable, Sequence
from contextlib import aclosing, closing, suppress

import grpc

from api.errors import Internal, ShoalError, Unavailable
from api.rpc.client import Exchange, call, call_stream
from api.rpc.errors import NoResponse
from api.rpc.methods import Method
from api.rpc.swarm_methods import (
    DISPATCHER_ASSIGNMENTS,
    DISPATCHER_HEARTBEAT,
    DISPATCHER_SESSION,
    DISPATCHER_UPDATE_STATUS,
)
from api.types.dispatch import (
    AssignmentsMessage,
    AssignmentsRequest,
    HeartbeatRequest,
    SessionMessage,
    SessionRequest,
    TaskStatusUpdate,
    UpdateTaskStatusRequest,
)
from api.types.objects import NodeDescription
from api.types.usage import NodeUsage
from base.clock import NS, Clock
from worker.agent.assignments import check_sequence, combine_messages, join_parts
from worker.agent.clockskew import ClockSeen, compare_clocks
from worker.agent.limits import (
    ASSIGNMENTS_WAITING_MAX,
    CALL_S,
    COMPARE_S,
    HEARTBEAT_EARLY,
    HEARTBEAT_MIN_S,
    HEARTBEAT_S,
    SESSION_START_S,
)
from worker.agent.logs import LogPublisher
from worker.agent.tasks import TaskManager
from worker.agent.taskstats import TaskStats
from worker.exec import lease

log = logging.getLogger(__name__)

Heard = Callable[[SessionMessage], Awaitable[None]]


class Session:
    """Made for a single try; `session_id` is set after the dispatcher's response."""

    def __init__(
        self,
        channel: grpc.aio.Channel,
        tasks: TaskManager,
        heard: Heard,
        rng: random.Random,
        clock: Clock,
        usage: Callable[[], NodeUsage | None],
    ) -> None:
        """
        Args:
            heard: gets every message of the session stream (managers, role, root); may raise to end the session.
            usage: the host's present use, shown by the managers.
        """
        self._channel = channel
        self._tasks = tasks
        self._heard = heard
        self._rng = rng
        self._clock = clock
        self._usage = usage
        self._task_usage = TaskStats(tasks.counters, clock)
        self._measured: frozenset[str] = frozenset()
        """Services whose tasks' use the managers want to know."""
        self.clock: ClockSeen | None = None
        """How ours stands to the manager's."""
        self._logs = LogPublisher(channel, tasks)
        self._started = asyncio.Event()
        self._period_s = HEARTBEAT_S
        self._received: asyncio.Queue[AssignmentsMessage] = asyncio.Queue(ASSIGNMENTS_WAITING_MAX)
        self._applied_index = 0
        self._assigned = False
        """Whether this session has told the tasks what to do. Before that, a lease could revive a replaced task."""
        self._acknowledge = asyncio.Event()
        """A heartbeat is due at once."""
        self._compared_at = clock.monotonic()
        self._disputed: set[str] = set()
        self.session_id = ""
        self.away_s = 0
        """See `HeartbeatRequest.away_s`."""
        self.is_restarting = False
        self._announced = asyncio.Event()

    async def announce_stop(self, away_s: int, *, is_restarting: bool) -> None:
        """Returns when the leader has recorded it, which may be never."""
        self.away_s, self.is_restarting = away_s, is_restarting
        self._acknowledge.set()
        await self._announced.wait()

    async def run(self, description: NodeDescription, previous: str) -> None:
        """Raises the ShoalError behind the session's end."""
        try:
            async with asyncio.TaskGroup() as group:
                group.create_task(self._listen(SessionRequest(description=description, session_id=previous)))
                async with asyncio.timeout(SESSION_START_S):
                    await self._started.wait()
                group.create_task(self._send_heartbeats())
                group.create_task(self._receive())
                group.create_task(self._apply_waiting_messages())
                group.create_task(self._report_statuses())
        except ExceptionGroup as group_of:
            raise _choose_error(group_of) from group_of
        finally:
            await self._logs.close()

    async def ask[Req, Resp](self, method: Method[Req, Resp], request: Req) -> Resp:
        """A call to the manager of this session."""
        return await call(self._channel, method, request, timeout=CALL_S)

    async def _listen(self, request: SessionRequest) -> None:
        async with aclosing(call_stream(self._channel, DISPATCHER_SESSION, request)) as messages:
            async for message in messages:
                await self._heard(message)
                self.session_id = message.session_id
                if message.heartbeat_period_ns:
                    self._set_period(message.heartbeat_period_ns)
                self._logs.apply_orders(message.session_id, message.logs)
                self._started.set()
        raise Unavailable("the dispatcher ended the session")

    async def _send_heartbeats(self) -> None:
        with closing(Exchange(self._channel, DISPATCHER_HEARTBEAT)) as heartbeats:
            while True:
                self._acknowledge.clear()
                usages = (
                    await self._task_usage.measure_usage(self._tasks.pids(self._measured)) if self._measured else {}
                )
                sent_ns, sent_s = self._clock.now_ns(), lease.now_s()
                request = HeartbeatRequest(
                    session_id=self.session_id,
                    applied_index=self._applied_index,
                    now_ns=sent_ns,
                    use=self._usage(),
                    tasks=usages,
                    lease=self._assigned and self._tasks.needs_lease(),
                    compare=self._assigned and self._clock.monotonic() - self._compared_at >= COMPARE_S,
                    away_s=self.away_s,
                    is_restarting=self.is_restarting,
                    has_unreported_ends=self._tasks.has_unreported_ends(),
                )
                response = await heartbeats.call(request, timeout=CALL_S)
                if request.away_s:
                    self._announced.set()
                if response.running is not None:
                    self._check_leader_task_view(response.running)
                self.clock = compare_clocks(sent_ns, self._clock.now_ns(), response.now_ns)
                self._set_period(response.period_ns)
                if response.lease and self._tasks.lease is not None:
                    self._tasks.lease.renew(sent_s, response.period_ns / NS)
                self._measured = frozenset(response.measure)
                await self._tasks.local_restarts.update(response.restarts_except)
                if response.node_addresses is not None:
                    await self._tasks.set_node_addresses(response.node_addresses)
                with suppress(TimeoutError):
                    async with asyncio.timeout(self._period_s * (1 - HEARTBEAT_EARLY * self._rng.random())):
                        await self._acknowledge.wait()

    def _check_leader_task_view(self, running: Sequence[str]) -> None:
        """Raises Internal if the leader is wrong about a task twice in a row, which no message in transit explains.
        The complete assignment of the next session corrects both sides."""
        before, self._disputed = self._disputed, self._tasks.find_disputed(running)
        self._compared_at = self._clock.monotonic()
        if lasting := sorted(before & self._disputed):
            log.warning("the leader and this node disagree about running tasks task_ids=%s", ",".join(lasting))
            raise Internal("task states differ from the leader's")

    async def _receive(self) -> None:
        request = AssignmentsRequest(session_id=self.session_id)
        expected: int | None = None
        before: list[AssignmentsMessage] = []
        async with aclosing(call_stream(self._channel, DISPATCHER_ASSIGNMENTS, request)) as messages:
            async for part in messages:
                if part.more:
                    before.append(part)
                    continue
                message, before = join_parts([*before, part]), []
                check_sequence(message, expected)
                expected = message.sequence + 1
                await self._received.put(message)
        raise Unavailable("the dispatcher ended the assignments")

    async def _apply_waiting_messages(self) -> None:
        """Apply all waiting messages together, so that an overloaded node does not fall further and further behind."""
        while True:
            waiting = [await self._received.get()]
            waiting += [self._received.get_nowait() for _ in range(self._received.qsize())]
            for message in combine_messages(waiting):
                await self._apply_assignment(message)

    async def _apply_assignment(self, message: AssignmentsMessage) -> None:
        in_force = await self._tasks.assign(message)
        self._assigned, held = True, self._tasks.lease is None or self._tasks.lease.held
        if (message.complete or not held) and self._tasks.needs_lease():
            self._acknowledge.set()
        if not in_force:
            return  # not acknowledged: a later message, or the engine's own check, sets the networks right
        self._applied_index = max(self._applied_index, message.index)
        if message.complete or message.update_services or message.remove_services:
            self._acknowledge.set()  # requests to stop tasks wait for this acknowledgement

    async def _report_statuses(self) -> None:
        with closing(Exchange(self._channel, DISPATCHER_UPDATE_STATUS)) as reports:

            async def send(updates: list[TaskStatusUpdate]) -> None:
                await reports.call(UpdateTaskStatusRequest(session_id=self.session_id, updates=updates), timeout=CALL_S)

            await self._tasks.reporter.run(send)

    def _set_period(self, period_ns: int) -> None:
        self._period_s = max(HEARTBEAT_MIN_S, period_ns / NS)


def _choose_error(failed: ExceptionGroup[Exception]) -> ShoalError:
    """The error for several failed parts: the first named error, or an internal failure."""
    leaves: list[Exception] = []
    groups: list[ExceptionGroup[Exception]] = [failed]
    while groups:
        for error in groups.pop().exceptions:
            if isinstance(error, ExceptionGroup):
                groups.append(error)
            else:
                leaves.append(error)
    for error in leaves:
        if isinstance(error, ShoalError):
            return error
    if isinstance(leaves[0], TimeoutError):
        return NoResponse("the dispatcher did not respond in time")
    # A message of another shape, or a full disk: the session ends, the node goes on and tries again.
    log.error("session failed unexpectedly", exc_info=leaves[0])
    return Internal(f"the session failed: {leaves[0]}")
