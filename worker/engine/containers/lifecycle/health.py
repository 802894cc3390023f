"""Health checks: a command runs in the container again and again, and its exit codes determine the container's health
(v1.24 Healthcheck).

The judgement is pure. The loop belongs to a single run of the container and ends with the run. A starting task
is also checked between the regular checks (`earlychecks`).
"""

import asyncio
import contextlib
import logging
import re
import signal
from collections import deque
from collections.abc import Sequence
from functools import partial
from pathlib import Path

import msgspec

from api.errors import ShoalError
from api.types.container import HealthConfig
from base.clock import NS
from base.histogram import DurationHistogram
from base.supervise import OnFailure
from worker.engine.containers.deps import Deps
from worker.engine.containers.lifecycle import earlychecks
from worker.engine.containers.lifecycle.execs import Execs
from worker.engine.containers.states import Status
from worker.engine.containers.store import Container
from worker.engine.reserve import usage
from worker.engine.runtime.cgroups import find_groups

log = logging.getLogger(__name__)

STARTING, HEALTHY, UNHEALTHY = "starting", "healthy", "unhealthy"
INTERVAL_NS = 30 * NS
TIMEOUT_NS = 30 * NS
START_INTERVAL_NS = 5 * NS
RETRIES = 3
PROBES_KEPT = 5
OUTPUT_BYTES_MAX = 4096
HUNG_EXIT_CODE = -1
KILLED_EXIT_CODE = 128 + signal.SIGKILL
_TIMED_OUT = "Health check exceeded timeout"
_SHORTAGE = re.compile(
    "resource temporarily unavailable|cannot allocate memory|too many open files|no space left on device", re.IGNORECASE
)
_END_HEARD_S = 2.0
_EXITING = 0x4
"""The kernel's flag (`PF_EXITING`) of a process that is being taken down."""


class Probe(msgspec.Struct, frozen=True):
    """A finished check."""

    start_ns: int
    end_ns: int
    exit_code: int
    output: str


class Watch(msgspec.Struct):
    """The health of a run."""

    status: str = STARTING
    regular_status: str = STARTING
    """By the regular checks alone. An early pass does not end the start period, which the program may still need."""
    last_took_ns: int = 0
    """The duration of the last check, early or regular."""
    early_ns: int = 0
    """How long before the next regular check an early one has passed."""
    streak: int = 0
    """Failures in a row."""
    log: deque[Probe] = msgspec.field(default_factory=lambda: deque(maxlen=PROBES_KEPT))
    changed: asyncio.Event = msgspec.field(default_factory=asyncio.Event)
    """Set and replaced when the status changes."""


def command_of(config: HealthConfig | None, shell: Sequence[str] | None = None) -> list[str] | None:
    """The command to run, None without a check."""
    test = (config.test if config else None) or []
    if len(test) < 2 or test[0] not in ("CMD", "CMD-SHELL"):  # dockerd takes other words, and checks nothing
        return None
    return [*(shell or ("/bin/sh", "-c")), " ".join(test[1:])] if test[0] == "CMD-SHELL" else test[1:]


def judge(status: str, streak: int, *, passed: bool, starting: bool, retries: int) -> tuple[str, int]:
    """(status, streak) after a check. Failures within the start period do not count."""
    if passed:
        return HEALTHY, 0
    if starting and status == STARTING:
        return status, 0
    streak += 1
    return (UNHEALTHY if streak >= retries else status), streak


def is_start_failure(code: int, output: str) -> bool:
    """Whether the engine's own error names a shortage. What a check prints is the user's text, and does not count."""
    return code == HUNG_EXIT_CODE and not output.startswith(_TIMED_OUT) and bool(_SHORTAGE.search(output))


def pause_ns(config: HealthConfig, status: str, age_ns: int) -> int:
    """The pause before the next check. A starting container is checked more often, so clients hear early of a healthy
    container."""
    interval = config.interval or INTERVAL_NS
    if status == STARTING and age_ns < config.start_period:
        return config.start_interval or min(interval, START_INTERVAL_NS)
    return interval


class HealthChecks:
    def __init__(self, deps: Deps, execs: Execs) -> None:
        self._deps = deps
        self._execs = execs
        self.checks = DurationHistogram()
        """All logged checks; `failed` counts checks with a bad result."""

    def start_watching(self, container: Container) -> None:
        """Watch a run from its start or adoption, if the container has a health check."""
        config = container.record.config.healthcheck
        line = command_of(config, container.record.config.shell)
        before, container.health = container.health, None
        if line is None and config is not None and (config.test or ["NONE"])[0] not in ("", "NONE"):
            log.warning("no health check: Test begins with neither CMD nor CMD-SHELL container=%s", container.id[:12])
        if config is not None and line is not None:
            container.health = watch = Watch()
            if before is not None:
                watch.log = before.log  # why the last run failed is still of interest
            work = partial(self._check_periodically, container, watch, config, line, container.run_ended)
            self._deps.owner.supervise(work, name=f"health {container.id[:12]}", on_failure=OnFailure.RESTART)

    async def wait_for_change(self, ref: str, known: str) -> None:
        """Returns when the status is not `known`, or the present run has ended. Raises NotFound."""
        container = self._deps.store.get(ref)
        watch: Watch | None = container.health
        if watch is not None and watch.status == known and container.running:
            async with asyncio.TaskGroup() as group:
                waits = [group.create_task(event.wait()) for event in (watch.changed, container.run_ended)]
                await asyncio.wait(waits, return_when=asyncio.FIRST_COMPLETED)
                for wait in waits:
                    wait.cancel()

    def get_early_ns(self, ref: str) -> int:
        """Returns `Watch.early_ns` of the present run. Raises NotFound."""
        watch: Watch | None = self._deps.store.get(ref).health
        return 0 if watch is None else watch.early_ns

    async def _check_periodically(
        self, container: Container, watch: Watch, config: HealthConfig, line: list[str], ended: asyncio.Event
    ) -> None:
        clock = self._deps.clock
        while not ended.is_set():
            age = clock.now_ns() - container.record.started_ns
            due = clock.monotonic() + pause_ns(config, watch.regular_status, age) / NS
            await self._check_early(container, watch, config, line, ended, due)
            if not await _is_set_within(ended, due - clock.monotonic()) and container.record.status is Status.RUNNING:
                await self._check_once(container, watch, config, line, ended)

    async def _check_early(
        self,
        container: Container,
        watch: Watch,
        config: HealthConfig,
        line: list[str],
        ended: asyncio.Event,
        due: float,
    ) -> None:
        """Until a check passes, or the regular one is next (at `due`, monotonic seconds). Failures are expected, so
        they appear neither in the log nor in the metrics."""
        clock, new_data = self._deps.clock, container.new_data
        while new_data is not None and not new_data.is_expected and watch.status == STARTING:
            pause = earlychecks.pause_ns(
                config,
                age_ns=clock.now_ns() - container.record.started_ns,
                last_took_ns=watch.last_took_ns,
                regular_in_ns=int((due - clock.monotonic()) * NS),
            )
            if pause is None or await _is_set_within(ended, pause / NS):
                return
            # A check that hangs on a half-started program must not delay the regular one.
            timeout_s = min((config.timeout or TIMEOUT_NS) / NS, due - clock.monotonic())
            if timeout_s <= 0 or container.record.status is not Status.RUNNING:
                continue
            begun = clock.now_ns()
            code, output = await self._run_probe(container, line, timeout_s)
            now = clock.now_ns()
            watch.last_took_ns = now - begun
            if code == 0:
                # Only after the pass: a temporary server has written its data by the time it responds.
                if not await new_data.has_appeared() and not ended.is_set() and container.running:
                    self._record_probe_result(watch, Probe(begun, now, code, output))
                    watch.streak = 0
                    watch.early_ns = max(int((due - clock.monotonic()) * NS), 0)
                    self._set_status(container, watch, HEALTHY)
                return

    async def _check_once(
        self, container: Container, watch: Watch, config: HealthConfig, line: list[str], ended: asyncio.Event
    ) -> None:
        begun = self._deps.clock.now_ns()
        code, output = await self._run_probe(container, line, (config.timeout or TIMEOUT_NS) / NS)
        now = self._deps.clock.now_ns()
        watch.last_took_ns = now - begun
        if code == KILLED_EXIT_CODE or (code == HUNG_EXIT_CODE and _is_exiting(container.record.pid)):
            # The kernel ends all processes of a container, and lets no more in, before the engine hears of the end.
            await _is_set_within(ended, _END_HEARD_S)
        if ended.is_set() or not container.running:
            return  # the check failed because the container ended
        if code != 0 and container.record.status is Status.PAUSED:
            return  # the check was frozen with the container
        self._record_probe_result(watch, Probe(begun, now, code, output))
        if code != 0 and self._was_prevented(container, code, output):
            return
        watch.regular_status, watch.streak = judge(
            watch.regular_status,
            watch.streak,
            passed=code == 0,
            starting=begun - container.record.started_ns < config.start_period,
            retries=config.retries or RETRIES,
        )
        if watch.regular_status != STARTING:
            self._set_status(container, watch, watch.regular_status)

    def _record_probe_result(self, watch: Watch, probe: Probe) -> None:
        watch.log.append(probe)
        self.checks.observe((probe.end_ns - probe.start_ns) / NS)
        self.checks.failed += probe.exit_code != 0

    def _set_status(self, container: Container, watch: Watch, status: str) -> None:
        if watch.status != status:
            watch.status = status
            watch.changed.set()
            watch.changed = asyncio.Event()
            action = f"health_status: {watch.status}"
            self._deps.events.publish("container", action, container.id, container.attributes())

    def _was_prevented(self, container: Container, code: int, output: str) -> bool:
        """Whether the host's shortage kept a failed check from running. That says nothing about the container, and its
        replacement could not start either."""
        cgroup = self._deps.runtime.cgroup(container.record.pid)
        if not cgroup or usage.is_exhausted(usage.cgroup_pids(find_groups(cgroup))):
            return False  # it has reached a limit of its own
        return is_start_failure(code, output) or usage.lacks_pids(cgroup)

    async def _run_probe(self, container: Container, line: list[str], timeout_s: float) -> tuple[int, str]:
        """(exit code, beginning of the output)."""
        try:
            result = await self._execs.run_check(container, line, timeout_s, OUTPUT_BYTES_MAX + 1)
        except ShoalError as error:
            return HUNG_EXIT_CODE, error.message
        if result.code is not None:
            return result.code, _decode_output(result.output)
        time = f"{timeout_s:g}s" if timeout_s >= 1 else f"{timeout_s * 1000:g}ms"
        text = f": {_decode_output(result.output)}" if result.output else ""
        return HUNG_EXIT_CODE, f"{_TIMED_OUT} ({time}){text}"


async def _is_set_within(event: asyncio.Event, seconds: float) -> bool:
    with contextlib.suppress(TimeoutError):
        async with asyncio.timeout(seconds):
            await event.wait()
    return event.is_set()


def _decode_output(output: bytes) -> str:
    more = "..." if len(output) > OUTPUT_BYTES_MAX else ""
    return output[:OUTPUT_BYTES_MAX].decode("utf-8", "replace") + more


def _is_exiting(pid: int) -> bool:
    """Whether a process has ended, or will as soon as its children are gone."""
    try:
        state, *fields = Path(f"/proc/{pid}/stat").read_text().rpartition(")")[2].split()
    except FileNotFoundError, ProcessLookupError:
        return True
    return state in "ZX" or bool(int(fields[5]) & _EXITING)
