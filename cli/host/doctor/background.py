"""Findings about the daemon's background tasks. Pure."""

from collections.abc import Iterable, Iterator

from api.server.routers.background import BackgroundTasks
from api.types.audit import UNWRITABLE
from cli.host.doctor.findings import Finding, fault, ok, warning

_HINTS = {
    "failing": "see the traceback in the log (sudo journalctl -u shoald), and report it",
    "stalled": "get a stack dump with kill -USR1, then restart shoald; containers keep running",
}


def diagnose(tasks: BackgroundTasks) -> Iterator[Finding]:
    for problem in tasks.problems:
        level = warning if problem.failures == 1 and not problem.object_id else fault
        yield level("background", problem.message, _HINTS.get(problem.state, ""))
    if not tasks.problems:
        yield ok("background", f"all {len(tasks.supervised)} tasks of the daemon are running")


def check_audit_log(warnings: Iterable[str]) -> Iterator[Finding]:
    """`warnings`: those of `docker info`."""
    for text in warnings:
        if UNWRITABLE in text:
            yield fault("audit", text.removeprefix("WARNING: "), "free space in the data root before shoald stops")
