"""What a restore brings back of the services' data, and what it does not. Pure.

A restore asks this about the state in the backup. The site's report asks it about the present state, so that whatever a
restore would lack is named while the site still runs.
"""

import posixpath
from collections.abc import Collection, Iterator, Mapping, Sequence
from typing import Final, NamedTuple

from msgspec.structs import replace

from api.errors import InvalidArgument
from api.rules.labels import backuplabels
from api.rules.specs import templates
from api.rules.volumes.datamounts import is_data
from api.rules.volumes.volumenames import bind_name
from api.types.labels import BACKUP
from api.types.mountsharing import has_path, is_local_volume, is_system_path, place_of
from api.types.objects import Service
from api.types.site import (
    DECLARED_DISPOSABLE,
    EXTERNAL,
    NO_BACKUP,
    NO_DATA,
    RESTORE,
    SCALED_AWAY,
    SCHEDULED,
    SET_UP_HINT,
)
from api.types.swarm import Mount
from api.types.volumepeers import Snapshot
from api.types.volumesets import Member
from manager.labels import backuppolicy, disposable, volumelabels
from manager.labels.definitions import is_replicated
from manager.site import contents, data
from manager.site.data import NodePlace, Source
from manager.store.view import View

Snapshots = Mapping[str, Sequence[Snapshot]]
"""By service name, those in the service's repository."""

ADD_LABEL: Final = f"add the label {BACKUP}=@daily"
_NAME_IT: Final = f"mount a named volume there, and {ADD_LABEL}"
_UNSUPPORTED: Final = "keep it in a plain named volume of a replicated service, which can have backups"
_HAS_ENDED: Final = "a restore leaves out a service that has ended, so mount the data in one that has backups"
_NO_DATA: Final = "it is the host's own, a text file in git, a socket, or on shared storage"
_TEMPORARY: Final = ("/tmp", "/var/tmp")


class Use(NamedTuple):
    """A mount of one slot. The tasks of a global service, and those that have not started, have the slot 0."""

    service: Service
    slot: int
    mount: Mount

    @property
    def member(self) -> Member:
        return Member(service=self.service.spec.name, slot=self.slot)


class Piece(NamedTuple):
    """A volume or a directory, and what a restore does about it."""

    name: str
    """For users, with its kind."""
    uses: list[Use]
    state: str
    hint: str = ""
    """How to protect it."""
    place: NodePlace | None = None
    """None if no service waits for it in a restore."""
    source: Source | None = None

    @property
    def services(self) -> list[str]:
        return sorted({use.service.spec.name for use in self.uses})


def assess_data(
    view: View, snapshots: Snapshots, owners: Sequence[str], present: Collection[Member] = ()
) -> list[Piece]:
    """All data that the services' mounts and images declare.

    Args:
        owners: as for `data.source_of`.
        present: the slots whose volumes the new swarm has already.
    """
    places = data.list_places(view)
    pieces = [_assess_place(view, place, members, snapshots, owners) for place, members in places.items()]
    placed = {(use.service.id, use.mount.target) for piece in pieces for use in piece.uses}
    restored = {service.id for service in contents.restored_services(view)}
    for service in contents.lasting_services(view):
        for mount in _data_mounts(view, service):
            use = Use(service, 0, mount)
            if mount.type == "volume" and not mount.source:
                pieces.append(_make_uncovered_piece(f"anonymous volume at {mount.target}", [use], NO_BACKUP, _NAME_IT))
            elif mount.type == "volume" and not is_local_volume(mount):
                pieces.append(
                    _make_uncovered_piece(_describe_mount(mount), [use], EXTERNAL, "back it up on its own storage")
                )
            elif service.id not in restored:
                if not mount.read_only and not _places_of_tasks(view, service, mount) <= places.keys():
                    pieces.append(_make_uncovered_piece(_describe_mount(mount), [use], NO_BACKUP, _HAS_ENDED))
            elif (service.id, mount.target) in placed:
                pieces += _assess_removed_slots(service, mount)
            elif not mount.read_only and not (
                _is_scheduled(use) and backuppolicy.has_backups(view, service)
            ):  # it has not started yet
                pieces.append(_without_snapshot(view, _describe_mount(mount), [use]))
    return _without_copies(pieces, present)


def _without_copies(pieces: list[Piece], present: Collection[Member]) -> list[Piece]:
    """Of a replicated service, a restore needs one member's volumes: those that have survived, or else those with the
    newest snapshot. The program fills the others."""
    ranks: dict[str, list[tuple[bool, int, bool, int]]] = {}
    for piece in filter(_is_of_member, pieces):
        use = piece.uses[0]
        slot = use.service.slots.get(use.slot)
        time = piece.source.snapshot.time if piece.source is not None else -1
        is_backed_up = slot is not None and slot.backup is not None
        if piece.place is not None:
            ranks.setdefault(use.service.id, []).append((use.member in present, time, is_backed_up, -use.slot))
    seeds = {service_id: -max(own)[-1] for service_id, own in ranks.items()}

    def is_needed(piece: Piece) -> bool:
        use = piece.uses[0]
        return use.member in present or use.slot == seeds.get(use.service.id, use.slot)

    return [piece for piece in pieces if not _is_of_member(piece) or is_needed(piece)]


def _is_of_member(piece: Piece) -> bool:
    """Whether it is a volume that one member of a replicated service has for itself."""
    use = piece.uses[0]
    is_own = all(other.member == use.member for other in piece.uses)
    return is_own and is_replicated(use.service.spec.labels) and is_local_volume(use.mount)


def assess_from_store(view: View) -> list[Piece]:
    """`assess_data` with the snapshots that the store knows."""
    recorded: dict[str, list[Snapshot]] = {}
    for service in view.all(Service):
        if not backuppolicy.has_backups(view, service):
            continue
        name = service.spec.name
        for number, slot in service.slots.items():
            if slot.backup is not None and slot.backup.snapshot:
                # Releases before 0.4.0 did not record the volumes.
                volumes = slot.backup.volumes or volumelabels.volume_names(service, number)
                snapshot = Snapshot(
                    id="", name=f"{name}.{number}", time=0, volumes=volumes, origins=slot.backup.origins
                )
                recorded.setdefault(name, []).append(snapshot)
    return assess_data(view, recorded, [""])


def _assess_place(
    view: View, place: NodePlace, members: Sequence[Member], snapshots: Snapshots, owners: Sequence[str]
) -> Piece:
    uses = []
    for member in members:
        service = view.service_named(member.service)
        assert service is not None
        mounts = contents.proven_spec(view, service).task_template.container_spec.mounts
        own = [use for mount in mounts if _expand_place_name(use := Use(service, member.slot, mount)) == place.name]
        unmounted = Mount(type="bind" if place.is_directory else "volume", source=place.name)
        uses += own or [Use(service, member.slot, unmounted)]
    # A name that differs for each task or node is shown as the user wrote it.
    name = _describe_mount(
        uses[0].mount, "" if "{{" in uses[0].mount.source and not _can_have_backups(uses[0]) else place.name
    )
    if place.is_directory:
        sources = [
            data.source_of(view, NodePlace(place.node_id, name_in_snapshots(use)), [use.member], snapshots, owners)
            for use in filter(_is_scheduled, uses)
        ]
        source = min(filter(None, sources), key=lambda one: data.rank_source(one, owners), default=None)
    else:
        source = data.source_of(view, place, members, snapshots, owners)
    if source is not None:
        return Piece(name, uses, RESTORE, place=place, source=source)
    return _without_snapshot(view, name, uses)._replace(place=place)


def name_in_snapshots(use: Use) -> str:
    """Of a bind mount."""
    return bind_name(posixpath.normpath(use.mount.target))


def _without_snapshot(view: View, name: str, uses: list[Use]) -> Piece:
    # A label comes first, because the default leaves its data alone.
    for use in sorted(filter(_is_scheduled, uses), key=lambda use: BACKUP not in use.service.spec.labels):
        return _make_uncovered_piece(name, uses, *_explain_wait(view, use))
    if all(map(_is_no_data, uses)):
        return Piece(name, uses, NO_DATA, _NO_DATA)
    if not any(map(_can_have_backups, uses)):
        return _make_uncovered_piece(name, uses, NO_BACKUP, _UNSUPPORTED)
    return _make_uncovered_piece(
        name, uses, NO_BACKUP, _add_bind(uses[0]) if uses[0].mount.type == "bind" else ADD_LABEL
    )


def _is_no_data(use: Use) -> bool:
    """What a service only reads may have its only copy there, unless it is the host's own."""
    ignored = use.service.data.ignored_paths if use.service.data is not None else ()
    return not is_data(replace(use.mount, read_only=False), ignored)


def _explain_wait(view: View, use: Use) -> tuple[str, str]:
    """The state and the hint for data that its service's backups cover, but that has no snapshot."""
    service, slot = use.service, use.service.slots.get(use.slot)
    status = slot.backup if slot is not None else None
    name = name_in_snapshots(use) if has_path(use.mount) else _expand_place_name(use)
    if not backuppolicy.has_backups(view, service):
        return NO_BACKUP, SET_UP_HINT
    if status is not None and name in status.left_out:
        return (NO_BACKUP, status.lacking[name]) if name in status.lacking else (NO_DATA, _NO_DATA)
    if status is not None and status.error:
        return SCHEDULED, "the last attempt has failed; shoal status --all shows why"
    if BACKUP in service.spec.labels:
        return SCHEDULED, f"shoal volume backup {service.spec.name} makes it now"
    return SCHEDULED, "it is made at 03:00 UTC; shoal site backup makes it now"


def _add_bind(use: Use) -> str:
    """The hint keeps the directories and the schedule that the service has. The client fills in PATH."""
    labels = use.service.spec.labels
    paths = ",".join([*backuplabels.included_binds(labels), "PATH"])
    action = "set the label" if BACKUP in labels else f"add the labels {BACKUP}=@daily and"
    return f"{action} {backuplabels.BINDS}={paths}"


def _make_uncovered_piece(name: str, uses: list[Use], state: str, hint: str) -> Piece:
    """One service cannot give up data that another also uses."""
    if all(disposable.covers_path(use.service.spec.labels, use.mount.target) for use in uses):
        return Piece(name, uses, DECLARED_DISPOSABLE)
    return Piece(name, uses, state, hint)


def _is_scheduled(use: Use) -> bool:
    return backuppolicy.covers(use.service, use.mount)


def _can_have_backups(use: Use) -> bool:
    """A hint must not name a label that the managers would refuse."""
    return backuplabels.can_cover_mount(use.service.spec, use.mount)


def _data_mounts(view: View, service: Service) -> list[Mount]:
    """With a mount for each `VOLUME` of the image, which only a task's node knows."""
    mounts = contents.proven_spec(view, service).task_template.container_spec.mounts
    targets = {posixpath.normpath(mount.target) for mount in mounts}
    started = [task for task in view.tasks_of_service(service.id) if task.status.container_id]
    newest = max(started, key=lambda task: task.meta.created_at, default=None)
    paths = newest.status.anonymous_volumes if newest is not None else []
    volumes = [mount for mount in mounts if mount.type == "volume" and not has_path(mount)]
    volumes = [mount for mount in volumes if mount.source or not mount.read_only]
    for path in paths:
        if path not in targets and path not in _TEMPORARY and not is_system_path(path):
            volumes.append(Mount(type="volume", target=path))
    return [*volumes, *data.data_directories_of(service, mounts)]


def _places_of_tasks(view: View, service: Service, mount: Mount) -> set[NodePlace]:
    tasks = [task for task in view.tasks_of_service(service.id) if task.status.container_id]
    return {NodePlace(task.node_id, _expand_place_name(Use(service, task.slot, mount))) for task in tasks}


def _assess_removed_slots(service: Service, mount: Mount) -> Iterator[Piece]:
    for number in sorted(service.slots.keys() - contents.kept_slots(service).keys()):
        if service.slots[number].removed_at:
            use = Use(service, number, mount)
            name = f"{_describe_mount(mount, _expand_place_name(use))} of replica {number}"
            yield _make_uncovered_piece(name, [use], SCALED_AWAY, "scale the service up if you need it")


def _expand_place_name(use: Use) -> str:
    """The name of the mount's place, as in `data.list_places`."""
    spec, mount = use.service.spec, use.mount
    known = templates.make_context(service_name=spec.name, labels=spec.labels, slot=use.slot)
    try:
        return templates.expand(place_of(mount), known, "mount")
    except InvalidArgument:  # the node rejects such a task
        return ""


def _describe_mount(mount: Mount, expanded: str = "") -> str:
    return f"{'directory' if has_path(mount) else 'volume'} {expanded or place_of(mount)}"
