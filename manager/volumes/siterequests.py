"""The backups of data for which a command waits: `shoal site backup` and `shoal stop`. Pure.

A request stores only its time. Each slot answers it once, with a run that begins after it.
"""

from collections.abc import Iterator
from typing import NamedTuple

from msgspec.structs import replace

from api.errors import InvalidArgument
from api.types.labels import BACKUP
from api.types.labelstate import BackupStatus, SlotStatus
from api.types.objects import Service
from api.types.site import SiteBackup, StopBackup
from manager.labels import backuppolicy
from manager.labels.definitions import is_replicated
from manager.replication import backups as member_backups
from manager.replication.backups import find_current_members
from manager.store.view import View
from manager.volumes import defaultbackups


class Slot(NamedTuple):
    """A slot with backups."""

    service: Service
    number: int
    status: BackupStatus
    error: str = ""
    """Why it cannot be backed up, whatever its status says."""

    @property
    def name(self) -> str:
        return f"{self.service.spec.name}.{self.number}"

    @property
    def is_pending(self) -> bool:
        """A scheduled run or a check that follows the awaited snapshot does not count."""
        return not self.status.started_at or (self.status.owes_snapshot and bool(self.status.run_id))

    @property
    def failure(self) -> str:
        """Why some data has no new snapshot. The status also has an error if only the retention has failed."""
        lacks_snapshot = self.status.owes_snapshot or not self.status.snapshot
        error = self.error or (self.status.error if lacks_snapshot else "")
        return error or defaultbackups.describe_lacking(self.service, self.number)


def is_requested(service: Service, slot: SlotStatus, site: SiteBackup | None) -> bool:
    """Whether the slot has not answered the last `shoal site backup` yet."""
    if site is None or (BACKUP in service.spec.labels and not site.includes_labels):
        return False
    if slot.backup is None:
        return slot.created_at < site.requested_at
    return slot.backup.served_request != site.requested_at


def with_request(service: Service, slot: SlotStatus, status: BackupStatus, site: SiteBackup) -> BackupStatus:
    """Answer the last `shoal site backup`: a backup is due at once."""
    if status.run_id:
        return status  # it may have copied the data before the request, so another one follows
    after = replace(status, served_request=site.requested_at)
    if not is_requested(service, slot, site):
        return after
    return replace(after, started_at=0, owes_snapshot=True, freeze_timed_out=False)


def list_slots(view: View) -> Iterator[Slot]:
    """Those with the site's default, and those with a label."""
    for service in view.all(Service):
        if not backuppolicy.has_backups(view, service) or defaultbackups.is_suspended(view, service):
            continue
        error = ""
        try:
            backuppolicy.policy_of(view, service)
        except InvalidArgument as invalid:
            error = invalid.message
        numbers = defaultbackups.select_slots(view, service)
        if is_replicated(service.spec.labels):
            holders = [number for number in numbers if service.slots[number].backup is not None]
            if not holders and member_backups.choose_member(service, find_current_members(view, service)) is None:
                error = error or member_backups.NO_MEMBER
            numbers = holders or numbers[:1]  # only one member is backed up
        for number in numbers:
            yield Slot(service, number, service.slots[number].backup or BackupStatus(), error)


def list_pending(view: View, site: SiteBackup) -> list[str]:
    """The slots for which `shoal site backup` waits."""
    return sorted(
        slot.name
        for slot in list_slots(view)
        if not slot.error
        if slot.is_pending or is_requested(slot.service, slot.service.slots[slot.number], site)
    )


def find_failures(view: View) -> dict[str, str]:
    """By slot, why its last backup has made no snapshot. A new attempt under way may succeed."""
    return {slot.name: slot.failure for slot in list_slots(view) if slot.failure and not slot.status.run_id}


def list_stop_backups(view: View) -> list[StopBackup]:
    """One for each slot whose data a stopped service uses."""
    if not any(service.stopped_at for service in view.all(Service)):
        return []
    backups = []
    for slot in list_slots(view):
        stopped = defaultbackups.list_stopped_users(view, slot.service, slot.number)
        if not stopped:
            continue
        backup = StopBackup(slot=slot.name, stopped=sorted(service.spec.name for service in stopped), error=slot.error)
        stopped_at = max(service.stopped_at for service in stopped)
        is_answered = slot.status.served_stop == stopped_at
        if not slot.error and is_answered and not slot.is_pending:
            # A run that has found no data ends without an error, and without a snapshot.
            contents = defaultbackups.contents_of(view, slot.service, slot.number)
            has_data = not {*contents.volumes, *contents.binds}.issubset(slot.status.left_out)
            backup.error, backup.snapshot = slot.failure, slot.status.snapshot if has_data else ""
        else:
            backup.pending = not slot.error
        backups.append(backup)
    return backups
