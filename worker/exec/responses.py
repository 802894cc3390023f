"""Keeps a task of a new version from running until it responds as the old version does (`Task.response_check`). Pure.

The task is not stopped. Its status says that it has failed, and the updater decides what follows.
"""

from collections.abc import Iterable
from http import HTTPStatus
from typing import Final, NamedTuple

from msgspec.structs import replace

from api.rules.rollout import pagestatus
from api.rules.wording.taskerrors import OLD_VERSION
from api.types.httpproxy import WAIT_S
from api.types.objects import TaskStatus
from api.types.readiness import (
    DATA_QUIET_S,
    NO_RESPONSE,
    NO_SERVER_ERROR,
    RESPONSE_S,
    ComparedPage,
    HeldTimes,
    PortCheck,
    ResponseCheck,
)
from base.clock import NS

STEADY_NS: Final = 5 * NS
"""While two versions of another service share its traffic, one good response may be luck."""
SILENT_NS: Final = (pagestatus.TRIES - 1) * RESPONSE_S * NS
"""After the first request without a response. gunicorn accepts connections while its workers still load the program."""
ALONE_S: Final = WAIT_S - 30
"""The longest tolerance while requests wait. Their wait also includes two stops of up to 10 s, and two starts."""
WRITING_NS: Final = (DATA_QUIET_S + 5) * NS
"""Data that still counts as changing this long after the first error was written since, and not only at the start."""


class PageError(NamedTuple):
    """A page that works in the old version, and not in the new one."""

    url: str
    status: int
    old_status: int

    @property
    def is_unavailable(self) -> bool:
        """The program may be warming up, or waiting for a lock that the old task holds."""
        return self.status in (HTTPStatus.SERVICE_UNAVAILABLE, NO_RESPONSE)


def is_error(page: ComparedPage, status: int, old_status: int) -> bool:
    """A page that the old version cannot serve either holds nothing back, so a fix gets through during an outage."""
    if pagestatus.is_server_error(old_status):
        return False
    # Without the proxy's login, a program may turn the request away with any 4xx.
    was_page = old_status < HTTPStatus.BAD_REQUEST and not page.is_protected
    return pagestatus.is_server_error(status) or (was_page and pagestatus.is_broken_page(status))


def choose_worst(errors: Iterable[PageError]) -> PageError | None:
    return min(errors, key=lambda error: error.is_unavailable, default=None)


def status_while_held(
    check: ResponseCheck, status: TaskStatus, error: PageError | None, now_ns: int, start_period_end_ns: int
) -> TaskStatus | None:
    """Returns None if the task counts as running. `error`: of the latest requests."""
    if error is None:
        return _status_after_pass(check, status, now_ns)
    held = replace(status.held or HeldTimes(since=now_ns), passing_since=0)
    text = _describe_error(error)
    is_excused = bool(check.awaited_service) or now_ns < max(start_period_end_ns, held.since + check.grace_s * NS)
    # An error after a warm-up's 503 gets its own time. A later 503 does not, or the two could alternate for ever.
    has_warmed_up = held.unavailable_since == held.since and not error.is_unavailable
    error_since = 0 if has_warmed_up else held.error_since
    held = replace(
        held,
        unavailable_since=(held.unavailable_since or now_ns) if error.is_unavailable else 0,
        error_since=0 if is_excused else error_since or now_ns,
    )
    # The updater has acted on a failure, so the update of another service does not take it back.
    has_failed = status.port_check is PortCheck.FAILED
    tolerance_ns = pagestatus.tolerance_s(error.status) * NS
    if check.is_alone and not has_failed:
        tolerance_ns = min(tolerance_ns, ALONE_S * NS)
        # A silent page may be calling its own URL, which the proxy holds. An excuse may last longer than requests wait.
        has_waited = now_ns >= max(start_period_end_ns, held.since) + tolerance_ns
        is_silent = error.status == NO_RESPONSE and now_ns - held.unavailable_since >= SILENT_NS
        if is_silent or (is_excused and has_waited):
            return None
    if has_failed or (not is_excused and now_ns - held.error_since >= tolerance_ns):
        return replace(status, err=text, port_check=PortCheck.FAILED, held=held)
    if check.awaited_service:
        text += f". It may need the new version of {check.awaited_service}"
    return replace(status, err=text, port_check=PortCheck.CLOSED, held=held)


def has_to_stay(check: ResponseCheck, status: TaskStatus, now_ns: int) -> bool:
    """For a task that would fail, but is changing its data. If that goes on, no rollback will serve the requests that
    wait, so the task gets them."""
    return check.is_alone and status.held is not None and now_ns - status.held.since >= WRITING_NS


def _status_after_pass(check: ResponseCheck, status: TaskStatus, now_ns: int) -> TaskStatus | None:
    if status.held is None or not check.awaited_service or check.is_alone:
        return None
    passing_since = status.held.passing_since or now_ns
    if now_ns - passing_since >= STEADY_NS:
        return None
    return replace(status, held=replace(status.held, passing_since=passing_since))


def _describe_error(error: PageError) -> str:
    result = pagestatus.describe_page(error.status)
    old_result = "no 5xx" if error.old_status == NO_SERVER_ERROR else pagestatus.describe_status(error.old_status)
    return f"it gets no traffic, because {error.url} gives {result}, {OLD_VERSION} gave {old_result} before"
