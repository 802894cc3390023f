"""Drives a task: observe, decide (worker.exec.step), report or act, again.

The controller holds no state that must survive it: the task's last status is durable before any report, and the engine
knows the container's state. When the daemon stops, `run` is cancelled and the container runs on.
"""

import asyncio
import contextlib
import logging
from collections.abc import AsyncGenerator, Awaitable, Callable, Collection, Coroutine, Sequence
from pathlib import Path
from typing import Any, Protocol

from msgspec.structs import replace

from api.errors import Internal, ShoalError
from api.rules.specs import localrestarts
from api.rules.wording.logins import without_logins
from api.types.dataplane import OverlayChange
from api.types.lease import is_exclusive
from api.types.logs import LogPiece, LogsWanted
from api.types.objects import Task, TaskState, TaskStatus
from api.types.readiness import ClosedPort, Listener, PageRequest
from api.types.usage import CounterSample, NetworkUsage, ProxyUsage
from base import diskerrors
from base.clock import NS, Clock
from base.supervise import run_alongside
from worker.exec import listening, readiness
from worker.exec.barrier import StartBarrier
from worker.exec.dependencies import DependencyStore
from worker.exec.lease import Lease
from worker.exec.pagecomparison import PageComparison
from worker.exec.portcomparison import PortComparison
from worker.exec.responses import PageError
from worker.exec.step import (
    HEALTHY,
    UNHEALTHY,
    Action,
    Observation,
    Phase,
    failure_status,
    is_about_to_start,
    needs_data_changes,
    needs_listeners,
    needs_pages,
    needs_ports,
    next_step,
    shutdown_status,
    stop_grace_ns,
    watch_s,
)

log = logging.getLogger(__name__)

RETRY_S = 1.0
"""After the engine failed to show, stop or remove a container."""
FREEING_S = 15.0
"""Within this time, the engine removes the writable layer of an ended task from a full disk (`gc/pressure.py`)."""
OBSERVE_S = 60.0
"""A running container is observed again after this time, even if the engine has announced no change."""
SILENCE_S = 5.0
"""The node acts alone when no manager has acknowledged a status for this long. An election takes less."""
_INTERRUPTIBLE = frozenset({Action.PREPARE, Action.HOLD, Action.WAIT, Action.WATCH, Action.PAUSE})
"""A request to stop the task interrupts these actions; all others are quick or must be finished."""


class TaskEngine(Protocol):
    """The engine, as seen by tasks. Errors are `api.errors` kinds."""

    dependencies: DependencyStore

    async def apply_networks(self, change: OverlayChange) -> bool:
        """Carry out the managers' change of networks. Returns whether all of it is in force; the engine keeps
        trying."""
        ...

    def unreachable_nodes(self) -> list[str]:
        """See `NodeUsage.unreachable`."""

    def network_usage(self) -> NetworkUsage: ...

    async def set_node_addresses(self, addresses: Sequence[str]) -> None:
        """See `HeartbeatResponse.node_addresses`."""

    def http_proxy_usage(self) -> ProxyUsage | None:
        """None on a node that should run no HTTP proxy."""
        ...

    async def announce_departure(self) -> None:
        """Returns when outside load balancers have had time to stop sending requests to this node."""

    async def observe(self, task: Task) -> Observation:
        """The task's container, found by its label."""
        ...

    async def closed_port(self, container_id: str, ports: Sequence[int]) -> ClosedPort | None:
        """The first one that refuses a connection from the HTTP proxy's side."""
        ...

    async def request_status(self, address: str, request: PageRequest) -> int:
        """The status with which the task at this address of the ingress network responds to the HTTP proxy."""
        ...

    async def request_port(self, container_id: str, address: str, port: int, host: str) -> int:
        """The status of `/` at this port, for a request from the container. `host`: its header, if any."""
        ...

    async def tcp_listeners(self, container_id: str) -> list[Listener]:
        """The container's listening TCP sockets."""
        ...

    async def is_changing_data(self, task_id: str) -> bool:
        """As `worker.exec.datachanges`."""
        ...

    async def prepare(self, task: Task) -> None:
        """Pull a missing image, create the container. Cancellation: a pulled image may stay, half a container does
        not."""
        ...

    async def start(self, container_id: str) -> None: ...

    async def start_fenced(self, container_id: str, lease: Path) -> None:
        """As `start`; the container is stopped when the lease in this file ends."""
        ...

    async def wait_for_exit_or_health(self, container_id: str) -> None:
        """Until the container has ended or its health has changed; at once for a stopped container."""
        ...

    async def stop(self, container_id: str, grace_ns: int) -> None:
        """Returns after the container's end; an ended or missing container is no error."""
        ...

    async def remove(self, container_id: str) -> None:
        """With the anonymous volumes; a missing container is no error."""
        ...

    async def strays(self, known: Collection[str]) -> Sequence[str]:
        """The containers of all other tasks than `known`."""
        ...

    def counters(self, pid: int) -> CounterSample | None:
        """The counters of the container with this main process; None after its end. Blocks."""
        ...

    def logs(
        self, task_id: str, container_id: str, wanted: LogsWanted, over: asyncio.Event
    ) -> AsyncGenerator[LogPiece]:
        """As `worker.exec.logs.read`."""
        ...

    @property
    def reach(self) -> Callable[[str], Awaitable[tuple[asyncio.StreamReader, asyncio.StreamWriter]]]:
        """A connection to the API of this container alone."""
        ...


class Managers(Protocol):
    """The managers, as seen by a task whose container has ended."""

    def allow_restart(self, task: Task) -> bool:
        """Whether the node may restart the task's container while they do not respond."""
        ...

    def have_status(self, task_id: str) -> bool:
        """Whether they have stored the task's latest status."""
        ...

    async def wait_for_status(self, task_id: str, timeout_s: float) -> None:
        """Until `have_status`, or for this long."""
        ...


Report = Callable[[str, TaskStatus], Awaitable[None]]
"""Called with each new status; durable on return."""


class Controller:
    """A task on this node."""

    def __init__(
        self,
        task: Task,
        status: TaskStatus,
        engine: TaskEngine,
        report: Report,
        clock: Clock,
        barrier: StartBarrier,
        lease: Lease | None = None,
        managers: Managers | None = None,
    ) -> None:
        self._managers = managers
        self._has_seen_run = False
        """This daemon has seen the container run, so the host has not rebooted since."""
        self._is_recovering = False
        """The container was restarted in place, and has not passed a health check since."""
        self._lease = lease if is_exclusive(task.labels) else None
        self.task = task
        self.status = status
        self._engine = engine
        self._report = report
        self._clock = clock
        self._changed = asyncio.Event()
        self._ending = asyncio.Event()
        if task.desired_state > TaskState.RUNNING:
            self._ending.set()
        self._barrier = barrier
        self._space_deadline: float | None = None
        self._exited = False
        """The container is not running and will never start."""
        self.has_observed = False
        """The status has been compared with the container since the daemon's start."""
        self._pages: PageComparison | PortComparison | None = None
        barrier.track(task, status)

    def update(self, task: Task) -> None:
        """The desired state changed. A desired state never goes back, whatever order messages came in."""
        desired = max(task.desired_state, self.task.desired_state)
        if desired != self.task.desired_state:
            self._changed.set()
        if desired > TaskState.RUNNING:
            self._ending.set()
        self.task = replace(task, desired_state=desired)
        self._track_in_barrier(self.status)

    def retire(self) -> None:
        """The task has left this node: stop, remove, end."""
        self.update(replace(self.task, desired_state=TaskState.REMOVE))

    async def run(self) -> None:
        """Returns once the task's container is removed."""
        check = self.task.response_check
        if check is None or self.status.state >= TaskState.RUNNING or self._ending.is_set():
            await self._drive()
        elif check.pages:
            self._pages = PageComparison(check, self._engine.request_status)
            async with run_alongside(self._pages.ask_old_version()):
                await self._drive()
        else:
            self._pages = PortComparison(check, self._engine.request_port)
            await self._drive()

    async def _drive(self) -> None:
        while True:
            self._changed.clear()
            try:
                seen = await self._observe_container()
            except ShoalError as error:
                log.warning("container not observed task_id=%s error=%s", self.task.id, error)
                await self._pause()
                continue
            if is_about_to_start(self.task, self.status, seen):
                await self._barrier.resolve_links(self.task)
            if seen.phase is not Phase.RUNNING and (self._ending.is_set() or self.status.state.terminal):
                self._exited = True
                self._barrier.release(self.task)
            hold = self._barrier.why_blocked(self.task) if is_about_to_start(self.task, self.status, seen) else None
            next_ = next_step(self.task, self.status, seen, self._clock.now_ns(), hold.reason if hold else "")
            if next_.status is not None:
                if await self._keep_running_without_managers(next_.status, seen):
                    continue
                # The managers start a successor when they hear of the end, so an unhealthy exclusive task stops first.
                stops = self._lease is not None and next_.status.state.terminal and seen.phase is Phase.RUNNING
                if stops and await _run_catching_errors(self._perform_action(Action.STOP, seen)) is not None:
                    await self._pause()
                    continue
                await self._set_status(next_.status)
            elif next_.action is Action.DONE:
                return
            else:
                assert next_.action is not None
                self.has_observed = True
                await self._try_action(next_.action, seen)

    async def _observe_container(self) -> Observation:
        seen = await self._engine.observe(self.task)
        self._has_seen_run |= seen.phase is Phase.RUNNING
        self._is_recovering &= seen.health != HEALTHY
        if needs_ports(self.task, self.status, seen):
            results = [
                await self._engine.closed_port(seen.container_id, [port])
                for port in readiness.ports_to_check(self.task)
            ]
            seen = replace(seen, closed=tuple(closed for closed in results if closed is not None))
        if needs_listeners(self.task, self.status, seen):
            listeners = await self._engine.tcp_listeners(seen.container_id)
            open_ports = listening.list_open_ports(self.task, listeners)
            seen = replace(seen, listens=bool(listeners), open_ports=open_ports, listeners=tuple(listeners))
        if self._pages is not None and needs_pages(self.task, self.status, seen, self._clock.now_ns()):
            seen = replace(seen, page_error=await self._find_page_error(self._pages, seen))
        if needs_data_changes(self.task, self.status, seen, self._clock.now_ns()):
            seen = replace(seen, changes_data=await self._engine.is_changing_data(self.task.id))
        return seen

    async def _find_page_error(self, pages: PageComparison | PortComparison, seen: Observation) -> PageError | None:
        """A request to stop the task does not wait for a silent program."""
        if isinstance(pages, PortComparison):
            finding = pages.find_error(seen.container_id, seen.listeners)
        else:
            finding = pages.find_error([closed.port for closed in seen.closed])
        async with run_alongside(finding) as asking, run_alongside(self._ending.wait()) as ending:
            await asyncio.wait((asking, ending), return_when=asyncio.FIRST_COMPLETED)
            return asking.result() if asking.done() else None

    async def _keep_running_without_managers(self, ended: TaskStatus, seen: Observation) -> bool:
        """Returns False if `ended` is to be reported, as it always is while a manager responds."""
        managers, delay_ns = self._managers, self._find_restart_delay_ns(ended, seen)
        if managers is None or delay_ns is None or not managers.allow_restart(self.task):
            return False
        self.has_observed = False
        # A reported end cannot be taken back, and a session may have lost its quorum unnoticed. So the managers first
        # have to store a status that ends nothing.
        if managers.have_status(self.task.id):
            await self._set_status(replace(self.status, timestamp=ended.timestamp, pid=seen.pid))
        if await self._wait_for_managers(managers, SILENCE_S):
            return False
        if seen.phase is Phase.RUNNING:
            # A restart would interrupt a slow recovery again and again.
            if self._is_recovering or not await self._is_still_unhealthy():
                return True
            if await _run_catching_errors(self._perform_action(Action.STOP, seen)) is not None:
                return False
        wait_s = max(delay_ns / NS - SILENCE_S, 0)
        while not await self._wait_for_managers(managers, wait_s):
            if self._barrier.why_blocked(self.task) is None:
                # A heartbeat may have withdrawn the permission during the delay.
                return managers.allow_restart(self.task) and await self._restart_container(ended, seen)
            wait_s = RETRY_S
        return False

    async def _is_still_unhealthy(self) -> bool:
        try:
            return (await self._engine.observe(self.task)).health == UNHEALTHY
        except ShoalError:  # the next observation reports it
            return False

    def _find_restart_delay_ns(self, ended: TaskStatus, seen: Observation) -> int | None:
        """None unless a running task has ended by itself, and its restart policy wants it to run again."""
        if self.status.state is not TaskState.RUNNING or ended.state not in (TaskState.FAILED, TaskState.COMPLETE):
            return None
        # After a reboot another writer may have taken over, and so it may after an administrator's `docker stop`.
        if not self._has_seen_run or seen.was_stopped or seen.phase not in (Phase.RUNNING, Phase.EXITED):
            return None
        return localrestarts.find_delay_ns(self.task, ended)

    async def _wait_for_managers(self, managers: Managers, timeout_s: float) -> bool:
        """Returns whether they have responded, or told the task to stop."""
        await self._run_interruptibly(managers.wait_for_status(self.task.id, timeout_s), interruptible=True)
        return self._ending.is_set() or managers.have_status(self.task.id)

    async def _restart_container(self, ended: TaskStatus, seen: Observation) -> bool:
        """Returns whether it has started."""
        if (error := await _run_catching_errors(self._engine.start(seen.container_id))) is not None:
            log.warning("failed to restart a task without a manager task_id=%s error=%s", self.task.id, error)
            return False
        log.warning("restarted a task without a manager task_id=%s service=%s", self.task.id, self.task.service_name)
        self._is_recovering = True
        now = self._clock.now_ns()
        status = replace(self.status, timestamp=now, restarts=localrestarts.add_restart(ended, now))
        with contextlib.suppress(ShoalError):
            started = await self._engine.observe(self.task)
            status = replace(status, pid=started.pid, ports=list(started.ports))
        await self._set_status(status)
        return True

    def _track_in_barrier(self, status: TaskStatus) -> None:
        if not self._exited:
            self._barrier.track(self.task, status)

    async def _set_status(self, status: TaskStatus) -> None:
        log.log(
            logging.INFO if status.state in (TaskState.FAILED, TaskState.REJECTED) else logging.DEBUG,
            "task state task_id=%s service=%s from=%s to=%s desired=%s err=%s",
            self.task.id, self.task.service_name, self.status.state.label, status.state.label,
            self.task.desired_state.label, without_logins(status.err),
        )  # fmt: skip
        self._track_in_barrier(status)  # before any await: other controllers must see this decision
        await self._report(self.task.id, status)
        self.status = status

    async def _try_action(self, action: Action, seen: Observation) -> None:
        error = None
        # secrets and configs come from a manager, who may be away
        if action is Action.START and self.task.spec.container_spec.has_dependencies:
            error = await self._run_interruptibly(self._engine.dependencies.ready(self.task), interruptible=True)
            if self._ending.is_set():
                return
        if action is Action.START and self._lease is not None:
            await self._run_interruptibly(self._lease.wait(), interruptible=True)
            if self._ending.is_set():
                return
        if error is None:
            error = await self._run_interruptibly(
                self._perform_action(action, seen), interruptible=action in _INTERRUPTIBLE
            )
        if error is None or (action is Action.PREPARE and self._ending.is_set()):
            return
        if action is Action.START or (action is Action.PREPARE and not self._awaits_space(error)):
            await self._report_start_failure(action, error)
            return
        log.warning("action failed task_id=%s action=%s error=%s", self.task.id, action.value, error)
        if action is Action.REMOVE and not self.status.state.terminal:  # a client waits for this end
            await self._set_status(shutdown_status(self.status, seen, self._clock.now_ns()))
        await self._pause()

    def _awaits_space(self, error: ShoalError) -> bool:
        """A restart is how a user frees a disk that the service has filled, so that disk must not fail the restart.
        This task can arrive before the order to stop its predecessor does."""
        if not diskerrors.is_caused_by_full_disk(error):
            return False
        now = self._clock.monotonic()
        if self._space_deadline is None or self._barrier.has_stopping_task(self.task.service_id):
            self._space_deadline = now + FREEING_S
        return now < self._space_deadline

    async def _report_start_failure(self, action: Action, error: ShoalError) -> None:
        """The task failed with its preparation or start; the exit code is the engine's for such a failure."""
        text = error.message if action is Action.PREPARE else f"starting container failed: {error.message}"
        status = failure_status(self.status, text, self._clock.now_ns())
        if action is Action.START:
            with contextlib.suppress(ShoalError):
                seen = await self._engine.observe(self.task)
                status = replace(status, container_id=seen.container_id, exit_code=seen.exit_code)
        await self._set_status(status)

    async def _perform_action(self, action: Action, seen: Observation) -> None:
        match action:
            case Action.PREPARE:
                await self._engine.prepare(self.task)
            case Action.HOLD:
                await self._barrier.wait(self.task)
            case Action.START if self._lease is not None:
                await self._engine.start_fenced(seen.container_id, self._lease.file)
            case Action.START:
                await self._engine.start(seen.container_id)
            case Action.WAIT | Action.WATCH:
                pause_s = OBSERVE_S if action is Action.WAIT else watch_s(self.status, self._clock.now_ns())
                with contextlib.suppress(TimeoutError):
                    async with asyncio.timeout(min(pause_s, OBSERVE_S)):
                        await self._engine.wait_for_exit_or_health(seen.container_id)
            case Action.PAUSE:
                await asyncio.sleep(readiness.pause_s(self.status, self._clock.now_ns()))
            case Action.STOP:
                await self._engine.stop(seen.container_id, stop_grace_ns(self.task))
            case Action.REMOVE:
                await self._engine.remove(seen.container_id)
            case _:
                await self._changed.wait()

    async def _run_interruptibly(self, work: Coroutine[Any, Any, None], *, interruptible: bool) -> ShoalError | None:
        """Run `work`. A request to stop the task cancels interruptible work. Returns the error."""
        if not interruptible:
            return await _run_catching_errors(work)
        async with asyncio.TaskGroup() as group:
            ending = group.create_task(self._ending.wait())
            working = group.create_task(_run_catching_errors(work))
            await asyncio.wait((ending, working), return_when=asyncio.FIRST_COMPLETED)
            ending.cancel()
            working.cancel()
        return None if working.cancelled() else working.result()

    async def _pause(self) -> None:
        """A moment before the next try, shorter if the task changes."""
        try:
            async with asyncio.timeout(RETRY_S):
                await self._changed.wait()
        except TimeoutError:
            pass


async def _run_catching_errors(work: Awaitable[None]) -> ShoalError | None:
    try:
        await work
    except ShoalError as error:
        return error
    except Exception as error:
        if diskerrors.is_disk_failure(error):
            failure = Internal(diskerrors.describe(error))
            failure.__cause__ = error
            return failure
        log.exception("unexpected error in the engine")
        return Internal("internal error; see the node's log")
    return None
