"""A path gets other data when its mount keeps the volume, but names another `subpath` of it. Pure."""

import posixpath

from api.types.datarecords import RecordedMount
from manager.data import records
from manager.data.places import describe_place, name_for_slot
from manager.data.plan import copies, datacopy
from manager.data.plan.predecessors import Predecessor
from manager.data.plan.state import Plan, Planned


def subdirectories_to_survey(plan: Plan) -> set[str]:
    """Return those about which the nodes must be asked: the subpaths of the file and of the records."""
    planned = {_subdirectory_of(mount) for service in plan.services for mount in service.mounts if mount.subpath}
    earlier = {
        _subdirectory_of(mount) for name in plan.records for mount in _earlier_mounts(plan, name) if mount.subpath
    }
    return planned | earlier


def _subdirectory_of(mount: RecordedMount) -> str:
    return f"{name_for_slot(mount.place, 1)}/{mount.subpath}"


def _earlier_mounts(plan: Plan, name: str) -> list[RecordedMount]:
    """Return a service's recorded mounts. Release 0.5.0 has recorded no subpaths, so those come from its spec."""
    recorded = plan.records[name].mounts
    spec = plan.earlier_spec(name)
    of_spec = {(mount.target, mount.place): mount for mount in records.mounts_of(spec, recorded)} if spec else {}
    return [of_spec.get((mount.target, mount.place), mount) for mount in recorded]


def has_files(plan: Plan, volume: str, subpath: str) -> bool:
    return plan.has_data(f"{volume}/{subpath}" if subpath else volume)


class Check:
    """Decides about the mounts of one service that keep their recorded volume."""

    def __init__(self, plan: Plan, service: Planned) -> None:
        self._plan = plan
        self._service = service
        self._mounted = {(name_for_slot(place.name, 1), place.subpath) for place in service.places}
        self._earlier: dict[str, dict[str, RecordedMount]] = {}
        """By service, and then by path."""

    def compare(self, mount: RecordedMount, predecessor: Predecessor) -> None:
        earlier = self._with_subpath(predecessor)
        if earlier.subpath is None or self._plan.request.is_restore or not records.is_same(earlier.place, mount.place):
            return
        volume = name_for_slot(earlier.place, 1)
        # A further mount of the volume changes nothing, and neither does one that only moves to another path.
        if mount.target != earlier.target and (volume, earlier.subpath) in self._mounted:
            return
        if _has_same_layout(earlier, mount) or not self._may_have_files(earlier):
            return
        remedy = f"with subpath: {earlier.subpath}" if earlier.subpath else "without a subpath"
        text = f"its data at {earlier.target} is {_describe(earlier)}, but it would mount {_describe(mount)}"
        if copies.silent_nodes(self._plan, volume):
            text += ", and the node with its data did not respond"
        way_out = f"To keep the data, mount the volume {remedy}"
        self._plan.refuse_unless_allowed(
            [self._service],
            text,
            *datacopy.advise_new_volume(self._plan, mount).remedies,
            way_out=way_out,
            places=[volume],
        )

    def _with_subpath(self, predecessor: Predecessor) -> RecordedMount:
        name = predecessor.service
        if name not in self._earlier:
            self._earlier[name] = {mount.target: mount for mount in _earlier_mounts(self._plan, name)}
        return self._earlier[name].get(predecessor.mount.target, predecessor.mount)

    def _may_have_files(self, earlier: RecordedMount) -> bool:
        plan = self._plan
        first = name_for_slot(earlier.place, 1)
        # The nodes are asked only about the subpath of the first replica.
        others = {name_for_slot(earlier.place, slot) for slot in self._service.slots} - {first}
        if has_files(plan, first, earlier.subpath or "") or any(map(plan.has_data, others)):
            return True
        return bool(copies.silent_nodes(plan, first)) or plan.identity(first) in plan.written_by_jobs


def _has_same_layout(earlier: RecordedMount, mount: RecordedMount) -> bool:
    """Return whether each file that both mounts show has the same path in the container."""
    in_container = posixpath.relpath(mount.target, earlier.target)
    return in_container == posixpath.relpath(f"/{mount.subpath}", f"/{earlier.subpath}")


def _describe(mount: RecordedMount) -> str:
    volume = describe_place(name_for_slot(mount.place, 1))
    return f"the subpath {mount.subpath} of {volume}" if mount.subpath else f"the whole {volume}"
