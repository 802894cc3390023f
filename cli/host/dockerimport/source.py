"""The content of a dockerd's data root, as plain values with checked names and ids."""

from collections.abc import Mapping, Sequence
from pathlib import Path
from typing import Any, Literal

import msgspec

Kind = Literal["image", "volume", "network", "container"]
KINDS: tuple[Kind, ...] = ("image", "volume", "network", "container")
"""In the order of the import: containers need the rest."""


class Image(msgspec.Struct, frozen=True):
    id: str
    """`sha256:...`"""
    config: bytes
    diff_ids: Sequence[str]
    """Of the layers, lowest first."""
    tags: Sequence[str]
    """`repository:tag`"""
    called: str = ""
    """The image's name in the source's containers, if different from the id."""

    @property
    def name(self) -> str:
        return self.tags[0] if self.tags else self.id


class Volume(msgspec.Struct, frozen=True):
    name: str
    labels: Mapping[str, str]
    options: Mapping[str, str]
    data: Path | None
    """None for a volume with options that name a path elsewhere."""
    empty: bool = False
    linked: str = ""
    """Where the data really is, if a link leads out of the volume."""


class Network(msgspec.Struct, frozen=True):
    name: str
    id: str
    create_body: Mapping[str, Any]
    """The body of a request for an equal network."""
    free_subnet: bool
    """dockerd chose the subnet, so any free subnet will do."""
    bridge: str = ""
    """The network's interface on the host. dockerd leaves the interface behind when stopped."""


class MountPoint(msgspec.Struct, frozen=True):
    kind: str
    """`volume`, `bind`, `tmpfs`"""
    target: str
    source: str
    """The volume's name, or a path of the host."""
    writable: bool


class Container(msgspec.Struct, frozen=True):
    id: str
    name: str
    image: str
    """The image's id."""
    config: Mapping[str, Any]
    host_config: Mapping[str, Any]
    endpoints: Mapping[str, Mapping[str, Any]]
    """By network."""
    mounts: Sequence[MountPoint]
    upper: Path
    """The container's own files, as overlayfs keeps them."""
    running: bool


class Skipped(msgspec.Struct, frozen=True):
    """Something that does not come over, with the reason."""

    kind: Kind
    name: str
    why: str
    damaged: bool = False
    """Left because of a fault, not by design."""


class Source(msgspec.Struct, frozen=True):
    images: Sequence[Image] = ()
    volumes: Sequence[Volume] = ()
    networks: Sequence[Network] = ()
    containers: Sequence[Container] = ()
    left: Sequence[Skipped] = msgspec.field(default_factory=list)
