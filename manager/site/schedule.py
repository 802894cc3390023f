"""When the site is backed up and checked, and what a run leaves in the store. Pure."""

from typing import Final, NamedTuple

from msgspec.structs import replace

from api.types.objects import Service
from api.types.site import CHECK_WEEKS, SiteBackup
from api.types.stacks import StackLock
from base.clock import NS
from manager.spec import updatestatus
from manager.store.view import View

DAY_NS: Final = 24 * 3600 * NS
OVERDUE_NS: Final = DAY_NS + 3600 * NS
ALL_SHARES_NS: Final = CHECK_WEEKS * 7 * DAY_NS
SHARE_PACKS: Final = 512
"""About 8 GiB in restic's files of 16 MiB. All backups wait while a share is read."""
SHARES_MAX: Final = 256
"""restic's limit."""
RETRY_NS: Final = 10 * 60 * NS
CHECK_RETRY_NS: Final = 3600 * NS
QUIET_NS: Final = 10 * NS
"""After a change, so that a series of commands gets one backup."""
PATIENCE_NS: Final = 5 * 60 * NS
"""The longest wait for a deployment to end, or for the changes to stop."""


class Changes(NamedTuple):
    """What the leader has seen of the changes that the last snapshot lacks."""

    digest: str = ""
    first_at: int = 0
    last_at: int = 0


class RunResult(NamedTuple):
    snapshot: str = ""
    taken_at: int = 0
    digest: str = ""
    missing_builds: tuple[str, ...] = ()
    build_error: str = ""
    error: str = ""
    checked: bool = False
    shares: int = 0
    """As in `SiteBackup`; 0 if the check has read none."""
    check_error: str = ""
    damaged: bool = False
    retention_error: str = ""
    replaced_by: str = ""
    removed_services: tuple[tuple[str, int], ...] = ()


def record_digest(changes: Changes, backup: SiteBackup, digest: str, now: int) -> Changes:
    if digest == backup.digest:
        return Changes()
    if digest == changes.digest:
        return changes
    return Changes(digest, changes.first_at or now, now)


def is_due(view: View, backup: SiteBackup, changes: Changes, now: int) -> bool:
    if backup.ready_at or backup.requested > backup.served:  # `ready_at`: the last leader did not finish its run
        return True
    if backup.error:
        return _has_passed(backup.failed_at, RETRY_NS, now)
    if _has_passed(backup.taken_at, DAY_NS, now) or is_check_due(backup, now):
        return True
    if backup.missing_builds and _has_passed(backup.taken_at, CHECK_RETRY_NS, now):
        return True  # the node that has the build may be back
    if not changes.digest:
        return False
    if _has_passed(changes.first_at, PATIENCE_NS, now):
        return True
    return _has_passed(changes.last_at, QUIET_NS, now) and not _is_deploying(view, now)


def is_check_due(backup: SiteBackup, now: int) -> bool:
    if backup.damaged:  # it does not heal, and storage providers charge for each download
        return _has_passed(backup.checked_at, DAY_NS, now)
    return _has_passed(backup.checked_at, CHECK_RETRY_NS if backup.check_error else ALL_SHARES_NS // backup.shares, now)


def reads_share(backup: SiteBackup) -> bool:
    """The check after a take-over or new settings only tries the new snapshot: the volumes' first backups are due."""
    return bool(backup.checked_at or backup.check_all or backup.check_error)


def share_to_check(backup: SiteBackup, packs: int) -> tuple[int, int]:
    """Its number from 1, and the number of shares. After damage it is the same, so that no other share clears it."""
    if backup.check_all:
        return 1, 1
    shares = backup.shares
    # Each change of the number assigns the files again, so it changes rarely.
    while packs > shares * SHARE_PACKS and shares < SHARES_MAX and not backup.damaged:
        shares *= 2
    return backup.checked_shares % shares + 1, shares


def _has_passed(since: int, period_ns: int, now: int) -> bool:
    """A time far in the future comes from a wrong clock, and must not put off the next backup."""
    return not since or abs(now - since) >= period_ns


def _is_deploying(view: View, now: int) -> bool:
    if any(lock.expires_at > now for lock in view.all(StackLock)):
        return True
    return any(updatestatus.is_under_way(service) for service in view.all(Service))


def record_run_result(stored: SiteBackup, began: SiteBackup, result: RunResult, now: int) -> SiteBackup:
    """The record after a run. `began`: the record at the run's start."""
    if stored.settings != began.settings:
        return replace(stored, ready_at=0, waiting="")  # the change has requested a run with the new repository or key
    after = replace(stored, ready_at=0, waiting="", served=began.requested, error=result.error)
    if result.replaced_by:
        return replace(after, replaced_by=result.replaced_by, served=stored.requested)  # no further run follows
    if result.error:
        return replace(after, failed_at=now)
    after = replace(
        after,
        snapshot=result.snapshot,
        taken_at=result.taken_at,
        digest=result.digest,
        missing_builds=list(result.missing_builds),
        build_error=result.build_error,
        removed_services=dict(result.removed_services),
    )
    if not result.checked:
        return after
    # A check that was requested during this run is meant for the next snapshot.
    is_requested = stored.requested != began.requested and not stored.checked_at
    is_damaged = result.damaged or (stored.damaged and bool(result.check_error))
    return replace(
        after,
        checked_at=0 if is_requested else now,
        check_error=result.check_error,
        damaged=is_damaged,
        retention_error=result.retention_error,
        shares=max(stored.shares, result.shares),
        checked_shares=began.checked_shares + (1 if result.shares and not result.check_error else 0),
        check_all=stored.check_all and (is_requested or is_damaged),
    )
