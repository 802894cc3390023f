"""The health of this process's background tasks: which fail, which are stalled, and which objects they skip.

`base.supervise` registers every long-lived task here. A loop marks its work with `mark_busy`, and the work on each
object with `isolate_errors`. `list_problems` is what `docker info`, `shoal doctor`, the metrics and the managers
report.
"""

import asyncio
import logging
import time
from collections import Counter
from collections.abc import Iterator
from contextlib import contextmanager
from contextvars import ContextVar
from dataclasses import dataclass
from enum import StrEnum
from typing import Any, Final

log = logging.getLogger(__name__)

STEADY_S: Final = 60.0
"""A failure is reported for this long. One that recurs sooner continues a series."""
STALL_S = 60.0
"""Work that takes longer is reported as stalled."""
RETRY_OBJECT_S = 5
"""When a loop should try an object again that `isolate_errors` has skipped."""
EXPECTED_MAX: Final = 4
"""So many expected failures in a row are not reported."""
ERROR_CHARS: Final = 300


class OnFailure(StrEnum):
    """What happens when a long-lived task raises, or is cancelled by anything but its owner."""

    RESTART = "restart"
    """Call the work again, with back-off. It must be able to start from whatever the failure left."""
    EXIT = "exit"
    """End the daemon with status 1, so that its service manager restarts it. Containers keep running."""


class State(StrEnum):
    FAILING = "failing"
    STALLED = "stalled"


@dataclass(frozen=True)
class Problem:
    task: str
    state: State
    error: str
    seconds: float
    """From the first failure of the series to the last, or since the last progress."""
    failures: int = 0
    object_id: str = ""
    """If set, the task skips this object and works on all others."""

    @property
    def message(self) -> str:
        if self.state is State.STALLED:
            return f"background task {self.task} has made no progress for {self.seconds:.0f} s"
        if self.object_id:
            return f"background task {self.task} cannot process {self.object_id}: {self.error}"
        times = "once" if self.failures == 1 else f"{self.failures} times"
        return f"background task {self.task} has failed {times}: {self.error}"


@dataclass
class _Series:
    """Failures that are less than `STEADY_S` apart."""

    error: str
    first_s: float
    last_s: float
    count: int = 1
    expected: bool = False
    resolved: bool = False
    """No longer reported, but remembered so that a recurring error is not logged again."""


class Health:
    """The record of one long-lived task."""

    def __init__(self, name: str, on_failure: OnFailure) -> None:
        self.name = name
        self.on_failure = on_failure
        self.attempt: asyncio.Task[Any] | None = None
        """Runs the work; None during the back-off."""
        self.starts = 0
        self.interruption: Exception | None = None
        """Why the attempt is being cancelled, if that is to count as a failure."""
        self.busy_since: dict[Activity, float] = {}
        self.failures: dict[str, _Series] = {}
        """By object ID; the empty ID stands for the task itself."""

    def record_failure(self, error: BaseException, object_id: str = "", *, expected: bool = False) -> int:
        """Record and log a failure. Returns the length of its series."""
        now, text = time.monotonic(), describe(error)
        self._expire_failures(now)
        series = self.failures.get(object_id)
        known = series is not None and series.error == text
        if series is None:
            series = self.failures[object_id] = _Series(text, now, now, expected=expected)
        else:
            series.error, series.last_s, series.count = text, now, series.count + 1
            series.expected, series.resolved = series.expected and expected, False
        subject = f"task={self.name}" + (f" object={object_id}" if object_id else "")
        if expected and series.count <= EXPECTED_MAX:
            log.debug("background task interrupted %s error=%s", subject, text)
            return series.count
        failure_counts[kind_of(self.name)] += 1
        if not known and not expected:
            log.error("background task failed %s", subject, exc_info=error)
        elif series.count.bit_count() == 1:  # a task that always fails must not fill the log
            log.error("background task keeps failing %s failures=%d error=%s", subject, series.count, text)
        return series.count

    def record_success(self, object_id: str) -> None:
        if object_id in self.failures:
            self.failures[object_id].resolved = True

    def skips_objects(self) -> bool:
        return bool(self.failures) and any(problem.object_id for problem in self.problems())

    def problems(self) -> list[Problem]:
        now = time.monotonic()
        self._expire_failures(now)
        problems = [
            Problem(self.name, State.FAILING, series.error, series.last_s - series.first_s, series.count, object_id)
            for object_id, series in self.failures.items()
            if not series.resolved and (not series.expected or series.count > EXPECTED_MAX)
        ]
        busy_s = now - min(self.busy_since.values(), default=now)
        return [*problems, Problem(self.name, State.STALLED, "", busy_s)] if busy_s > STALL_S else problems

    def _expire_failures(self, now: float) -> None:
        self.failures = {key: failure for key, failure in self.failures.items() if now - failure.last_s < STEADY_S}


supervised: Final[dict[Health, None]] = {}
"""The long-lived tasks, in the order of their start."""
short: Final[set[asyncio.Task[Any]]] = set()
"""The running tasks that end by themselves."""
failure_counts: Final[Counter[str]] = Counter()
"""Failures since the process started, by `kind_of` the task."""
current: Final[ContextVar[Health | None]] = ContextVar("supervised_task", default=None)
_unsupervised: Final[dict[str, Health]] = {}
"""Short tasks that have failed, by kind."""


def kind_of(name: str) -> str:
    """A task's name without its object: `containers/health` of `containers/health 0123abcd`."""
    return name.partition(" ")[0]


def describe(error: BaseException) -> str:
    """One line that names the cause, also of an exception group."""
    while isinstance(error, BaseExceptionGroup):
        error = error.exceptions[0]
    return " ".join(f"{type(error).__name__}: {error}".split()).removesuffix(":")[:ERROR_CHARS]


def report_failure(name: str, error: BaseException) -> None:
    """Log and report the failure of work that is not supervised, or whose owner starts it again by itself."""
    kind = kind_of(name)
    health = _unsupervised.setdefault(kind, Health(name, OnFailure.RESTART))
    health.name = name
    health.record_failure(error)


def list_problems() -> list[Problem]:
    """Each heartbeat asks, and each container has several tasks: those with nothing to report cost no call."""
    suspects = [health for health in (*supervised, *_unsupervised.values()) if health.failures or health.busy_since]
    return [problem for health in suspects for problem in health.problems()]


def interrupt(name: str, error: Exception) -> bool:
    """Make the supervised tasks of this name fail with `error`. Returns whether any was running."""
    was_running = False
    for health in supervised:
        if health.name == name and health.attempt is not None and health.attempt.cancel():
            health.interruption, was_running = error, True
    return was_running


class Activity:
    """The rounds of a loop in a supervised task. A round without progress for `STALL_S` is reported."""

    def __init__(self, health: Health) -> None:
        self.health = health
        self.task: asyncio.Task[Any] | None = None

    def begin(self) -> None:
        self.task = asyncio.current_task()
        self.health.busy_since[self] = time.monotonic()

    def end(self) -> None:
        self.health.busy_since.pop(self, None)


def own_activity() -> Activity | None:
    """For a loop in a supervised task itself; None in the tasks that it has started, such as request handlers."""
    health = current.get()
    return Activity(health) if health is not None and health.attempt is asyncio.current_task() else None


def report_progress() -> None:
    """The current task's round is long, but has completed a step."""
    health = current.get()
    if health is not None:
        for activity in health.busy_since:
            if activity.task is asyncio.current_task():
                activity.begin()


@contextmanager
def mark_busy() -> Iterator[None]:
    """Around one round of a supervised loop."""
    health = current.get()
    if health is None:
        yield
        return
    activity = Activity(health)
    activity.begin()
    try:
        yield
    finally:
        activity.end()


@dataclass
class Outcome:
    failed: bool = False


@contextmanager
def isolate_errors(object_id: str) -> Iterator[Outcome]:
    """Around a loop's work on one object. An exception ends the block and becomes that object's problem. If the
    outcome has `failed`, the loop must try again after `RETRY_OBJECT_S`: a problem that does not recur is dropped. A
    store watch asks for a rescan by then."""
    health, outcome = current.get(), Outcome()
    try:
        yield outcome
    except Exception as error:  # noqa: BLE001 - `failed` logs it
        outcome.failed = True
        (health or Health("unsupervised", OnFailure.RESTART)).record_failure(error, object_id)
    else:
        if health is not None:
            health.record_success(object_id)
