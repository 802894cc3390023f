"""The swarm's volumes as users see them: what the nodes have, joined with the managers' state. Pure."""

from collections.abc import Iterator, Mapping, Sequence

from msgspec.structs import replace

from api.rules.volumes.volumenames import is_bind_name, is_standby_copy_name, old_copy_name
from api.types.labels import COMPOSE_PROJECT_LABEL, STACK_LABEL
from api.types.labelstate import BackupStatus
from api.types.objects import Node, Service, Task
from api.types.volumeidentity import COPY_OF_LABEL, SNAPSHOT_LABEL
from api.types.volumelocations import NODE_IS
from api.types.volumepeers import Snapshot, VolumeInfo
from api.types.volumesets import OldCopy, OldCopyKind, Progress, Transfer, TransferKind, VolumeSet
from api.types.volumeviews import BackupView, CopyProgress, StandbyView, SwarmVolume, TransferView
from base.clock import NS, rfc3339nano
from manager.data import origins
from manager.data.membership import is_superseded, may_run, select_users
from manager.labels import backuppolicy
from manager.labels.volumelabels import volume_names
from manager.store.view import View
from manager.volumes.defaultbackups import describe_owners, find_owners
from manager.volumes.locations import find_constrained_services
from manager.volumes.problems import may_take_writes
from manager.volumes.repositorychecks import describe_damage
from manager.volumes.targets import list_move_targets
from manager.volumes.wayback import describe_way_back

UNCHECKED = "release 0.2.0 made or served this copy, so no checksums confirm it"


def time_text(ns: int) -> str:
    return rfc3339nano(ns) if ns else ""


def snapshot_time_text(snapshot: Snapshot) -> str:
    """In whole seconds, because programs may read it with a parser that refuses a fraction, such as that of jq."""
    return time_text(snapshot.time // NS * NS)


def list_volumes(view: View, inventories: Mapping[str, Sequence[VolumeInfo]]) -> list[SwarmVolume]:
    """`inventories`: of the nodes that answered. For the others, the volumes that the store knows are listed."""
    rows = {
        (node_id, volume.name): SwarmVolume(
            name=volume.name,
            node_id=node_id,
            node=view.node_name(node_id),
            driver=volume.driver,
            size=volume.size,
            empty=volume.empty,
            writers=volume.writers,
            path=volume.path,
            anonymous_mounts=_list_anonymous_mounts(view, volume),
            stack=volume.labels.get(STACK_LABEL, ""),
            project=volume.labels.get(COMPOSE_PROJECT_LABEL, ""),
            copy_of=volume.labels.get(COPY_OF_LABEL, ""),
            snapshot=volume.labels.get(SNAPSHOT_LABEL, "") if COPY_OF_LABEL in volume.labels else "",
        )
        for node_id, volumes in inventories.items()
        for volume in volumes
    }

    def row(node_id: str, name: str) -> SwarmVolume:
        unknown = SwarmVolume(name=name, node_id=node_id, node=view.node_name(node_id))
        return (
            rows.get((node_id, name), unknown) if node_id in inventories else rows.setdefault((node_id, name), unknown)
        )

    for volume_set in view.all(VolumeSet):
        if volume_set.members:
            for name in volume_set.missing:
                rows[volume_set.node_id, name] = row(volume_set.node_id, name)
    ranks: dict[tuple[str, str, str], tuple[bool, int]] = {}
    for service in view.all(Service):
        places = list(_iter_slot_places(view, service))
        if not places:
            mounted = volume_names(service, 1)
            for (_, name), listed_row in rows.items():
                if name in mounted:
                    listed_row.named_by = [*listed_row.named_by, service.spec.name]
        for node_id, number, label in places:
            slot = service.slots.get(number)
            names = [name for name in volume_names(service, number) if not is_superseded(service, number, name)]
            entries = {name: row(node_id, name) for name in names}
            # Two services may mount other directories at one path, or one directory at other paths.
            for name, path in backuppolicy.list_data_paths(service, number).items():
                unlisted = SwarmVolume(name=name, node_id=node_id, node=view.node_name(node_id), driver="bind")
                bound = (entry for entry in entries.values() if entry.path == path)  # a volume with the option `bind`
                entries[name] = next(bound, None) or rows.setdefault((node_id, path), replace(unlisted, path=path))
            covered = {*backuppolicy.volume_names(service, number), *backuppolicy.bind_sources(service, number)}
            present = (
                origins.origins_of_slot(view, service, number) if slot is not None and slot.backup is not None else {}
            )
            for name, entry in entries.items():
                entry.slots = list(dict.fromkeys([*entry.slots, label]))
                if slot is not None and slot.backup is not None and slot.home == node_id and name in covered:
                    backup = _backup_view(view, slot.backup, name, present.get(name, ""))
                    backup.shared = describe_owners(find_owners(view, service, number))
                    entry.backups = entry.backups | {label: backup}
                    # A slot that was scaled away keeps its last status, which says nothing about later backups.
                    rank = (not slot.removed_at, slot.backup.started_at)
                    if rank >= ranks.setdefault((node_id, entry.name, entry.path), rank):
                        entry.backup, ranks[node_id, entry.name, entry.path] = backup, rank
    for volume_set in view.all(VolumeSet):
        present, targets = origins.origins_of_set(volume_set), list_move_targets(view, volume_set)
        for entry in (row(volume_set.node_id, name) for name in volume_set.volumes if volume_set.members):
            entry.current, entry.owners = True, _slot_names(view, volume_set)
            entry.move_targets = targets
            entry.standby = _standby_view(view, volume_set, entry.name, present.get(entry.name, ""))
            entry.transfer = transfer_view(view, volume_set) if volume_set.transfer is not None else None
            entry.status = f"cannot move: {volume_set.blocked}" if volume_set.blocked else _describe_failure(volume_set)
            if wrong := volume_set.missing.get(entry.name):
                entry.status = f"the volume {wrong}"
        for other in volume_set.other_copies:
            kind = "earlier standby copy" if is_standby_copy_name(other.name) else "other data"
            row(other.node_id, other.name).status = f"{kind} of {', '.join(_slot_names(view, volume_set))}, not in use"
        for old, name in old_copies(volume_set):
            row(old.node_id, name).status = _describe_old_copy(old)
    return sorted(rows.values(), key=lambda entry: (not entry.slots, entry.name, entry.node))


def _list_anonymous_mounts(view: View, volume: VolumeInfo) -> dict[str, str]:
    mounts = {}
    for task_id, target in volume.task_mounts.items():
        task = view.get(Task, task_id)
        if task is not None and (service := view.get(Service, task.service_id)) is not None:
            mounts[f"{service.spec.name}.{task.slot}" if task.slot else service.spec.name] = target
    return mounts


def old_copies(volume_set: VolumeSet) -> Iterator[tuple[OldCopy, str]]:
    """Each volume that a transfer has replaced, under the name that it has now."""
    for old in volume_set.old_copies:
        if old.kind in (OldCopyKind.MOVED, OldCopyKind.REPLACED):
            for name in old.volumes:
                yield old, old_copy_name(name, old.generation) if old.set_aside else name


def _iter_slot_places(view: View, service: Service) -> Iterator[tuple[str, int, str]]:
    """Each slot's node, number and name."""
    if not service.spec.task_template.container_spec.mounts:
        return
    places = {(slot.home, number) for number, slot in service.slots.items() if slot.home}
    homed = {number for _, number in places}
    places |= {(t.node_id, t.slot) for t in view.tasks_of_service(service.id) if may_run(t) and t.slot not in homed}
    for node_id, number in sorted(places):
        yield node_id, number, f"{service.spec.name}.{number}" if number else service.spec.name


def _describe_failure(volume_set: VolumeSet) -> str:
    failed = [outcome for outcome in volume_set.outcomes[-1:] if outcome.error and volume_set.transfer is None]
    return f"the last {failed[0].kind.value} did not finish: {failed[0].error}" if failed else ""


def _slot_names(view: View, volume_set: VolumeSet) -> list[str]:
    return [f"{member.service}.{member.slot}" for member in select_users(view, volume_set)]


def _describe_old_copy(old: OldCopy) -> str:
    if old.kind is OldCopyKind.MOVED:
        return f"old copy, kept until {time_text(old.expires_at)[:16].replace('T', ' ')} UTC"
    return "old copy, kept until you remove it"


def _progress_view(progress: Progress) -> CopyProgress | None:
    if not progress.total_bytes:
        return None
    return CopyProgress(copied_bytes=progress.copied_bytes, total_bytes=progress.total_bytes)


def _find_slot_ahead(view: View, status: BackupStatus) -> str:
    """The slot whose run has the turn at the repository before this one."""
    if not status.copied_at:
        return ""
    runs = (
        (slot.backup.copied_at, f"{service.spec.name}.{number}")
        for service in view.all(Service)
        for number, slot in service.slots.items()
        if slot.backup and slot.backup.repository == status.repository and 0 < slot.backup.copied_at < status.copied_at
    )
    return min(runs, default=(0, ""))[1]


def _backup_view(view: View, status: BackupStatus, volume: str, origin: str) -> BackupView:
    ahead, error = _find_slot_ahead(view, status), status.error or status.lacking.get(volume, "")
    # restic does not store again what it believes to have, so a new snapshot shares the damage.
    if not error and status.snapshot and (damage := describe_damage(view, status)):
        error = f"snapshot {status.snapshot} was made, but may not restore: {damage}"
    names = [] if is_bind_name(volume) and not status.origins else status.volumes  # 0.4.0 recorded no directories
    if not origins.has_data(names, status.origins, volume, origin):
        status = replace(status, snapshot="", taken_at=0, freeze_ns=0, notice="")  # that snapshot is of other data
    progress = Progress(copied_bytes=status.copied_bytes, total_bytes=status.total_bytes)
    return BackupView(
        snapshot=status.snapshot,
        time=time_text(status.taken_at),
        freeze_seconds=status.freeze_ns / NS,
        error=error,
        running=bool(status.run_id) and not status.checking,
        progress=_progress_view(progress) if status.run_id else None,
        waiting=status.waiting or (f"{ahead} uses the repository" if ahead else ""),
        warning=status.notice,
        checking=status.checking,
        checked=time_text(status.checked_at),
        check_error=status.check_error,
        started=time_text(status.started_at),
    )


def _standby_view(view: View, volume_set: VolumeSet, volume: str, origin: str) -> StandbyView | None:
    standby = volume_set.standby
    if standby is None:
        return None
    if not origins.has_data(standby.volumes, standby.origins, volume, origin):
        standby = replace(standby, taken_at=0, freeze_ns=0)
    node_id = standby.node_id or standby.target
    return StandbyView(
        node=view.node_name(node_id) if node_id else "",
        time=time_text(standby.taken_at),
        freeze_seconds=standby.freeze_ns / NS,
        error=standby.error,
        progress=_progress_view(standby.progress),
    )


def transfer_view(view: View, volume_set: VolumeSet) -> TransferView:
    transfer, standby = volume_set.transfer, volume_set.standby
    assert transfer is not None
    return TransferView(
        id=transfer.id,
        kind=transfer.kind.value,
        state=transfer.phase.value,
        source=view.node_name(volume_set.node_id),
        source_has_left=view.get(Node, volume_set.node_id) is None,
        target=view.node_name(transfer.target),
        volumes=volume_set.volumes,
        slots=_slot_names(view, volume_set),
        progress=_progress_view(transfer.progress),
        message=transfer.waiting,
        lost_since=time_text(standby.taken_at) if standby and transfer.kind is TransferKind.FAILOVER else "",
        old_copies=[old_copy_name(name, transfer.generation) for name in volume_set.volumes],
        warning="; ".join(_transfer_warnings(view, volume_set, transfer)),
        way_back=describe_way_back(view, volume_set),
    )


def _transfer_warnings(view: View, volume_set: VolumeSet, transfer: Transfer) -> Iterator[str]:
    if transfer.kind is TransferKind.FAILOVER and may_take_writes(view, volume_set):
        yield (
            f"{view.node_name(volume_set.node_id)} may still take writes, because its task is not known to have ended. "
            "Switch it off, or those writes are missing too"
        )
    if transfer.kind is TransferKind.FAILOVER and volume_set.standby is not None and volume_set.standby.unchecked:
        yield UNCHECKED
    if transfer.kind is TransferKind.FAILOVER and (missing := origins.missing_in_standby(view, volume_set)):
        yield f"the standby copy lacks the present data of volume {', '.join(missing)}"
    if transfer.kind is TransferKind.FAILOVER and _predates_restore(volume_set):
        yield "the standby copy is older than the last restore, so it has the data that the restore replaced"
    if transfer.target == volume_set.node_id:
        return
    # The managers cannot tell a constraint of an earlier `shoal deploy` from one that the user has written.
    for service in find_constrained_services(view, volume_set, volume_set.node_id):
        yield (
            f"the constraint {NODE_IS}{volume_set.node_id} of {service.spec.name} becomes {NODE_IS}{transfer.target}. "
            "If your Compose file has it, change it there too"
        )


def _predates_restore(volume_set: VolumeSet) -> bool:
    standby = volume_set.standby
    restores = [outcome for outcome in volume_set.outcomes if outcome.kind is TransferKind.RESTORE]
    return standby is not None and any(
        not outcome.error and outcome.ended_at > standby.taken_at for outcome in restores
    )


def find_transfer(view: View, transfer_id: str) -> TransferView | None:
    for volume_set in view.all(VolumeSet):
        if volume_set.transfer is not None and volume_set.transfer.id == transfer_id:
            return transfer_view(view, volume_set)
        for outcome in volume_set.outcomes:
            if outcome.id == transfer_id:
                return TransferView(
                    id=outcome.id,
                    kind=outcome.kind.value,
                    state="failed" if outcome.error else "done",
                    target=view.node_name(outcome.target),
                    volumes=volume_set.volumes,
                    message=outcome.error,
                )
    return None
