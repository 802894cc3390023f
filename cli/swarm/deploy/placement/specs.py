"""What a service's spec says about its data. Pure."""

from __future__ import annotations

from api.types.labels import BACKUP, VOLUMES
from api.types.swarm import ServiceSpec
from cli.swarm.deploy.model import StackService
from cli.swarm.deploy.sources import mounts_of, project_paths, written


def data_need(service: StackService) -> str:
    if service.needs_project:
        return "a directory of the project"
    if service.shared_volume:
        return f"the volume {service.shared_volume}, which another service mounts too"
    return f"the directory {service.directories[0]}" if service.directories else "its volumes"


def moves(service: StackService) -> bool:
    return service.spec.labels.get(VOLUMES) == "move"


def stays(spec: ServiceSpec) -> bool:
    return spec.labels.get(VOLUMES, "stay") == "stay"


def keeps_node(spec: ServiceSpec) -> bool:
    return spec.labels.get(VOLUMES) in ("stay", "move")


def is_protected(spec: ServiceSpec) -> bool:
    return spec.labels.get(VOLUMES) == "move" or BACKUP in spec.labels


def written_sources(spec: ServiceSpec) -> set[str]:
    return set(written(spec).values())


def written_project_paths(service: StackService) -> list[str]:
    read_only = {mount.source for mount in mounts_of(service.spec) if mount.read_only}
    return [path for path in project_paths(service) if path not in read_only - written_sources(service.spec)]
