"""How well the site is protected: the report for `shoal site`, and the problems that alerts send. Pure."""

from collections.abc import Iterator, Mapping
from typing import Final

from api.rules.wording.logins import without_logins
from api.types.overview import Problem
from api.types.site import BUILD_HINT, CHECK_HINT, DATA_HINT, NO_BACKUP, SCHEDULED, MissingData, SiteReport
from base.clock import rfc3339nano
from manager.controlapi.pendingreasons import format_duration
from manager.labels import backuppolicy
from manager.site import contents, coverage, unprotected
from manager.site.schedule import OVERDUE_NS
from manager.spec.checks import as_warning, swarm_problem
from manager.store.view import View
from manager.volumes import defaultbackups, siterequests

SUSPENDED_CHECKS: Final = frozenset({"backup", "no-backup", "backup-check", "run-overdue", "no-success"})
"""Those about work that a rehearsal or a replaced swarm leaves out on purpose."""


def report(view: View, now: int = 0) -> SiteReport:
    services, restore, backup = contents.lasting_services(view), view.site_restore(), view.site_backup()
    held = restore.held if restore is not None else []
    missing, cluster = _missing_data(view), view.cluster()
    result = SiteReport(
        rehearsal=view.is_rehearsal,
        is_declined=cluster is not None and cluster.declines_backups,
        services=len(services),
        missing_data=missing,
        stop_backups=siterequests.list_stop_backups(view),
        directories=backuppolicy.list_directories(view),
        unprotected=sorted({name for row in missing if row.state in (NO_BACKUP, SCHEDULED) for name in row.services}),
        scheduled=sorted({name for row in missing if row.state == SCHEDULED for name in row.services}),
        exposed=unprotected.list_exposed(view),
        held=sorted(service.spec.name for service in services if service.id in held),
    )
    if backup is not None:
        result.repository, result.snapshot = backup.settings.location, backup.snapshot
        result.time, result.checked = time_text(backup.taken_at), time_text(backup.checked_at)
        result.pending, result.waiting = backup.requested > backup.served, backup.waiting
        result.pending_data = siterequests.list_pending(view, backup)
        result.earlier_data = _find_earlier_data(view, backup.requested_at)
        failures = siterequests.find_failures(view) | defaultbackups.find_failures(view, now)
        result.data_error, result.failed_data = _describe_failures(failures), sorted(failures)
        removed = sorted(backup.removed_services.items())
        result.removed_services = {name: count for name, count in removed if view.service_named(name) is None}
        result.error, result.check_error = backup.error, backup.check_error
        result.missing_builds, result.build_error = backup.missing_builds, backup.build_error
        result.replaced_by = backup.replaced_by
    return result


def _find_earlier_data(view: View, requested_at: int) -> dict[str, str]:
    """By the managers' clock, because the time of a snapshot is its node's."""
    skipped = [slot for slot in siterequests.list_slots(view) if 0 < slot.status.started_at < requested_at]
    skipped.sort(key=lambda slot: slot.status.taken_at, reverse=True)
    return {slot.service.spec.name: time_text(slot.status.taken_at) for slot in skipped}


def _describe_failures(failures: Mapping[str, str]) -> str:
    by_reason: dict[str, list[str]] = {}
    for slot, reason in failures.items():
        by_reason.setdefault(reason, []).append(slot)
    return "; ".join(f"{', '.join(slots)}: {reason}" for reason, slots in by_reason.items())


def time_text(time_ns: int) -> str:
    return rfc3339nano(time_ns) if time_ns else ""


def _missing_data(view: View) -> list[MissingData]:
    """The copies of one volume on several nodes share a row."""
    rows = {}
    for piece in coverage.assess_from_store(view):
        if piece.source is None:
            paths = sorted({use.mount.target for use in piece.uses})
            row = MissingData(name=piece.name, services=piece.services, paths=paths, state=piece.state, hint=piece.hint)
            rows[(*row.services, row.name, row.state)] = row
    return [rows[key] for key in sorted(rows)]


def site_problems(view: View, now: int) -> Iterator[Problem]:
    yield from unprotected.find_problems(view, now)
    backup = view.site_backup()
    if backup is None or view.is_rehearsal:
        return
    if backup.replaced_by:
        what = f"Swarm {backup.replaced_by} has taken the site over: this one runs no schedules, backups or heartbeat"
        hint = "shut this swarm's hosts down. If it should be the site instead, run shoal site take-over"
        yield swarm_problem("site-backup", what, "", hint, part="replaced")
        return
    last = "it has no backup"
    if backup.taken_at:
        last = f"the last backup is {format_duration(max(now - backup.taken_at, 0))} old"
    retry = f"check the repository {without_logins(backup.settings.location)}; shoal site backup tries again now"
    if backup.error:
        yield swarm_problem("site-backup", "The backup of the site failed", f"{last}; {backup.error}", retry)
    elif now > max(backup.taken_at, backup.since) + OVERDUE_NS:
        yield swarm_problem("site-backup", "The backup of the site is overdue", last, retry)
    # One fault, so that a repository that is down does not send an alert for each service.
    if (failures := defaultbackups.find_failures(view, now)) and not backup.error:
        what = "The backup of the site lacks data"
        yield swarm_problem("site-backup", what, _describe_failures(failures), DATA_HINT, part="data")
    if backup.missing_builds:
        what = f"The backup of the site lacks the build of {', '.join(backup.missing_builds)}"
        hint = BUILD_HINT if backup.build_error else "start the node that has it, or build and deploy it again"
        yield swarm_problem("site-backup", what, backup.build_error, hint, part="builds")
    if backup.check_error:
        what = "The site's repository is damaged" if backup.damaged else "The site's backup cannot be read"
        yield swarm_problem("site-backup", what, backup.check_error, CHECK_HINT, part="check")
    if backup.waiting:
        yield swarm_problem("backup-lock", "The backup of the site waits", backup.waiting, "see restic list locks")
    if backup.retention_error:
        hint = "for storage that allows no removal, run shoal site set --keep all"
        what = "Old backups of the site were not removed"
        yield as_warning(swarm_problem("site-backup", what, backup.retention_error, hint, part="retention"))
