"""How well a site is protected, in words, for `shoal site`, `shoal status` and `shoal doctor`. Pure."""

from __future__ import annotations

from collections.abc import Iterator

from api.types.site import SiteReport
from cli.swarm.common.times import age


def last_backup(report: SiteReport, now: int) -> str:
    """Empty if there is none."""
    return f"the last backup of the site is {age(report.time, now)} old" if report.time else ""


def warnings(report: SiteReport) -> Iterator[tuple[str, str]]:
    """Each with its hint. A failed or overdue backup is among the managers' problems instead."""
    if report.rehearsal:
        yield (
            "this swarm is a rehearsal: backups, alerts, certificate orders and schedules are suspended",
            "if it has replaced the old swarm, run shoal site take-over",
        )
    if report.replaced_by:
        yield (
            f"swarm {report.replaced_by} has taken the site over: backups, schedules and the heartbeat are suspended",
            "shut this swarm's hosts down. If it should be the site instead, run shoal site take-over",
        )
    if report.waiting:
        yield f"the backup of the site waits: {report.waiting}", "see restic list locks"
    if report.held:
        yield f"the restore of {', '.join(report.held)} is not complete", "run shoal site restore again"
    if report.rehearsal or report.replaced_by:
        return
    if report.services and not report.repository:
        yield "the site has no backup, so the loss of its hosts would be final", "set it up with shoal site set"
    if unlabelled := [name for name in report.unprotected if name not in report.scheduled]:
        yield f"the data of {', '.join(unlabelled)} has no backup", "add the label shoal.backup=@daily"
    if report.scheduled:
        yield (
            f"the data of {', '.join(report.scheduled)} has not had its first backup yet",
            f"shoal volume backup {report.scheduled[0]} makes it now",
        )
