"""How well a site is protected, in words, for `shoal site`, `shoal status`, `shoal doctor` and the web UI. Pure."""

from collections.abc import Iterator, Sequence
from typing import NamedTuple

from api.types.labels import DISPOSABLE
from api.types.site import NO_BACKUP, SCHEDULED, SET_UP_HINT, MissingData, SiteReport


class SiteWarning(NamedTuple):
    what: str
    hint: str
    services: Sequence[str] = ()
    """The names of those that it concerns."""


def find_warnings(report: SiteReport) -> Iterator[SiteWarning]:
    """A failed or overdue backup, or a replacement, is among the managers' problems instead."""
    if report.rehearsal:
        yield SiteWarning(
            "this swarm is a rehearsal: backups, alerts, certificate orders and schedules are suspended",
            "if it has replaced the old swarm, run shoal site take-over",
        )
    if report.waiting:
        yield SiteWarning(f"the backup of the site waits: {report.waiting}", "see restic list locks")
    if report.held:
        what = f"the restore of {', '.join(report.held)} is not complete"
        yield SiteWarning(what, "repeat your shoal site restore command", report.held)
    if report.rehearsal or report.replaced_by or report.is_declined:
        return
    if report.services and not report.repository:
        what = "the site has no backup, so the loss of its hosts would be final"
        yield SiteWarning(what, SET_UP_HINT, report.unprotected)
    groups: dict[tuple[str, str], list[MissingData]] = {}
    for row in report.missing_data:
        if row.state in (NO_BACKUP, SCHEDULED) and row.hint != SET_UP_HINT:
            groups.setdefault((row.state, row.hint), []).append(row)
    for (state, hint), rows in sorted(groups.items()):
        users = sorted({service for row in rows for service in row.services})
        services = ", ".join(users)
        names = ", ".join(dict.fromkeys(row.name for row in rows))
        if state == SCHEDULED:
            yield SiteWarning(f"the data of {services} has no recorded backup yet ({names})", hint, users)
        else:
            paths = {path for row in rows for path in row.paths}
            path = paths.pop() if len(paths) == 1 else "PATH"
            hint = f"{path.join(hint.rsplit('PATH', 1))}. If it may be lost, add the label {DISPOSABLE}={path}"
            yield SiteWarning(f"the data of {services} has no backup ({names})", hint, users)
