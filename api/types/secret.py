"""Secrets and configs: files kept by a swarm for its services' containers. Both are secrets and configs.

Their data appears in no log and no error: the representation leaves the data out.
"""

from __future__ import annotations

from typing import ClassVar, Final, Literal

from api.types.base import Record, Spec, Unserved
from api.types.objects import Meta
from api.types.swarm import Driver

Kind = Literal["secret", "config"]
DATA_BYTES: Final[dict[Kind, int]] = {"secret": 500 * 1024, "config": 1000 * 1024}
"""Data is smaller than this."""


class DependencySpec(Spec, frozen=True, kw_only=True):
    name: str = ""
    labels: dict[str, str] = {}
    data: bytes = b""
    """Base64 in JSON."""
    templating: Driver | None = None
    """`golang`: the data is filled in for each task (api.rules.specs.templates)."""

    def __repr__(self) -> str:
        return f"{type(self).__name__}(name={self.name!r}, {len(self.data)} bytes)"


class SecretBody(DependencySpec, frozen=True, kw_only=True):
    """In the form of clients."""

    unserved: ClassVar[Unserved] = {"Driver": ()}


class Dependency(Record, frozen=True, kw_only=True):
    """In the form for nodes."""

    id: str
    meta: Meta = Meta()
    spec: DependencySpec = DependencySpec()
    followed: bool = False
    """This secret or config has replaced its older versions (`manager.updates.configrollout`)."""


class Secret(Dependency, frozen=True, kw_only=True):
    """Its data leaves the managers only for nodes with tasks that use the secret."""


class Config(Dependency, frozen=True, kw_only=True):
    """Its data is shown to users."""


TYPES: Final[dict[Kind, type[Secret] | type[Config]]] = {"secret": Secret, "config": Config}
