"""Start, stop, restart, kill, pause, unpause, wait, rename: the verbs on one container, each under its lock."""

import asyncio
import logging
from collections.abc import Awaitable, Sequence

from api.errors import Conflict, InvalidArgument, NotFound, NotModified, ShoalError
from worker.engine.containers.config.links import rename_target
from worker.engine.containers.config.names import check_name
from worker.engine.containers.config.signals import SIGKILL, SIGTERM, parse_signal
from worker.engine.containers.deps import Deps
from worker.engine.containers.lifecycle.supervisor import Supervisor
from worker.engine.containers.model import ContainerRecord
from worker.engine.containers.states import WITH_PROCESS, Status, not_running_error
from worker.engine.containers.store import Container

log = logging.getLogger(__name__)

_KILLING = "cannot kill container: "

STOP_TIMEOUT_S = 10
STOP_WAIT_S_MIN = 0.05
"""Even a timeout of 0 gives a program this time to end on the stop signal, and so to keep the exit code."""
KILL_WAIT_S = 10.0
"""How long the kernel may take to end a killed process before we say so."""
GONE_KEPT = 1000
"""Number of removed containers whose exit codes are remembered."""


class Lifecycle:
    def __init__(self, deps: Deps, runs: Supervisor) -> None:
        self._deps = deps
        self._runs = runs
        self._gone: dict[str, int] = {}
        """Exit codes of containers removed by `--rm`, the latest ones."""

    async def start(self, ref: str, private_env: Sequence[str] = ()) -> None:
        """Raises NotModified if the container runs already, or waits for its restart. A failure is raised and kept in
        the container's state. `private_env`: variables of the main process, kept in no record."""
        container = self._deps.store.get(ref)
        container.private_env = private_env
        try:
            await self._start(container)
        finally:
            self._runs.over(container)

    async def _start(self, container: Container) -> None:
        async with container.lock:
            status = container.record.status
            if status is Status.PAUSED:
                raise Conflict("cannot start a paused container, try unpause instead")
            if status in (Status.RUNNING, Status.RESTARTING):
                raise NotModified(f"container {container.id} is already running")
            if status in (Status.REMOVING, Status.DEAD):
                raise Conflict("container is marked for removal and cannot be started")
            await self._start_afresh(container)

    async def _start_afresh(self, container: Container) -> None:
        """A start by a user clears the counts of earlier failures and restarts."""
        if container.record.failures or container.record.restart_count:
            await self._deps.store.save(container, failures=0, restart_count=0)
        await self._runs.start(container)

    async def stop(self, ref: str, timeout_s: int | None = None, signal: str = "") -> None:
        """Send the stop signal (or `signal`), then SIGKILL after `timeout_s`. None stands for the container's own
        timeout, or 10 seconds; a negative timeout means: no SIGKILL. Raises NotModified if the container does not
        run."""
        container = self._deps.store.get(ref)
        async with container.lock:
            if not container.live:
                raise NotModified(f"container {container.id} is already stopped")
            try:
                parse_signal(signal or SIGTERM)
            except InvalidArgument as error:
                raise InvalidArgument(
                    f"cannot stop container: {ref}: {error.message}", legacy_message=error.legacy_message
                ) from None
            await self._stop(container, timeout_s, signal)
        self._deps.events.publish("container", "stop", container.id, container.attributes())

    async def _stop(self, container: Container, timeout_s: int | None, signal: str) -> None:
        number = parse_signal(signal or container.record.config.stop_signal or SIGTERM)
        if container.record.status is Status.RESTARTING:
            await self._runs.call_off(container)
            return
        await self._mark_stopped(container)
        await self._signal_then_kill(
            container, number, _stop_timeout(container, STOP_TIMEOUT_S) if timeout_s is None else timeout_s
        )
        # The process may have ended just before the container was marked as stopped, and a restart may be planned.
        await self._runs.call_off(container)

    def was_stopped(self, ref: str) -> bool:
        """Whether a client has stopped or killed the container since its last start. Raises NotFound."""
        return self._deps.store.get(ref).record.manually_stopped

    async def _mark_stopped(self, container: Container) -> None:
        """Keep restart policies from starting the container again. Without a policy nobody reads the mark, and the end
        of the run takes it to the disk."""
        unread = container.record.host_config.restart_policy.name in ("", "no")
        await self._deps.store.change(container, lambda _: {"manually_stopped": True}, transient=unread)

    async def end_all(self, timeout_s: int) -> None:
        """The host goes down: end all running containers at once, each with its own stop signal. No user stopped them,
        so restart policies start them with the next daemon. `timeout_s`: for containers without a stop timeout."""
        self._runs.final = True
        async with asyncio.TaskGroup() as group:
            for container in self._deps.store.all():
                if container.record.status in WITH_PROCESS:
                    group.create_task(self._end_with_host(container, timeout_s), name=f"end {container.id[:12]}")

    async def _end_with_host(self, container: Container, timeout_s: int) -> None:
        try:
            async with container.lock:
                container.signals.clear()  # this end is not their effect
                await self._signal_then_kill(container, _stop_signal(container), _stop_timeout(container, timeout_s))
        except ShoalError as error:
            log.error("container does not end with the host container=%s error=%s", container.id[:12], error.message)

    async def _signal_then_kill(self, container: Container, number: int, wait_s: int) -> None:
        """A signal, then SIGKILL after a while; below 0: never."""
        await self._send_signal(container, number)
        if not await _wait_for_end(container, max(wait_s, STOP_WAIT_S_MIN) if wait_s >= 0 else None):
            await self._kill(container)

    async def _kill(self, container: Container) -> None:
        await self._send_signal(container, SIGKILL)
        if not await _wait_for_end(container, KILL_WAIT_S):
            raise Conflict(f"container {container.id} did not end {KILL_WAIT_S:.0f} s after SIGKILL")

    async def _send_signal(self, container: Container, number: int) -> None:
        """Send a signal. An ended process is no error. A paused process has to wake to receive the signal; signals that
        may be commands wait until the user wakes the process."""
        try:
            await self._deps.runtime.kill(container.id, number)
        except NotFound:
            return
        self._deps.events.publish("container", "kill", container.id, container.attributes(signal=str(number)))
        if container.record.status is not Status.PAUSED or not _may_end_with(container, number):
            return
        # Emitted before the process is resumed, so that its exit event comes later.
        if number != SIGKILL and await self._change_status_if(container, Status.PAUSED, Status.RUNNING):
            self._deps.events.publish("container", "unpause", container.id, container.attributes())
        await self._deps.runtime.resume(container.id)

    async def restart(self, ref: str, timeout_s: int | None = None, signal: str = "") -> None:
        """Stop the container if it runs, then start it."""
        container = self._deps.store.get(ref)
        async with container.lock:
            if container.record.status in (Status.REMOVING, Status.DEAD):
                raise Conflict("container is marked for removal and cannot be started")
            if container.live:
                try:
                    parse_signal(signal or SIGTERM)
                except InvalidArgument as error:
                    raise InvalidArgument(
                        f"Cannot restart container {ref}: {error.message}", legacy_message=error.legacy_message
                    ) from None
                await self._stop(container, timeout_s, signal)
                self._deps.events.publish("container", "stop", container.id, container.attributes())
            try:
                await self._start_afresh(container)
            except ShoalError as error:
                where = f"Cannot restart container {ref}: "
                raise error.reword(
                    where + error.message, legacy_message=error.legacy_message and where + error.legacy_message
                ) from error
        self._deps.events.publish("container", "restart", container.id, container.attributes())

    async def kill(self, ref: str, signal: str = "") -> None:
        """Send a signal. SIGKILL (the default) also waits for the end. Raises Conflict if the container does not
        run."""
        try:
            number = parse_signal(signal or SIGKILL)
        except InvalidArgument as error:
            if not signal.isdecimal() or not signal.strip("0"):
                raise InvalidArgument(
                    f"{_KILLING}{ref}: {error.message}", legacy_message=error.legacy_message
                ) from None
            unsupported = f"linux daemon does not support signal {signal}"
            raise _kill_error(ref, InvalidArgument(f"the {unsupported}", legacy_message=f"The {unsupported}")) from None
        try:
            container = self._deps.store.get(ref)
        except NotFound as error:
            raise _kill_error(ref, error) from None
        async with container.lock:
            is_stop = number in (SIGKILL, _stop_signal(container))
            if container.record.status is Status.RESTARTING:
                if is_stop:  # another signal has no process to act on
                    await self._runs.call_off(container)
                return
            if not container.running:
                raise _kill_error(ref, not_running_error(container.id))
            if is_stop:
                await self._mark_stopped(container)
            elif _may_end_with(container, number):
                # It may be a command, so only the end of the run can tell whether the user has stopped the container.
                container.signals[number] = self._deps.clock.now_ns()
            if number == SIGKILL:
                await self._kill(container)
                await self._runs.call_off(container)
            else:
                await self._send_signal(container, number)

    async def pause(self, ref: str) -> None:
        container = self._deps.store.get(ref)
        async with container.lock:
            if container.record.status is Status.PAUSED:
                raise Conflict(f"Container {container.id} is already paused")
            if container.record.status is not Status.RUNNING:
                raise not_running_error(container.id)
            await self._deps.runtime.pause(container.id)
            if not await self._change_status_if(container, Status.RUNNING, Status.PAUSED):
                raise not_running_error(container.id)
        self._deps.events.publish("container", "pause", container.id, container.attributes())

    async def unpause(self, ref: str) -> None:
        container = self._deps.store.get(ref)
        async with container.lock:
            if container.record.status is not Status.PAUSED:
                raise Conflict(f"Container {container.id} is not paused")
            await self._deps.runtime.resume(container.id)
            # the process may end at the moment of its wake-up
            await self._change_status_if(container, Status.PAUSED, Status.RUNNING)
        self._deps.events.publish("container", "unpause", container.id, container.attributes())

    async def _change_status_if(self, container: Container, before: Status, after: Status) -> bool:
        """False if the run has ended meanwhile."""
        return await self._deps.store.change(
            container, lambda record: {"status": after} if record.status is before else None
        )

    async def wait(self, ref: str) -> int:
        """The exit code of the next run to end, also if a restart follows; at once if the container does not run."""
        return await self.register_waiter(ref, "not-running")

    def register_waiter(self, ref: str, condition: str) -> Awaitable[int]:
        """Registers at once, and answers with the exit code.

        Args:
            condition: `not-running` as `wait`; `next-exit` the end of a run, also of a future run; `removed` the
                removal of the container.
        """
        container = self._deps.store.find(ref)
        if container is None and ref in self._gone:
            return _return_at_once(self._gone[ref])
        container = self._deps.store.get(ref)
        if condition == "removed":
            return container.removal()
        ending = container.live or not container.settled.is_set()
        if condition == "next-exit" or (ending and container.outcome is not None):
            return asyncio.shield(container.next_exit())
        return _return_at_once(container.record.exit_code)

    def keep_exit_code(self, container: Container) -> None:
        """Keep the exit code of a container with `--rm`. SDKs start a container and wait in a second request: by then
        the container may be gone."""
        self._gone[container.id] = container.record.exit_code
        if len(self._gone) > GONE_KEPT:
            del self._gone[next(iter(self._gone))]

    async def rename(self, ref: str, name: str) -> None:
        """Raises Conflict if the name is taken, also by the container itself."""
        if not name:
            raise InvalidArgument("Neither old nor new names may be empty")
        container = self._deps.store.get(ref)
        async with container.lock:
            old = container.record.name
            if name.removeprefix("/") == old:
                raise Conflict("Renaming a container with the same name as its current name")
            try:
                with self._deps.store.reserve(check_name(f"/{name.removeprefix('/')}"), container.id) as checked:
                    await self._deps.store.save(container, name=checked)
            except (Conflict, InvalidArgument) as error:
                raise error.reword(f"Error when allocating new name: {error.message}") from None
            await self._deps.networks.rename(container.id, checked)
            for other in self._deps.store.all():
                await self._deps.store.change(other, lambda record: _changes_for_renamed_link(record, old, checked))
        self._deps.events.publish("container", "rename", container.id, container.attributes(oldName=f"/{old}"))

    async def resize(self, ref: str, height: int, width: int) -> None:
        """Height and width in characters. Raises Conflict if the container does not run."""
        container = self._deps.store.get(ref)
        if container.process is None or not container.running:
            raise not_running_error(container.id)
        await container.process.resize(height, width)
        sizes = {"height": str(height), "width": str(width)}
        self._deps.events.publish("container", "resize", container.id, container.attributes(**sizes))


def _kill_error(ref: str, error: ShoalError) -> ShoalError:
    """The error, with the words for the failed kill before it."""
    legacy_message = f"Cannot kill container: {ref}: {error.legacy_message or error.message}"
    return error.reword(f"{_KILLING}{ref}: {error.message}", legacy_message=legacy_message)


async def _return_at_once(code: int) -> int:
    return code


def _stop_signal(container: Container) -> int:
    return parse_signal(container.record.config.stop_signal or SIGTERM)


def _may_end_with(container: Container, number: int) -> bool:
    """Whether this signal can be meant to end the container. For a container with a stop signal of its own, all others
    are commands."""
    own = container.record.config.stop_signal
    return not own or number in (SIGKILL, parse_signal(own))


def _stop_timeout(container: Container, otherwise: int) -> int:
    own = container.record.config.stop_timeout
    return own if isinstance(own, int) else otherwise


def _changes_for_renamed_link(record: ContainerRecord, old: str, new: str) -> dict[str, object] | None:
    host = rename_target(record.host_config, old, new)
    return {"host_config": host} if host is not None else None


async def _wait_for_end(container: Container, within_s: float | None) -> bool:
    """Wait for the end of the present run, and until its ports and mounts are free again."""
    try:
        async with asyncio.timeout(within_s):
            await container.run_ended.wait()
    except TimeoutError:
        if container.running:
            return False
    await container.settled.wait()
    return True
