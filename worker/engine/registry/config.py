"""How registries are reached. Pure."""

import math
from collections.abc import Callable, Sequence
from pathlib import Path

import msgspec
from yarl import URL

from worker.engine.images.reference import Reference
from worker.engine.registry.certificates import DIRECTORY


class RegistryConfig(msgspec.Struct, frozen=True):
    """How registries are reached."""

    mirrors: Sequence[str] = ()
    """Base URLs tried first for docker.io, in order."""
    insecure: Sequence[str] = ()
    """`host[:port]`, or a network with the registry's address: TLS is not verified, and plain HTTP is used without TLS.
    Loopback is always insecure in this sense."""
    certificates: Path = DIRECTORY
    """A directory for each registry with certificates; see `certificates`."""
    response_s: float = 60
    """How long a registry may be silent, except after an upload: storing a large layer can take many minutes."""
    retry_delay_s: float = 1.0
    """Before the second attempt; the delay doubles from there."""
    attempts: int = 5
    """At a request before the pull or push fails; a download resumes at its last byte."""
    throttled_s: float = math.inf
    """The longest sum of one request's pauses after a status of 429. A registry that needs more has refused."""
    downloads: int = 3
    """Concurrent downloads of layers in a pull."""
    uploads: int = 5
    """Concurrent uploads of layers in a push."""
    admit: Callable[[Reference], None] | None = None
    """Raises Forbidden for a name whose registry the client may not use."""
    headers: Sequence[tuple[str, str]] = ()
    """The client's own headers for the registry."""


class Endpoint(msgspec.Struct, frozen=True):
    """An address for requests about a repository."""

    base: URL
    mirror: bool = False
    verify: bool = True
    certificates: Path | None = None
    """The directory with the endpoint's certificates."""
