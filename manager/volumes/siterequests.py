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
    def is_due_or_running(self) -> bool:
        return bool(self.status.run_id) or not self.status.started_at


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
    return replace(after, started_at=0, freeze_timed_out=False) if is_requested(service, slot, site) else after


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
        for number in defaultbackups.select_slots(view, service):
            status = service.slots[number].backup
            if status is not None or not is_replicated(service.spec.labels):  # otherwise another member is backed up
                yield Slot(service, number, status or BackupStatus(), error)


def list_pending(view: View, site: SiteBackup) -> list[str]:
    """The slots for which `shoal site backup` waits."""
    return sorted(
        slot.name
        for slot in list_slots(view)
        if not slot.error
        if slot.is_due_or_running or is_requested(slot.service, slot.service.slots[slot.number], site)
    )


def find_failed_labels(view: View) -> dict[str, str]:
    """By slot, why the last backup of a service with the label has failed. A new attempt under way may succeed."""
    labelled = (slot for slot in list_slots(view) if BACKUP in slot.service.spec.labels and not slot.status.run_id)
    return {slot.name: error for slot in labelled if (error := slot.error or slot.status.error)}


def list_stop_backups(view: View) -> list[StopBackup]:
    """One for each slot whose data a stopped service uses."""
    backups = []
    for slot in list_slots(view) if any(service.stopped_at for service in view.all(Service)) else ():
        stopped = defaultbackups.list_stopped_users(view, slot.service, slot.number)
        if not stopped:
            continue
        backup = StopBackup(slot=slot.name, stopped=sorted(service.spec.name for service in stopped), error=slot.error)
        is_answered = slot.status.served_stop == max(service.stopped_at for service in stopped)
        if not slot.error and is_answered and not slot.is_due_or_running:
            backup.error, backup.snapshot = slot.status.error, slot.status.snapshot
        else:
            backup.pending = not slot.error
        backups.append(backup)
    return backups
