"""Which failed health checks end a task that has not been healthy yet. Pure.

Compose stops no container for its health, so the checks in most files allow only for an ordinary start. A migration or
a crash recovery takes longer, and a stop in its middle gains nothing: the next task has the same work to do. The
managers decide how far a task is spared (`Task.start_checks`). It gets no traffic meanwhile.
"""

import re
from typing import Final, NamedTuple

from msgspec.structs import replace

from api.types.objects import Task, TaskStatus
from api.types.readiness import StartChecks
from base.clock import NS

LOOK_S: Final = 1.0
"""How often the sockets of a starting task are read, until it listens."""
QUIET_NS: Final = 10 * NS
"""Most programs listen within this time, and their start needs no further status."""
OUTPUT_CHARACTERS_MAX: Final = 200
"""A status goes into the Raft log."""
NO_PORT: Final = "the program is starting, and has opened no port yet"
NOT_HEALTHY: Final = "the program is starting, and its health check still fails"
CHANGING_DATA: Final = "the program is changing its data, and its health check still fails"
_NOT_EXECUTABLE: Final = (126, 127)
"""A shell's exit codes for a command that it cannot run."""
_NOT_STARTED: Final = -1
"""The engine's exit code for a check that has timed out, or that it could not start."""
_BAD_PROGRAM: Final = re.compile(
    r'OCI runtime exec failed: exec: ".*": '
    r"(executable file not found|no such file or directory|not a directory|permission denied|exec format error)"
)
"""The engine's errors for a check without a shell (`worker/engine/runtime/errors.py`)."""


class FailedChecks(NamedTuple):
    """The latest health checks of a container, if they have failed."""

    streak: int = 0
    retries: int = 0
    """How many in a row make the container unhealthy."""
    exit_code: int = 0
    output: str = ""

    @property
    def cannot_run(self) -> bool:
        """Whether the image lacks the check's program, or it is not executable. No wait changes that."""
        if self.exit_code == _NOT_STARTED:
            return _BAD_PROGRAM.match(self.output) is not None
        return self.exit_code in _NOT_EXECUTABLE

    @property
    def summary(self) -> str:
        return " ".join(self.output.split())[:OUTPUT_CHARACTERS_MAX]


def has_failed(task: Task, status: TaskStatus, checks: FailedChecks) -> bool:
    """For a starting task whose container is unhealthy."""
    if task.start_checks is StartChecks.ALWAYS or checks.cannot_run:
        return True
    if task.start_checks is StartChecks.NEVER or not status.listens:
        return False
    return checks.streak - status.excused_checks >= checks.retries


def update_status(
    status: TaskStatus, checks: FailedChecks, now_ns: int, *, listens: bool, is_unhealthy: bool
) -> TaskStatus:
    """Returns the status of a task that goes on starting. It changes a few times at most, however long that takes."""
    if listens and not status.listens:
        status = replace(status, listens=True, excused_checks=checks.streak, err="")
    if status.listens:
        text = NOT_HEALTHY if is_unhealthy else ""
    elif is_unhealthy or now_ns - status.timestamp >= QUIET_NS:
        text = NO_PORT
    else:
        return status
    # The first status may have come before the first check.
    has_first_output = bool(checks.summary) and not status.check_output
    if not text or (text == status.err and not has_first_output):
        return status
    return replace(status, listens=bool(status.listens), err=text, check_output=checks.summary)
