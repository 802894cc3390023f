"""The places of a spec: the volumes and directories in which its tasks keep data. Pure."""

import posixpath
from collections.abc import Mapping, Sequence
from typing import Final, NamedTuple

from msgspec.structs import replace

from api.errors import InvalidArgument
from api.rules.labels.backuplabels import included_binds
from api.rules.specs import templates
from api.types.datarecords import SLOT
from api.types.lease import is_exclusive
from api.types.mountsharing import holds_data, is_anonymous, is_local_volume, is_persistent, place_of
from api.types.swarm import Mount, ServiceSpec
from manager.labels.volumelabels import is_protected

SLOTS_MAX: Final = 1000
"""Slots with higher numbers are not recorded, which bounds the size of a service."""
_ANY_SLOT: Final = 918273645
"""Stands for the slot while the rest of a template is expanded."""


class Place(NamedTuple):
    name: str
    """As `RecordedMount.place`."""
    mount: Mount
    is_labelled: bool
    """A label of the service says that a second writer would corrupt it, which also binds plain `docker` commands."""

    @property
    def target(self) -> str:
        return posixpath.normpath(self.mount.target)

    @property
    def subpath(self) -> str:
        options = self.mount.volume_options
        return posixpath.normpath(f"/{options.subpath}").lstrip("/") if options is not None else ""

    @property
    def is_local(self) -> bool:
        """Whether each node has its own. The other places are on shared storage."""
        return self.mount.type == "bind" or is_local_volume(self.mount)


def places_of(spec: ServiceSpec) -> list[Place]:
    """Includes those that it only reads."""
    return mounted_places(spec.name, spec.labels, spec.task_template.container_spec.mounts)


def written_places(spec: ServiceSpec) -> list[Place]:
    return [place for place in places_of(spec) if not place.mount.read_only]


def mounted_places(service: str, labels: Mapping[str, str], mounts: Sequence[Mount]) -> list[Place]:
    has_label = is_protected(labels) or is_exclusive(labels)
    has_named_volume = any(
        is_local_volume(mount) and not mount.read_only and not is_anonymous(mount) for mount in mounts
    )
    known = templates.make_context(service_name=service, labels=labels, slot=_ANY_SLOT)
    backed_up = set(included_binds(labels))
    places = []
    for mount in filter(is_persistent, mounts):
        if mount.type == "bind" and not holds_data(mount.source):
            continue
        try:
            source = templates.expand(mount.source, known, "mount").replace(str(_ANY_SLOT), SLOT)
        except InvalidArgument:  # the node rejects such a task
            continue
        # The labels are about a service's volumes. A directory beside them may be for logs, unless a label names it.
        is_named = posixpath.normpath(mount.target) in backed_up
        is_labelled = has_label and (mount.type == "volume" or is_named or not has_named_volume)
        places.append(Place(place_of(replace(mount, source=source)), mount, is_labelled))
    return places


def name_for_slot(name: str, slot: int) -> str:
    return name.replace(SLOT, str(slot))


def slots_of(replicas: int) -> range:
    """A service at scale 0 keeps the data of its first slot."""
    return range(1, min(max(replicas, 1), SLOTS_MAX) + 1)


def replicas_of(spec: ServiceSpec, default: int = 1) -> int:
    replicated = spec.mode.replicated
    return default if replicated is None or replicated.replicas is None else replicated.replicas


def is_path(name: str) -> bool:
    return name.startswith("/")


def describe_place(name: str) -> str:
    return f"directory {name}" if is_path(name) else f"volume {name}"
