"""The volumes and paths that services mount, and what the nodes have of them. Pure."""

from __future__ import annotations

import contextlib
from collections.abc import Iterable, Mapping, Sequence
from typing import Final, NamedTuple

import msgspec
from msgspec.structs import replace

from api.errors import InvalidArgument
from api.types.mountsharing import is_local_volume, is_persistent, place_of
from api.types.objects import Node
from api.types.swarm import Mount, ServiceSpec
from api.types.volumelocations import Location
from api.types.volumeviews import SwarmVolume
from api.wire import templates
from cli.swarm.deploy.model import IMAGE_ID, StackService, holds_data
from cli.swarm.deploy.swarm import Deployed, replicas_of

SLOTS_MAX: Final = 1000
_ANY_SLOT: Final = 918273645
"""Stands for the slot while the rest of a template is expanded."""


class Data(NamedTuple):
    """A volume or a directory to which a service writes."""

    mount: Mount
    source: str
    """As the spec names it, with its template expanded."""
    place: str
    """The directory, or else the volume's name."""
    names: frozenset[str]
    """All that stand for it on some node. Two mounts have the same data if they have a name in common."""

    @property
    def target(self) -> str:
        return self.mount.target

    @property
    def is_local(self) -> bool:
        return self.mount.type == "bind" or is_local_volume(self.mount)


class Writer(NamedTuple):
    """A service of any stack."""

    spec: ServiceSpec
    nodes: set[str]
    """Those that have its tasks."""


class Cluster(msgspec.Struct, frozen=True, kw_only=True):
    this_node: str
    nodes: dict[str, Node]
    volumes: list[SwarmVolume]
    """Of all nodes."""
    unanswered: list[str] = []
    """A message for each node that has not listed its volumes."""
    directories: list[SwarmVolume] = []
    """The paths of bind mounts that have data, on all nodes."""
    unsearched: list[str] = []
    """A message for each node that has not looked for them."""
    homes: dict[str, set[str]] = {}
    """By name, the nodes on which the stack's present services have their data."""
    replica_homes: dict[str, list[str]] = {}
    """The same with an entry for each replica, and without the replicas that stay scaled away."""
    locations: dict[str, Location] | None = {}
    """The stack's, by name. None while a manager runs a release that stores none."""
    removed: dict[str, ServiceSpec] = {}
    """By name, the last specs of the services that are in a kept revision, and no longer exist."""
    last_deployed: dict[str, ServiceSpec] = {}
    """By name, the specs of the last deployment that succeeded."""
    links: dict[str, set[str]] = {}
    """For a path, or a volume that is a bind mount: the other paths to which it leads on some node."""
    others: list[Writer] = []
    """The services of the swarm that write to data which a service of this stack gets."""


def mounts_of(spec: ServiceSpec) -> list[Mount]:
    return spec.task_template.container_spec.mounts


def volume_names(spec: ServiceSpec, replicas: int) -> set[str]:
    volumes = [mount for mount in mounts_of(spec) if is_local_volume(mount)]
    return {name for slot in slots_of(replicas) for mount in volumes if (name := source_of(spec, mount, slot))}


def source_of(spec: ServiceSpec, mount: Mount, slot: int = 1) -> str:
    """The volume's name or the path, with its template expanded. Empty for a template that the manager refuses."""
    with contextlib.suppress(InvalidArgument):
        known = templates.names(service_name=spec.name, labels=spec.labels, slot=slot)
        return templates.expand(mount.source, known, "volume")
    return ""


def source_for_all_slots(spec: ServiceSpec, mount: Mount) -> str:
    """What a file must say to give each replica of any service the data that it has in this one."""
    return source_of(spec, mount, _ANY_SLOT).replace(str(_ANY_SLOT), "{{.Task.Slot}}")


def is_per_slot(spec: ServiceSpec, mount: Mount) -> bool:
    return source_of(spec, mount, 1) != source_of(spec, mount, 2)


def slots_of(replicas: int) -> range:
    """A service at scale 0 keeps the data of its first slot."""
    return range(1, min(max(replicas, 1), SLOTS_MAX) + 1)


def bound_paths(spec: ServiceSpec) -> set[str]:
    return {mount.source for mount in mounts_of(spec) if mount.type == "bind"}


def written(spec: ServiceSpec) -> dict[str, str]:
    """By path in the container, the local volumes and the paths of a node in which the first replica keeps data."""
    found = {}
    for mount in mounts_of(spec):
        keeps_data = is_local_volume(mount) or (mount.type == "bind" and holds_data(mount.source))
        if keeps_data and not mount.read_only and (source := source_of(spec, mount)):
            found[mount.target] = source
    return found


def written_data(spec: ServiceSpec, replicas: int, cluster: Cluster) -> list[Data]:
    """What this many replicas write to, also on shared storage."""
    return data_of_slots(spec, slots_of(replicas), cluster)


def data_of_slots(spec: ServiceSpec, slots: Sequence[int], cluster: Cluster) -> list[Data]:
    found = []
    for mount in mounts_of(spec):
        if not is_persistent(mount) or mount.read_only or (mount.type == "bind" and not holds_data(mount.source)):
            continue
        distinct = slots if "{{" in mount.source else [1]
        for source in dict.fromkeys(source_of(spec, mount, slot) for slot in distinct):
            if source:
                place = place_of(replace(mount, source=source))
                names = {source, place, *cluster.links.get(source, ()), *cluster.links.get(place, ())}
                found.append(Data(mount, source, place, frozenset(names)))
    return found


def in_use(spec: ServiceSpec, cluster: Cluster) -> list[Data]:
    """The data to which a present service's tasks keep writing. A job ends by itself."""
    replicas = replicas_of(spec, None)
    return written_data(spec, replicas, cluster) if replicas and not spec.mode.is_job else []


def gained(service: StackService, current: Mapping[str, Deployed], cluster: Cluster) -> list[Data]:
    """The data to which it begins to write."""
    before = current.get(service.spec.name)
    replicas = replicas_of(service.spec, before)
    if not replicas:
        return []
    used = names_of(in_use(before.spec, cluster)) if before is not None else set()
    return [data for data in written_data(service.spec, replicas, cluster) if data.names.isdisjoint(used)]


def names_of(found: Iterable[Data]) -> set[str]:
    return {name for data in found for name in data.names}


def copies_of(cluster: Cluster, place: str) -> list[SwarmVolume]:
    return [row for row in (cluster.directories if is_path(place) else cluster.volumes) if row.name == place]


def has_data(cluster: Cluster, place: str) -> bool:
    return any(not row.empty for row in copies_of(cluster, place))


def shown(source: str) -> str:
    return source if is_path(source) else f"volume {source}"


def project_paths(service: StackService) -> list[str]:
    """The paths of the project that it mounts."""
    if not service.needs_project:
        return []
    paths = bound_paths(service.spec)
    paths.update(place_of(mount) for mount in mounts_of(service.spec) if mount.type == "volume")
    others = {*service.directories, *service.read_directories}
    return sorted(path for path in paths - others if is_path(path) and holds_data(path))


def is_path(source: str) -> bool:
    return source.startswith("/")


def is_built(spec: ServiceSpec) -> bool:
    return bool(build_of(spec))


def build_of(spec: ServiceSpec) -> str:
    """The ID of its image, if that is from no registry."""
    pinned = spec.task_template.pinned_image
    return pinned.id if pinned is not None else spec.task_template.container_spec.labels.get(IMAGE_ID, "")
