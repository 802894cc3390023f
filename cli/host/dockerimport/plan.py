"""The objects of a source to be taken over, given the existing ones. Pure."""

from collections.abc import Collection, Mapping, Sequence
from dataclasses import dataclass, field

import msgspec

from cli.host.dockerimport.containers import sort_by_dependency
from cli.host.dockerimport.source import Container, Image, Kind, Network, Skipped, Source, Volume

HERE = "it already exists"


@dataclass(frozen=True, kw_only=True)
class Existing:
    """The target's objects."""

    images: Collection[str] = ()
    """Ids."""
    tags: Mapping[str, str] = field(default_factory=dict)
    """Ids by tag; without tags that may be taken from their image."""
    layers: Collection[str] = ()
    """Diff ids of existing layers, which are not sent."""
    volumes: Collection[str] = ()
    empty: Collection[str] = ()
    """Empty volumes: an import may have been interrupted there."""
    networks: Collection[str] = ()
    containers: Collection[str] = ()


class Plan(msgspec.Struct, frozen=True):
    images: Sequence[tuple[Image, Sequence[str]]]
    """Each with its new tags."""
    volumes: Sequence[Volume]
    networks: Sequence[Network]
    containers: Sequence[Container]
    left: Sequence[Skipped]

    def lines(self) -> list[str]:
        """A line for each object to be made."""
        named: list[tuple[Kind, str]] = [("image", image.name) for image, _ in self.images]
        named += [
            ("volume", volume.name + (f", from {volume.linked}" if volume.linked else "")) for volume in self.volumes
        ]
        named += [("network", network.name) for network in self.networks]
        named += [("container", container.name) for container in self.containers]
        return [f"{kind} {name}" for kind, name in named]


def plan_import(source: Source, there: Existing, kinds: Collection[Kind]) -> Plan:
    """The steps for the chosen kinds."""
    left = [skipped for skipped in source.left if skipped.kind in kinds]
    images = _plan_images(source, there, left) if "image" in kinds else []
    volumes, networks, containers = source.volumes, source.networks, source.containers
    filled = {volume.name for volume in volumes if not volume.empty}
    whole = set(there.volumes) - (filled & set(there.empty))
    return Plan(
        images=images,
        volumes=_select_new("volume", volumes, whole, left) if "volume" in kinds else [],
        networks=_select_new("network", networks, there.networks, left) if "network" in kinds else [],
        containers=sort_by_dependency(_select_new("container", containers, there.containers, left))
        if "container" in kinds
        else [],
        left=left,
    )


def _select_new[T: (Volume, Network, Container)](
    kind: Kind, candidates: Sequence[T], there: Collection[str], left: list[Skipped]
) -> list[T]:
    left += [Skipped(kind, candidate.name, HERE) for candidate in candidates if candidate.name in there]
    return [candidate for candidate in candidates if candidate.name not in there]


def _plan_images(source: Source, there: Existing, left: list[Skipped]) -> list[tuple[Image, Sequence[str]]]:
    used = {container.image for container in source.containers}
    planned: list[tuple[Image, Sequence[str]]] = []
    unnamed = 0
    for image in source.images:
        if not image.tags and image.id not in used:
            unnamed += 1
            continue
        free = [tag for tag in image.tags if tag not in there.tags]
        left += [
            Skipped("image", tag, "another image already has this name")
            for tag in image.tags
            if there.tags.get(tag, image.id) != image.id
        ]
        if free or (image.id in used and image.id not in there.images):
            planned.append((image, free))
        elif image.id in there.images:
            left.append(Skipped("image", image.name, HERE))
    if unnamed:
        left.append(Skipped("image", f"{unnamed} without a name", "no container uses them"))
    return planned
