"""When the site's default backs up a slot, and which of its data. Pure. `backups.py` runs these as any other backup."""

from __future__ import annotations

from collections.abc import Iterable, Iterator
from typing import Final, NamedTuple

from msgspec.structs import replace

from api.types.labels import BACKUP
from api.types.labelstate import BackupStatus, SlotStatus
from api.types.objects import Node, Service
from api.types.site import SiteBackup
from api.types.stacks import StackLock
from api.types.swarm import TaskSpec
from base.clock import NS
from manager.data import origins
from manager.data.records import stack_of
from manager.labels import backuppolicy
from manager.labels.backuppolicy import DAILY
from manager.labels.definitions import is_replicated
from manager.store.view import View
from manager.volumes.targets import is_ready

RECENT_NS: Final = 24 * 3600 * NS
"""`shoal site backup` leaves out data with a snapshot of this age or less."""
OVERDUE_NS: Final = 12 * 3600 * NS
"""After the scheduled time. The runs take turns, so the last one may start hours later."""


class Contents(NamedTuple):
    volumes: list[str]
    binds: dict[str, str]

    @property
    def places(self) -> set[str]:
        return {*self.volumes, *self.binds.values()}


def _mounted(service: Service, number: int, template: TaskSpec | None = None) -> Contents:
    return Contents(
        backuppolicy.volume_names(service, number, template), backuppolicy.bind_sources(service, number, template)
    )


def contents_of(view: View, service: Service, number: int, template: TaskSpec | None = None) -> Contents:
    """What the slot's next snapshot has. The default leaves out data that a label of another service covers, because
    that label says when its containers may be frozen, and where the data may be sent."""
    own = _mounted(service, number, template)
    if BACKUP in service.spec.labels:
        return own
    home, taken = service.slots[number].home, set()
    for other in view.all(Service):
        for other_number, slot in other.slots.items() if BACKUP in other.spec.labels else ():
            if slot.home == home and not slot.removed_at:
                taken |= _mounted(other, other_number).places
    volumes = [name for name in own.volumes if name not in taken]
    return Contents(volumes, {name: path for name, path in own.binds.items() if path not in taken})


def select_slots(view: View, service: Service) -> list[int]:
    """Those that are backed up: at scale 0, the slots that the service had. Replicas that share all their data get
    one backup, because each would freeze all of them."""
    started = {number: slot for number, slot in sorted(service.slots.items()) if slot.home}
    present = {number: slot for number, slot in started.items() if not slot.removed_at}
    first: dict[tuple[str, frozenset[str]], int] = {}
    for number, slot in (present or started).items():
        if places := contents_of(view, service, number).places:
            first.setdefault((slot.home, frozenset(places)), number)
    return list(first.values())


def is_suspended(view: View, service: Service) -> bool:
    restore = view.site_restore()
    is_held = restore is not None and service.id in restore.held  # its homes are lost nodes
    return is_held or not view.is_site or backuppolicy.find_older_node(view) is not None


def is_being_deployed(view: View, service: Service, now: int) -> bool:
    lock = view.get(StackLock, stack_of(service.spec))
    return lock is not None and bool(lock.revision) and now < lock.expires_at


def is_running(service: Service) -> bool:
    """Whether a default backup of the service is under way."""
    runs = (slot.backup.run_id for slot in service.slots.values() if slot.backup is not None)
    return BACKUP not in service.spec.labels and any(runs)


def is_requested(slot: SlotStatus, site: SiteBackup) -> bool:
    """Whether the last `shoal site backup` waits for this slot."""
    if slot.backup is None:
        return slot.created_at < site.requested_at
    return slot.backup.served_request != site.requested_at


def with_request(view: View, service: Service, number: int, status: BackupStatus, site: SiteBackup) -> BackupStatus:
    """Answer the last `shoal site backup`: a backup is due at once, unless the present data has a recent snapshot."""
    if status.run_id:
        return status  # its result decides
    slot, after = service.slots[number], replace(status, served_request=site.requested_at)
    if not is_requested(slot, site):
        return after
    contents, present = contents_of(view, service, number), origins.origins_of_slot(view, service, number)
    names = {*contents.volumes, *contents.binds} - set(status.left_out)
    has_all = all(origins.has_data(status.volumes, status.origins, name, present.get(name, "")) for name in names)
    is_recent = status.taken_at > site.requested_at - RECENT_NS or _is_final(slot, status)
    if status.snapshot and not status.error and has_all and is_recent:
        return after
    return replace(after, started_at=0)


def _is_final(slot: SlotStatus, status: BackupStatus) -> bool:
    """The data of a slot that was scaled away does not change."""
    return bool(status.snapshot) and 0 < slot.removed_at < status.taken_at


def may_start(view: View, service: Service, slot: SlotStatus, status: BackupStatus, now: int) -> bool:
    """For a run that is due. A node that is down is a fault of its own, so only a run that is due at once fails."""
    if is_being_deployed(view, service, now):
        return False
    return not status.started_at or (is_ready(view.get(Node, slot.home)) and not _is_final(slot, status))


def _iter_slots(view: View, services: Iterable[Service]) -> Iterator[tuple[Service, int, SlotStatus]]:
    for service in filter(backuppolicy.has_default, services):
        if not is_suspended(view, service):
            yield from ((service, number, service.slots[number]) for number in select_slots(view, service))


def list_pending(view: View, site: SiteBackup) -> list[str]:
    """The slots for which `shoal site backup` waits."""
    names = []
    for service, number, slot in _iter_slots(view, view.all(Service)):
        status = slot.backup
        if status is None and is_replicated(service.spec.labels):
            continue  # another member is backed up
        if is_requested(slot, site) or (status is not None and (status.run_id or not status.started_at)):
            names.append(f"{service.spec.name}.{number}")
    return sorted(names)


def find_failures(view: View, now: int) -> dict[str, str]:
    """By slot, why its default backup is missing."""
    failures = {}
    for service, number, slot in _iter_slots(view, view.all(Service)):
        status, name = slot.backup, f"{service.spec.name}.{number}"
        if status is None:
            continue
        last = max(status.taken_at, status.since, status.started_at if status.left_out and not status.run_id else 0)
        if status.error:
            failures[name] = status.error
        elif now > DAILY.next(last) + OVERDUE_NS and not _is_final(slot, status):
            failures[name] = "its backup is overdue"
    return dict(sorted(failures.items()))
