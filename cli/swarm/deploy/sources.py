"""The volumes and paths that services mount, and what the nodes have of them. Pure."""

from __future__ import annotations

import contextlib
from typing import Final

import msgspec

from api.errors import InvalidArgument
from api.types.mountsharing import is_local_volume
from api.types.objects import Node
from api.types.swarm import Mount, ServiceSpec
from api.types.volumelocations import Location
from api.types.volumeviews import SwarmVolume
from api.wire import templates
from cli.swarm.deploy.model import StackService, holds_data

SLOTS_MAX: Final = 1000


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
    locations: dict[str, Location] | None = {}
    """The stack's, by name. None while a manager runs a release that stores none."""
    removed: dict[str, ServiceSpec] = {}
    """By name, the last specs of the services that are in a kept revision, and no longer exist."""
    last_deployed: dict[str, ServiceSpec] = {}
    """By name, the specs of the last deployment that succeeded."""


def mounts_of(spec: ServiceSpec) -> list[Mount]:
    return spec.task_template.container_spec.mounts


def volume_names(spec: ServiceSpec, replicas: int) -> set[str]:
    volumes = [mount for mount in mounts_of(spec) if is_local_volume(mount)]
    slots = range(1, min(max(replicas, 1), SLOTS_MAX) + 1)
    return {name for slot in slots for mount in volumes if (name := source_of(spec, mount, slot))}


def source_of(spec: ServiceSpec, mount: Mount, slot: int = 1) -> str:
    """The volume's name or the path, with its template expanded. Empty for a template that the manager refuses."""
    with contextlib.suppress(InvalidArgument):
        known = templates.names(service_name=spec.name, labels=spec.labels, slot=slot)
        return templates.expand(mount.source, known, "volume")
    return ""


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


def changed_sources(spec: ServiceSpec, earlier: ServiceSpec | None) -> list[tuple[str, str]]:
    """The old and the new source of each writable mount that gets another one."""
    before = written(earlier) if earlier is not None else {}
    return [
        (before[target], source) for target, source in written(spec).items() if before.get(target, source) != source
    ]


def project_paths(service: StackService) -> list[str]:
    """The paths of the project that it mounts."""
    if not service.needs_project:
        return []
    paths = bound_paths(service.spec)
    for mount in mounts_of(service.spec):
        driver = mount.volume_options.driver_config if mount.volume_options is not None else None
        if driver is not None and "bind" in driver.options.get("o", "").split(","):
            paths.add(driver.options.get("device", ""))
    others = {*service.directories, *service.read_directories}
    return sorted(path for path in paths - others if is_path(path) and holds_data(path))


def repository_of(spec: ServiceSpec) -> str:
    """The last part of the image's name, without a tag or a digest."""
    return spec.task_template.container_spec.image.partition("@")[0].rpartition("/")[2].partition(":")[0]


def is_path(source: str) -> bool:
    return source.startswith("/")
