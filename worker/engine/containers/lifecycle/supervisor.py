"""Supervises each run of a container. Each run is started and watched. Its end is written down, published and cleaned
up, and the restart policy may start the next run.

The end of a run takes no lock of the container: the holder of the lock (stop, kill) waits for this end.
"""

import asyncio
import logging
from collections import deque
from collections.abc import Awaitable, Callable
from functools import partial
from typing import Any, Final, NamedTuple

from msgspec.structs import replace

from api.errors import ShoalError
from api.types.victims import HOST_OUT_OF_MEMORY
from base.clock import NS
from base.supervise import OnFailure, cancel_and_wait
from worker.engine.containers.deps import Deps
from worker.engine.containers.lifecycle.execs import Execs
from worker.engine.containers.lifecycle.restarts import RestartDecision, decide_after_exit, is_ended_by
from worker.engine.containers.lifecycle.start import Starter
from worker.engine.containers.model import ContainerRecord
from worker.engine.containers.rootfs.rootfs import Rootfs
from worker.engine.containers.states import Status
from worker.engine.containers.store import Container
from worker.engine.interfaces import Exit, OomKill, Process

log = logging.getLogger(__name__)

HOST_KILLS_MAX: Final = 100


class HostKill(NamedTuple):
    """The kernel has killed a process of a container, because the host was out of memory."""

    at: float
    """On the monotonic clock."""
    record: ContainerRecord
    peak_bytes: int


class Supervisor:
    """All runs of this engine."""

    def __init__(
        self, deps: Deps, rootfs: Rootfs, starter: Starter, execs: Execs, began: Callable[[Container], None]
    ) -> None:
        """`began` hears of every watched run."""
        self._deps = deps
        self._rootfs = rootfs
        self._starter = starter
        self._execs = execs
        self._began = began
        self.over: Callable[[Container], None] = lambda _container: None
        """Hears of every ended container, after the cleaning up. Set by the engine."""
        self.host_kills: deque[HostKill] = deque(maxlen=HOST_KILLS_MAX)
        self.final = False
        """The host goes down: the next daemon carries out all restarts."""

    async def start(self, container: Container) -> None:
        """Begin a run. The caller holds the container's lock. Raises as `Starter.start`."""
        self.watch(container, await self._starter.start(container))

    def watch(self, container: Container, process: Process) -> None:
        """Wait for the end of `process` in the background."""
        self._began(container)
        self._deps.owner.supervise(
            partial(self._watch_for_exit, container, process),
            name=f"watch {container.id[:12]}",
            on_failure=OnFailure.RESTART,
        )

    async def _watch_for_exit(self, container: Container, process: Process) -> None:
        killed_by_host = False
        while (kill := await process.next_oom()) is not None:
            killed_by_host = kill.by_host
            await self._oom_killed(container, process, kill)
        ended = await process.wait()
        if killed_by_host and ended.code and not ended.error:
            ended = replace(ended, error=HOST_OUT_OF_MEMORY)
        if container.process is process:
            await self.handle_exit(container, ended)

    async def _oom_killed(self, container: Container, process: Process, kill: OomKill) -> None:
        """The kernel killed a process, and the container may still run."""
        if container.process is process:
            if kill.by_host:
                self.host_kills.append(HostKill(self._deps.clock.monotonic(), container.record, kill.peak_bytes))
            if not container.record.oom_killed:
                await _try_step("record OOM kill", self._deps.store.save(container, oom_killed=True))
            self._deps.events.publish("container", "oom", container.id, container.attributes())

    async def handle_exit(self, container: Container, ended: Exit) -> None:
        """Carry out all consequences of the end of a run."""
        deps = self._deps
        again: RestartDecision | None = None
        oom_reported = container.record.oom_killed
        is_stopped = _is_ended_by_client(container, ended)

        def exit_fields(record: ContainerRecord) -> dict[str, Any]:
            nonlocal again
            if is_stopped:
                record = replace(record, manually_stopped=True)
            again = _decide_restart(record, ended.code, ended.at_ns - record.started_ns, record.failures)
            return {
                "status": Status.RESTARTING if again else Status.EXITED,
                "manually_stopped": record.manually_stopped,
                "pid": 0,
                "exit_code": ended.code,
                "oom_killed": ended.oom,
                "error": ended.error,
                "finished_ns": ended.at_ns,
                # Kept when the policy gives up: a start of the daemon does not try again.
                "failures": again.failures if again else record.failures,
            }

        container.settled.clear()
        try:
            removed_next = container.going or container.record.host_config.auto_remove
            await deps.store.change(container, exit_fields, transient=removed_next)
            container.process = None
            if ended.oom and not oom_reported:
                deps.events.publish("container", "oom", container.id, container.attributes())
            container.run_ended.set()
            await self.release_run_resources(container)
            # Emitted last: whoever receives the event finds ports, networks and volumes free.
            seconds = max(0, ended.at_ns - container.record.started_ns) // NS
            attributes = container.attributes(exitCode=str(ended.code), execDuration=str(seconds))
            deps.events.publish("container", "die", container.id, attributes)
            container.finish(again=again is not None)
        finally:
            container.settled.set()
        if again:
            if not self.final:
                self.restart_later(container, again.delay_s)
        else:
            self.over(container)

    async def release_run_resources(self, container: Container) -> None:
        """Free the resources of a run. A failing step does not keep the other steps from being taken."""
        deps = self._deps
        async with asyncio.TaskGroup() as both:  # the process is dead, and neither needs the other
            both.create_task(_try_step("delete", deps.runtime.delete(container.id)))
            both.create_task(_try_step("detach network", deps.networks.detach(container.id)))
        for mount in container.record.mounts:
            if mount.type == "volume":
                await _try_step("unmount volume", deps.volumes.unmount(mount.name, container.id))
        await _try_step("unmount root", self._rootfs.unmount(container.id))
        await _try_step("forget execs", self._execs.forget_unstarted(container))

    def restart_later(self, container: Container, delay_s: float) -> None:
        """Start the container again after a while. `call_off` cancels this."""
        container.restart_task = self._deps.owner.supervise(
            partial(self._restart_after_delay, container, delay_s),
            name=f"restart {container.id[:12]}",
            on_failure=OnFailure.RESTART,
        )

    async def _restart_after_delay(self, container: Container, delay_s: float) -> None:
        await asyncio.sleep(delay_s)
        async with container.lock:
            container.restart_task = None
            if self.final or container.record.status is not Status.RESTARTING:
                return
            failures = container.record.failures
            await self._deps.store.save(container, restart_count=container.record.restart_count + 1)
            try:
                await self.start(container)
            except ShoalError as error:
                log.warning("restart failed container=%s error=%s", container.id[:12], error.message)
                await self._handle_failed_start(container, failures)

    async def _handle_failed_start(self, container: Container, failures: int) -> None:
        """A failed start counts as a run with an immediate end."""
        again = _decide_restart(container.record, container.record.exit_code, 0, failures)
        await self._deps.store.save(
            container,
            status=Status.RESTARTING if again else Status.EXITED,
            finished_ns=self._deps.clock.now_ns(),
            failures=again.failures if again else failures,
        )
        if again:
            self.restart_later(container, again.delay_s)
        else:
            container.finish()

    async def call_off(self, container: Container) -> None:
        """No restart any more: the container is exited. The caller holds the lock."""
        task, container.restart_task = container.restart_task, None
        if task is not None:
            await cancel_and_wait(task)
        if container.record.status is Status.RESTARTING:
            await self._deps.store.save(container, status=Status.EXITED, manually_stopped=True, failures=0)
            container.finish()


def _is_ended_by_client(container: Container, ended: Exit) -> bool:
    timeout_s = container.record.config.stop_timeout or 0
    return any(
        is_ended_by(number, after_ns=ended.at_ns - sent_ns, exit_code=ended.code, stop_timeout_s=timeout_s)
        for number, sent_ns in container.signals.items()
    )


def _decide_restart(record: ContainerRecord, exit_code: int, ran_ns: int, failures: int) -> RestartDecision | None:
    """The restart policy's response to the end of a run."""
    return decide_after_exit(
        record.host_config.restart_policy,
        exit_code=exit_code,
        ran_ns=ran_ns,
        failures=failures,
        manually_stopped=record.manually_stopped,
    )


async def _try_step(what: str, work: Awaitable[None]) -> None:
    try:
        await work
    except (ShoalError, OSError) as error:
        log.error("cleaning up after a run: step failed step=%s error=%s", what, error)
