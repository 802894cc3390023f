"""The record of a service's data through the service's creation, its changes and its removal. Pure.

A record keeps the last 20 paths that the service has dropped. It also keeps a path that has become read-only. Such a
service gets no label `shoal.volumes`, so a location keeps it on its node. Only the plan compares read-only mounts and
subpaths, so they cause no fault.
"""

from collections.abc import Iterable, Iterator, Sequence
from typing import Final

from msgspec.structs import replace

from api.types.datarecords import DataRecord, Grant, RecordedMount
from api.types.labels import STACK_LABEL
from api.types.lease import is_exclusive
from api.types.mountsharing import is_anonymous, repository_of
from api.types.objects import Node, Service, TaskState
from api.types.stacks import ONE_OFF_LABEL, Result, StackLock, StackRevision
from api.types.swarm import IMAGE_ID_LABEL, MONITOR_NS, ServiceSpec
from api.types.volumelocations import DataLocation, location_id
from api.types.volumesets import VolumeSet
from manager.data.mountindex import MountIndex
from manager.data.places import is_path, name_for_slot, places_of, replicas_of
from manager.labels.definitions import stays_with_data
from manager.labels.volumelabels import has_move_policy
from manager.spec import updatestatus
from manager.store.view import View

KEPT_MAX: Final = 20
"""Of the places that a mount has left, and of the mounts that a spec has dropped."""


def mounts_of(spec: ServiceSpec, recorded: Iterable[RecordedMount] = ()) -> list[RecordedMount]:
    """Return the writable mounts, and the read-only ones at the paths of `recorded`, to which the service has written.

    Only the nodes' own disks can be asked whether they have data, so shared storage is not recorded.
    """
    written_targets = {mount.target for mount in recorded}
    return [
        RecordedMount(
            target=place.target, place=place.name, is_anonymous=is_anonymous(place.mount), subpath=place.subpath
        )
        for place in places_of(spec)
        if place.is_local and ONE_OFF_LABEL not in spec.labels
        if not place.mount.read_only or place.target in written_targets
    ]


def select_lasting_mounts(record: DataRecord) -> list[RecordedMount]:
    """Return the mounts that a deployment drops without a successor. They stay recorded, so that the next volume at
    such a path is compared with their data."""
    accepted = record.accepted or []
    targets = {mount.target for mount in accepted}
    continuing = {name_for_slot(place, 1) for mount in accepted for place in (mount.place, *mount.left)}
    dropped = [mount for mount in record.mounts if mount.target not in targets]
    return [mount for mount in dropped if name_for_slot(mount.place, 1) not in continuing][-KEPT_MAX:]


def image_of(spec: ServiceSpec) -> str:
    """As `DataRecord.image`."""
    template = spec.task_template
    is_built = template.pinned_image is not None or IMAGE_ID_LABEL in template.container_spec.labels
    return "" if is_built else repository_of(template)


def record_of_spec(spec: ServiceSpec) -> DataRecord:
    """All that a spec shows by itself."""
    return DataRecord(mounts=mounts_of(spec), replicas=replicas_of(spec), image=image_of(spec))


def record_of(service: Service) -> DataRecord:
    """A service without data has no stored record. Neither has any service under a leader of release 0.4.0."""
    return service.data or record_of_spec(service.spec)


def stack_of(spec: ServiceSpec) -> str:
    return spec.labels.get(STACK_LABEL, "")


def last_deployment(view: View, stack: str) -> StackRevision | None:
    """The last one that has not failed. A revision that a deployment has only found is none."""
    deployments = [
        revision
        for revision in view.all(StackRevision)
        if revision.stack == stack and revision.result in (Result.SUCCEEDED, Result.SUBMITTED)
    ]
    return max(deployments, key=lambda revision: revision.number, default=None)


def continue_mount(mount: RecordedMount, earlier: RecordedMount) -> RecordedMount:
    """`mount` as the present form of the data that `earlier` has recorded."""
    left = dict.fromkeys([earlier.place, *earlier.left])
    return replace(mount, left=[place for place in left if not is_same(place, mount.place)][:KEPT_MAX])


def is_same(place: str, other: str) -> bool:
    """A name may get or lose its template while the first replica keeps its data."""
    return name_for_slot(place, 1) == name_for_slot(other, 1)


# --- changes of a service ---------------------------------------------------------------------------------------------


def admit_service(view: View, before: Service | None, after: Service, command: str) -> Service:
    """`after` with its record. Every command that creates or updates a service goes through here.

    Nothing is refused: `shoal deploy` has been checked before, and `docker` commands keep Docker's meaning.
    """
    spec, is_new = after.spec, before is None
    if before is None:
        record = _record_of_new_service(view, spec)
    elif before.data is None and mounts_of(before.spec):
        return after  # the migration has yet to make its record
    else:
        record = before.data or DataRecord(replicas=replicas_of(spec))
        if _strictness_of(spec) > _strictness_of(before.spec):
            # A user may add the label after a second writer, to prevent the next one.
            record = replace(record, replicas_share=False)
    if not mounts_of(spec, record.mounts) and (is_new or after.data is None):
        return after
    record = _with_added_paths(record, spec, accepts=False)
    if stack_of(spec):
        grants = dict.fromkeys([*record.grants, *_grants_of_command(view, spec, command)])
        record = replace(record, grants=list(grants), command=command)
    return replace(after, data=replace(record, image=image_of(spec)))


def _strictness_of(spec: ServiceSpec) -> tuple[bool, bool]:
    return is_exclusive(spec.labels), has_move_policy(spec.labels)


def _record_of_new_service(view: View, spec: ServiceSpec) -> DataRecord:
    lock = view.get(StackLock, stack_of(spec))
    record = lock.records.get(spec.name) if lock is not None else None
    if record is None:
        removed = removed_records(view, stack_of(spec))
        own = removed[spec.name].removed if spec.name in removed else None
        earlier = MountIndex(mount for row in removed.values() if row.removed for mount in row.removed.mounts)
        mounts = [_inherit_mount(mount, earlier) for mount in mounts_of(spec)]
        record = replace(own or DataRecord(), mounts=mounts, accepted=None, replicas=replicas_of(spec))
    return replace(record, replicas_share=_has_shared_volume(view, spec))


def _inherit_mount(mount: RecordedMount, earlier: MountIndex) -> RecordedMount:
    """A service that mounts the data of a removed one continues it, also if it names a place that the data has left."""
    newer = earlier.having_left(mount.place)
    same = earlier.with_place(mount.place)
    if same is not None and (newer is None or earlier.at(mount.target) is not newer):
        return continue_mount(mount, same)
    return newer if newer is not None and newer.target == mount.target else mount


def _has_shared_volume(view: View, spec: ServiceSpec) -> bool:
    """Whether several replicas of one earlier service have had one of its volumes."""
    volumes = {mount.place for mount in mounts_of(spec)}
    for volume_set in view.all(VolumeSet):
        services = [member.service for member in volume_set.members]
        if not volumes.isdisjoint(volume_set.volumes) and len(set(services)) < len(services):
            return True
    return False


def _grants_of_command(view: View, spec: ServiceSpec, command: str) -> Iterator[Grant]:
    """Services of a stack that one command starts on the same data are in one file."""
    own = {mount.place for mount in mounts_of(spec)}
    if not command or not replicas_of(spec):
        return
    for other in view.all(Service):
        if other.data is None or other.data.command != command or other.spec.name == spec.name:
            continue
        if stack_of(other.spec) == stack_of(spec) and replicas_of(other.spec):
            shared = own.intersection(mount.place for mount in mounts_of(other.spec))
            yield from (Grant(place=place, service=other.spec.name) for place in sorted(shared))


def _with_added_paths(record: DataRecord, spec: ServiceSpec, *, accepts: bool) -> DataRecord:
    """The record with the paths that the spec adds. A path that it drops stays, so two commands cannot do what one may
    not. `accepts`: the user has named the data of the spec."""
    mounts = mounts_of(spec)
    comparison = _Comparison(record, spec)
    recorded = {mount.target: mount for mount in record.mounts}
    accepted = _places_by_target(record.accepted or [])
    for mount in mounts:
        earlier = comparison.find_replaced_mount(mount)
        if mount.target in accepted and mount.target not in recorded and earlier is None and not accepts:
            continue  # it is recorded once its version has run, so that a version that fails leaves nothing behind
        if earlier is None:
            recorded[mount.target] = continue_mount(mount, comparison.find_same_data(mount) or mount)
        elif accepts or not _needs_consent(record, spec, mount):
            recorded.pop(earlier.target, None)
            recorded[mount.target] = continue_mount(mount, earlier)
    return replace(record, mounts=list(recorded.values())[-KEPT_MAX - len(mounts) :])


class _Comparison:
    """Compares the mounts of a spec with a record."""

    def __init__(self, record: DataRecord, spec: ServiceSpec) -> None:
        mounted = {mount.place for mount in mounts_of(spec, record.mounts)}
        self._recorded = MountIndex(record.mounts)
        self._given_up = MountIndex(mount for mount in record.mounts if mount.place not in mounted)

    def find_same_data(self, mount: RecordedMount) -> RecordedMount | None:
        """Return the recorded form of this data, which may have been at another path."""
        at_path = self._recorded.at(mount.target)
        if at_path is not None and is_same(at_path.place, mount.place):
            return at_path
        return self._recorded.with_place(mount.place)

    def find_replaced_mount(self, mount: RecordedMount) -> RecordedMount | None:
        """Return the other data in whose place the spec has this mount."""
        # The path decides, wherever the mount's volume was before.
        if (at_path := self._recorded.at(mount.target)) is not None:
            return None if is_same(at_path.place, mount.place) else at_path
        if self.find_same_data(mount) is not None:
            return None
        # A new major version may mount its data a level higher.
        return self._given_up.having_left(mount.place) or self._given_up.find_overlapping(mount.target)


def _needs_consent(record: DataRecord, spec: ServiceSpec, mount: RecordedMount) -> bool:
    """Only `shoal deploy` and `shoal volume adopt` can give it. Services for which neither works are as in Docker."""
    return record.is_from_file or (stays_with_data(spec.labels) and not is_path(mount.place))


def adopt_volumes(service: Service) -> Service:
    """The service once a user has named the volumes of its spec as its data."""
    if service.data is None:
        return service
    return replace(service, data=replace(_with_added_paths(service.data, service.spec, accepts=True), accepted=None))


def unaccepted_changes(service: Service) -> Iterator[tuple[RecordedMount, RecordedMount]]:
    """For each path at which the spec has other data than the record: the recorded mount, and that of the spec."""
    record = record_of(service)
    mounts = mounts_of(service.spec)
    comparison = _Comparison(record, service.spec)
    accepted = _places_by_target(record.accepted or [])
    for mount in mounts:
        is_accepted = is_same(accepted.get(mount.target, ""), mount.place)
        if not is_accepted and (earlier := comparison.find_replaced_mount(mount)) is not None:
            yield earlier, mount


def settle_after_update(view: View, service: Service, *, has_run: bool) -> Service:
    """The service once its update is over. The accepted mounts become the present ones if it `has_run` with them. Until
    then, a rollback returns to data that it has not left, and ends the consent."""
    record, status = service.data, service.update_status
    if record is None or record.accepted is None or (status is not None and status.state not in updatestatus.OVER):
        return service
    wanted = [task.spec for task in view.tasks_of_service(service.id) if task.wanted]
    specs = [service.spec, *(replace(service.spec, task_template=template) for template in wanted)]
    accepted = _places_by_target(record.accepted)
    have_them = [_places_by_target(mounts_of(spec, record.accepted)) == accepted for spec in specs]
    if not any(have_them):
        # An automatic rollback keeps no previous spec, so only the tasks show what was tried.
        earlier = [replace(service.spec, task_template=task.spec) for task in view.tasks_of_service(service.id)]
        tried = [mount for spec in (*earlier, service.previous_spec or service.spec) for mount in mounts_of(spec)]
        return replace(service, data=_without_consent(record, tried))
    if not has_run or not all(have_them):
        return service
    mounts = [*select_lasting_mounts(record), *record.accepted]
    return replace(service, data=replace(record, mounts=mounts, accepted=None))


def _places_by_target(mounts: Sequence[RecordedMount]) -> dict[str, str]:
    return {mount.target: mount.place for mount in mounts}


def _without_consent(record: DataRecord, tried: Sequence[RecordedMount]) -> DataRecord:
    """After a change of data has failed. Its task has created the new volume, which must not pass for one that the user
    has prepared. `tried`: the mounts of the version that has failed."""
    tried_places = {mount.place for mount in tried}
    failed = MountIndex(mount for mount in record.accepted or () if mount.place in tried_places)
    mounts = []
    for mount in record.mounts:
        successor = failed.having_left(mount.place)
        places = [successor.place] if successor is not None else []
        mounts.append(replace(mount, left=list(dict.fromkeys([*places, *mount.left]))[:KEPT_MAX]))
    return replace(record, mounts=mounts, accepted=None)


def proven_at(view: View, service: Service) -> int | None:
    """When a task that runs now has run for longer than one that fails at its start. None if no task runs."""
    tasks = view.tasks_of_service(service.id)
    running = [task.status.ran_at for task in tasks if task.wanted and task.status.state is TaskState.RUNNING]
    return min(running) + MONITOR_NS if running else None


# --- removed services -------------------------------------------------------------------------------------------------


def record_after_removal(view: View, service: Service) -> DataLocation | None:
    """The row that keeps the record of a service that is being removed; None if it had no data."""
    record = service.data
    if record is None or not record.mounts:
        return None
    record = _without_consent(record, mounts_of(service.spec) if proven_at(view, service) is None else [])
    stack, name, first = stack_of(service.spec), service.spec.name, service.slots.get(1)
    identifier = location_id(stack, f"service {name}")  # no volume has a space in its name
    row = view.get(DataLocation, identifier) or DataLocation(id=identifier, stack=stack, name=name, node_id="")
    record = replace(record, command="", awaited_restore=awaits_restore(view, service))
    record = replace(record, had_lost_members=has_lost_members(view, name))
    return replace(row, node_id=first.home if first is not None else "", removed=record)


def has_lost_members(view: View, name: str) -> bool:
    """Return whether a member of this replicated service has its volumes on a node that has left the swarm."""
    return any(
        volume_set.membership is not None
        and volume_set.membership.owner.service == name
        and view.get(Node, volume_set.node_id) is None
        for volume_set in view.all(VolumeSet)
    )


def awaits_restore(view: View, service: Service) -> bool:
    restore = view.site_restore()
    return restore is not None and service.id in restore.held


def removed_records(view: View, stack: str) -> dict[str, DataLocation]:
    """By the names of the stack's removed services, the latest first."""
    rows = [row for row in view.all(DataLocation) if row.stack == stack and row.removed is not None]
    rows.sort(key=lambda row: row.meta.version, reverse=True)
    return {row.name: row for row in rows if view.service_named(row.name) is None}


def is_remembered(view: View, service: str) -> bool:
    """Whether a removed service was one of `shoal deploy`, whose data stays until a user names it for removal."""
    return any(row.name == service and row.removed and row.removed.is_from_file for row in view.all(DataLocation))


def left_volumes(service: Service, slot: int) -> set[str]:
    """Those that the slot has left with consent, and does not mount again."""
    left = {name_for_slot(place, slot) for mount in record_of(service).mounts for place in mount.left}
    return left - {name_for_slot(mount.place, slot) for mount in mounts_of(service.spec)}
