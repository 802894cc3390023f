"""When the site's default backs up a slot, and which of its data. Pure. `backups.py` runs these as any other backup."""

import posixpath
from collections.abc import Iterable, Iterator, Mapping
from functools import partial
from typing import Final, NamedTuple

from api.rules.labels.backuplabels import included_binds
from api.rules.volumes.volumenames import bind_name
from api.types.labels import BACKUP
from api.types.labelstate import BackupStatus, SlotStatus
from api.types.mountsharing import place_of
from api.types.objects import Node, Service
from api.types.stacks import StackLock
from api.types.swarm import TaskSpec
from api.types.volumeorders import VolumeReport
from base.clock import NS
from manager.data.records import stack_of
from manager.labels import backuppolicy
from manager.labels.backuppolicy import DAILY
from manager.labels.definitions import is_replicated
from manager.store.view import View
from manager.volumes.targets import is_ready

RETRY_NS: Final = 3600 * NS
ATTEMPTS_MAX: Final = 3
"""For one night, of backups that lack data, or fail after their local copy has begun. Each attempt loads the node."""
SMALL_BYTES: Final = 16 << 20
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
    that label says when its containers may be frozen, and where the data may be sent. Other shared data
    belongs to its oldest service and first slot, because each backup of it freezes all its users."""
    own = _mounted(service, number, template)
    taken = _find_taken(view, service, number, own.places)
    volumes = [name for name in own.volumes if name not in taken]
    return Contents(volumes, {name: path for name, path in own.binds.items() if path not in taken})


def select_further_paths(service: Service, contents: Contents) -> dict[str, str]:
    """As `BackupOrder.paths`: those that are neither named by a label, nor the project's paths of a default backup."""
    labels = service.spec.labels
    if BACKUP in labels:
        named = set(map(bind_name, included_binds(labels)))
        return {name: path for name, path in contents.binds.items() if name not in named}
    is_of_project = partial(backuppolicy.is_project_path, service)
    return {name: path for name, path in contents.binds.items() if not is_of_project(posixpath.normpath(path))}


def describe_lacking(service: Service, number: int) -> str:
    """Why the slot's last backup has left out data that it should still have; empty if it has not."""
    status = service.slots[number].backup
    if status is None or not status.lacking:
        return ""
    volumes, binds = _mounted(service, number)
    return "; ".join(reason for name, reason in sorted(status.lacking.items()) if name in volumes or name in binds)


def find_owners(view: View, service: Service, slot: int = 0) -> dict[str, str]:
    """By the names in a snapshot, the other services that back up data of this slot, or of any slot."""
    owners: dict[str, str] = {}
    for number in find_slots_with_data(service):
        if slot in (0, number):
            own = _mounted(service, number)
            taken = _find_taken(view, service, number, own.places)
            places = {name: name for name in own.volumes} | own.binds
            owners |= {name: taken[place] for name, place in places.items() if place in taken}
    return {name: owner for name, owner in owners.items() if owner != service.spec.name}


def describe_owners(owners: Mapping[str, str]) -> str:
    return ", ".join(f"{name} is in the backups of {owner}" for name, owner in sorted(owners.items()))


def list_stopped_users(view: View, service: Service, number: int) -> list[Service]:
    """The stopped services that have the slot's data, which may include its own."""
    others = [other for other in view.all(Service) if other.stopped_at and other.id != service.id]
    places, home = _mounted(service, number).places if others else set(), service.slots[number].home
    sharing = [
        other
        for other in others
        if any(slot.home == home and places & _mounted(other, its).places for its, slot in other.slots.items())
    ]
    return [service, *sharing] if service.stopped_at else sharing


def _find_taken(view: View, service: Service, number: int, places: set[str]) -> dict[str, str]:
    """By place, the service whose slot comes first."""
    if BACKUP in service.spec.labels:
        return {}
    home = service.slots[number].home
    earlier: list[tuple[Service, int]] = []
    for listed in view.all(Service):
        other = service if listed.id == service.id else listed
        # A shortcut: this runs for each pair of services.
        mounts = other.spec.task_template.container_spec.mounts
        sources = (mount.source if mount.type == "bind" else place_of(mount) for mount in mounts)
        if not any(source in places or "{{" in source for source in sources):
            continue
        for other_number, slot in find_slots_with_data(other).items():
            if slot.home == home and _comes_first(other, other_number, service, number):
                earlier.append((other, other_number))
    earlier.sort(key=lambda one: (BACKUP not in one[0].spec.labels, one[0].meta.created_at, one[0].id), reverse=True)
    return {place: other.spec.name for other, its_number in earlier for place in _mounted(other, its_number).places}


def _comes_first(other: Service, other_number: int, service: Service, number: int) -> bool:
    if BACKUP in other.spec.labels:
        return not other.slots[other_number].removed_at
    if is_replicated(other.spec.labels):
        return False  # only one of its members is backed up
    return (other.meta.created_at, other.id, other_number) < (service.meta.created_at, service.id, number)


def find_slots_with_data(service: Service) -> dict[int, SlotStatus]:
    """At scale 0, the slots that the service had: `shoal run` can still write there."""
    started = {number: slot for number, slot in sorted(service.slots.items()) if slot.home}
    return {number: slot for number, slot in started.items() if not slot.removed_at} or started


def select_slots(view: View, service: Service) -> list[int]:
    """Those that are backed up."""
    return [number for number in find_slots_with_data(service) if contents_of(view, service, number).places]


def is_suspended(view: View, service: Service) -> bool:
    restore = view.site_restore()
    is_held = restore is not None and service.id in restore.held  # its homes are lost nodes
    return is_held or not view.is_site


def is_being_deployed(view: View, service: Service, now: int) -> bool:
    lock = view.get(StackLock, stack_of(service.spec))
    return lock is not None and bool(lock.revision) and now < lock.expires_at


def is_running(service: Service) -> bool:
    """Whether a default backup of the service is under way."""
    runs = (slot.backup.run_id for slot in service.slots.values() if slot.backup is not None)
    return BACKUP not in service.spec.labels and any(runs)


def keeps_others_waiting(service: Service) -> bool:
    """Default backups run one after another, to spare the nodes. But the next one can make its copy while a small one
    waits for restic."""
    runs = (slot.backup for slot in service.slots.values() if slot.backup is not None and slot.backup.run_id)
    return BACKUP not in service.spec.labels and any(not run.copied_at or run.total_bytes > SMALL_BYTES for run in runs)


def count_attempts(status: BackupStatus, report: VolumeReport) -> int:
    """`BackupStatus.attempts` after a run. A freeze that has timed out would do so again, so it ends the attempts."""
    has_failed = report.error and report.has_copied and not report.snapshot
    if not has_failed and not report.lacking:
        return 0
    return ATTEMPTS_MAX if report.freeze_timed_out else status.attempts % ATTEMPTS_MAX + 1


def is_retried_for_data(service: Service, number: int, status: BackupStatus, keep: Mapping[str, int]) -> bool:
    """Whether a backup is repeated for what it has left out. With `last`, retries would displace older snapshots."""
    return 0 < status.attempts < ATTEMPTS_MAX and "last" not in keep and bool(describe_lacking(service, number))


def may_start(view: View, service: Service, slot: SlotStatus, status: BackupStatus, now: int) -> bool:
    """For a run that is due. A node that is down is a fault of its own, so only a run that is due at once fails."""
    if is_being_deployed(view, service, now):
        return False
    return not status.started_at or is_ready(view.get(Node, slot.home))


def _iter_slots(view: View, services: Iterable[Service]) -> Iterator[tuple[Service, int, SlotStatus]]:
    for service in filter(backuppolicy.has_default, services):
        if not is_suspended(view, service):
            yield from ((service, number, service.slots[number]) for number in select_slots(view, service))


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
        elif now > DAILY.next(last) + OVERDUE_NS:
            failures[name] = "its backup is overdue"
    return dict(sorted(failures.items()))
