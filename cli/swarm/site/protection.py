"""How well a site is protected, in words, for `shoal site`, `shoal status` and `shoal doctor`. Pure."""

from collections.abc import Iterator

from api.types.labels import DISPOSABLE
from api.types.site import NO_BACKUP, SCHEDULED, SET_UP_HINT, MissingData, SiteReport
from cli.swarm.common.times import format_age


def last_backup(report: SiteReport, now: int) -> str:
    """Empty if there is none."""
    return f"the last backup of the site is {format_age(report.time, now)} old" if report.time else ""


def find_warnings(report: SiteReport) -> Iterator[tuple[str, str]]:
    """Each with its hint. A failed or overdue backup, or a replacement, is among the managers' problems instead."""
    if report.rehearsal:
        yield (
            "this swarm is a rehearsal: backups, alerts, certificate orders and schedules are suspended",
            "if it has replaced the old swarm, run shoal site take-over",
        )
    if report.waiting:
        yield f"the backup of the site waits: {report.waiting}", "see restic list locks"
    if report.held:
        yield f"the restore of {', '.join(report.held)} is not complete", "repeat your shoal site restore command"
    if report.rehearsal or report.replaced_by or report.is_declined:
        return
    if report.services and not report.repository:
        yield "the site has no backup, so the loss of its hosts would be final", SET_UP_HINT
    groups: dict[tuple[str, str], list[MissingData]] = {}
    for row in report.missing_data:
        if row.state in (NO_BACKUP, SCHEDULED) and row.hint != SET_UP_HINT:
            groups.setdefault((row.state, row.hint), []).append(row)
    for (state, hint), rows in sorted(groups.items()):
        services = ", ".join(sorted({service for row in rows for service in row.services}))
        names = ", ".join(dict.fromkeys(row.name for row in rows))
        if state == SCHEDULED:
            yield f"the data of {services} has no recorded backup yet ({names})", hint
        else:
            paths = {path for row in rows for path in row.paths}
            path = paths.pop() if len(paths) == 1 else "PATH"
            hint = f"{path.join(hint.rsplit('PATH', 1))}. If it may be lost, add the label {DISPOSABLE}={path}"
            yield f"the data of {services} has no backup ({names})", hint
