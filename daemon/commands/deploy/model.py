"""The objects that a Compose file stands for. Pure."""

from __future__ import annotations

from collections.abc import Callable
from typing import Final

import msgspec

from api.types.network import NetworkCreate
from api.types.secret import DependencySpec, Kind
from api.types.swarm import ServiceSpec

STACK: Final = "com.docker.stack.namespace"
IMAGE: Final = "com.docker.stack.image"
"""On a service: its image as the file names it."""
IMAGE_ID: Final = "com.docker.compose.image"
"""On containers: the ID of a local image. A rebuild changes it, and so replaces the tasks."""
SOURCE: Final = "com.docker.stack.source"
"""On a secret or config: its name without the version."""
ONE_OFF: Final = "com.docker.compose.oneoff"
"""On the temporary services of `shoald run`."""


class Client(msgspec.Struct, frozen=True, kw_only=True):
    """What the translation needs from the machine that has the Compose file."""

    read: Callable[[str], bytes]
    """A file's content. Raises InvalidArgument."""
    variable: Callable[[str], str | None]
    is_project_path: Callable[[str], bool]
    """Whether a bind mount's source means a path of this machine, rather than of each node."""
    file_mode: Callable[[str], int | None]
    """The permissions of a regular file that fits into a secret; None for anything else."""
    is_manager: bool
    """Whether the daemon runs on this machine."""
    salt: bytes = b""
    """For the versions of secrets."""


class File(msgspec.Struct, frozen=True):
    """A secret or config. An external one has only a name."""

    kind: Kind
    spec: DependencySpec
    external: bool = False


class StackService(msgspec.Struct, kw_only=True):
    spec: ServiceSpec
    """Networks, secrets and configs are named, and have no IDs yet."""
    after: list[str]
    """The full names of the services that must be ready first."""
    build: bool = False
    pull: bool = False
    needs_project: bool = False
    """It bind-mounts a path of the project, which only this node has."""
    shared_volume: str = ""
    """A local volume that another service also mounts."""


class Stack(msgspec.Struct, kw_only=True):
    name: str
    services: list[StackService] = []
    """Each comes after its dependencies."""
    networks: list[NetworkCreate] = []
    external_networks: list[str] = []
    files: list[File] = []
