"""Whether and when a container starts again after the end of a run (v1.24 RestartPolicy). Pure."""

import signal

import msgspec

from api.types.container import RestartPolicy
from base.backoff import backoff_delay
from base.clock import NS

FIRST_DELAY_S = 0.1
DELAY_MAX_S = 60.0
STEADY_NS = 10 * NS
"""After a run of this length the next one begins soon again. Earlier failures are forgotten, unless the policy limits
their number."""
AT_ONCE_NS = 2 * NS
SHUTDOWN_NS = 10 * NS
"""After a signal, see `is_ended_by`. A longer stop timeout extends the second."""
assert DELAY_MAX_S > FIRST_DELAY_S, "the delay grows"


class RestartDecision(msgspec.Struct, frozen=True):
    """Start again after `delay_s`, with this count of failures in the record."""

    delay_s: float
    failures: int


def decide_after_exit(
    policy: RestartPolicy, *, exit_code: int, ran_ns: int, failures: int, manually_stopped: bool
) -> RestartDecision | None:
    """The consequence of the end of a run.

    Args:
        ran_ns: length of the run.
        failures: restarts in a row before this end.
    """
    if manually_stopped or policy.name in ("", "no"):
        return None
    limit = policy.maximum_retry_count if policy.name == "on-failure" else 0
    if policy.name == "on-failure" and (exit_code == 0 or (limit and failures >= limit)):
        return None
    steady = ran_ns >= STEADY_NS
    delay_s = FIRST_DELAY_S if steady else backoff_delay(failures + 1, FIRST_DELAY_S, DELAY_MAX_S)
    return RestartDecision(delay_s, 1 if steady and not limit else failures + 1)


def is_ended_by(number: int, *, after_ns: int, exit_code: int, stop_timeout_s: int) -> bool:
    """Whether an exit is the effect of a signal that a client has sent `after_ns` before.

    Programs take most signals for commands, such as SIGHUP for a reload, and a later crash is a crash. So unless the
    exit follows at once, it must look like a shutdown: in time, and clean or by that signal. SIGINT and SIGQUIT ask for
    a shutdown, and programs respond to them with any status.
    """
    is_shutdown = number in (signal.SIGINT, signal.SIGQUIT) or exit_code in (0, 128 + number)
    return after_ns <= (max(stop_timeout_s * NS, SHUTDOWN_NS) if is_shutdown else AT_ONCE_NS)


def starts_with_daemon(
    policy: RestartPolicy, *, exit_code: int, failures: int, manually_stopped: bool, ever_started: bool
) -> bool:
    """Whether a stopped container starts with the daemon. `always`: in any case. `unless-stopped`: unless a user
    stopped it. `on-failure`: if the last run failed and retries are left. A container without any run never starts."""
    if not ever_started:
        return False
    match policy.name:
        case "always":
            return True
        case "unless-stopped":
            return not manually_stopped
        case "on-failure":
            retries_left = not policy.maximum_retry_count or failures < policy.maximum_retry_count
            return exit_code != 0 and not manually_stopped and retries_left
    return False
