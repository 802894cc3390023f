"""Requests and answers of builds and commits, between routers and engine (v1.24 sections 3.2 and 3.3)."""

from __future__ import annotations

from collections.abc import Mapping, Sequence
from typing import Annotated

import msgspec

from api.errors import ShoalError
from api.types.auth import AuthConfig
from api.types.base import Api
from api.types.container import ContainerConfig, Ulimit
from api.types.since import since

CONTEXT, DOCKERFILE = "context", "dockerfile"
"""The builder's names for the client's directories with the build context and with the Dockerfile."""
LAYOUT = "oci-layout://"
"""Begins the address of an image in a directory of the client's: `oci-layout://DIRECTORY:TAG@DIGEST`."""
SANDBOXES = ("", "default", "sandbox")
"""BuildKit's names for the default network of steps."""


class BuildLimits(msgspec.Struct, frozen=True):
    """Limits of the containers of RUN, for the classic builder alone; 0 and "" are none."""

    memory: int = 0
    memory_swap: int = 0
    cpu_shares: int = 0
    cpu_period: int = 0
    cpu_quota: int = 0
    cpuset_cpus: str = ""
    cpuset_mems: str = ""


class BuildRequest(msgspec.Struct, frozen=True):
    """Everything that a build is asked for. Each way in makes one: the query of `POST /build`, and BuildKit's Solve."""

    # --- files ---
    dockerfile: str = ""
    """The path of the Dockerfile in its directory; "" is `Dockerfile`."""
    locations: Mapping[str, str] = msgspec.field(name="places", default_factory=dict)
    """Where the client's directories come from, by the builder's names: the client's own name of a directory, or an
    address. In a classic build the context alone has a location, unless the body of the request is the context."""
    contexts: Mapping[str, str] = msgspec.field(default_factory=dict)
    """Names in `FROM` and `--from` that win over stages and images. A name stands for an image, by reference, by id or
    in a directory of the client's (`LAYOUT`), or with "" for the client's directory of the same name. `NAME::PLATFORM`
    stands for the image of one platform, where the name has several."""

    # --- the image ---
    target: str = ""
    """The stage to build; "" is the last."""
    platform: str = ""
    """The platform of images, where the Dockerfile names none."""
    platforms: Sequence[str] = ()
    """Several platforms, for an image each; then `platform` is not used."""
    build_args: Mapping[str, str | None] = msgspec.field(default_factory=dict)
    labels: Mapping[str, str] = msgspec.field(default_factory=dict)
    tags: Sequence[str] = ()

    # --- what is there already ---
    no_cache: bool = False
    no_cache_stages: Sequence[str] = ()
    """Stages to build again, by name in lower case."""
    cache_from: Sequence[str] = ()
    """Images whose steps count as made before. With such images the classic builder uses no other steps."""
    client_caches: Mapping[str, str] = msgspec.field(default_factory=dict)
    """Directories of the client with caches, each with the digest of the cache."""
    service_caches: Sequence[Mapping[str, str]] = ()
    """Caches in GitHub's cache service, each with the client's settings for the service."""
    unusable_caches: Sequence[str] = ()
    """Kinds of caches that the client names and the builder passes over."""
    scanner: str = ""
    """The image of a program that lists the packages of the result (SBOM); "" lists nothing."""
    accounted: bool = False
    """`Built.taken` is complete, with digests of files from the web."""
    pull: bool = False
    """Ask registries for images that are here, too."""

    # --- containers of RUN ---
    remove: bool = True
    """Remove containers of steps that succeeded."""
    force_remove: bool = True
    """Remove containers of steps that failed, too."""
    limits: BuildLimits = BuildLimits()
    cgroup_parent: str = ""
    shm_size: int = 0
    network_mode: str = ""
    host_network: bool = False
    """RUN may ask for the host's network."""
    extra_hosts: Sequence[str] = ()
    """`name:address`"""
    ulimits: Sequence[Ulimit] = ()

    # --- the client ---
    auths: Mapping[str, AuthConfig] = msgspec.field(default_factory=dict)
    """Logins by registry, as clients name registries (`X-Registry-Config`). BuildKit asks the client instead."""
    build_id: str = ""
    """The client's name for the build, to cancel it."""
    buildkit: bool = False
    """`POST /build` with `version=2`: BuildKit's rules apply, also without a session."""
    quiet: bool = False
    aux: bool = False
    """The output names the image of each stage in messages for programs."""


class BuildOutput(msgspec.Struct, rename="pascal"):
    """Where a build with a session puts its result (`outputs` of POST /build)."""

    type: str = ""
    attrs: dict[str, str] | None = None


class BuildInputs(msgspec.Struct):
    """What a build took from elsewhere, also for steps that were found in the cache."""

    images: dict[tuple[str, str], None] = msgspec.field(default_factory=dict)
    """The image behind each name, by its id."""
    files: dict[str, str] = msgspec.field(default_factory=dict)
    """The sha256 of what each web address had."""
    repositories: dict[str, str] = msgspec.field(default_factory=dict)
    """The commit behind each address of a Git repository."""
    secrets: dict[str, bool] = msgspec.field(default_factory=dict)
    """Ids of secrets, and whether a step insists on them."""
    agents: dict[str, bool] = msgspec.field(default_factory=dict)
    """The same for ssh agents."""
    network: bool = False
    """A step had a network."""


class Attestation(msgspec.Struct, frozen=True):
    """A statement about an image, such as its packages (in-toto). Whoever exports the image adds the subject."""

    kind: str
    """The address that names the kind of the predicate."""
    predicate: bytes
    """JSON"""
    file: str
    """The name of the statement among exported files."""


class Built(msgspec.Struct, frozen=True):
    """The result of a build."""

    image: str
    """The image's id."""
    platforms: Mapping[str, str] = msgspec.field(default_factory=dict)
    """With several platforms, the image of each. `image` is then the one for this host, or else the first."""
    stages: Sequence[str] = ()
    """The images of all stages that were built for this."""
    taken: BuildInputs = msgspec.field(default_factory=BuildInputs)
    attestations: Mapping[str, Sequence[Attestation]] = msgspec.field(default_factory=dict)
    """By image."""


class BuildFailed(ShoalError):
    """Lines of the Dockerfile are to blame, counted from 1. `__cause__` has the kind."""

    def __init__(self, message: str, first: int, last: int = 0) -> None:
        super().__init__(message)
        self.first = first
        self.last = max(first, last)


class CommitOptions(msgspec.Struct, frozen=True):
    """POST /commit."""

    container: str
    repository: str = ""
    tag: str = ""
    comment: str = ""
    author: str = ""
    pause: bool = True
    changes: Sequence[str] = ()
    config: ContainerConfig | None = None
    """Replaces the container's configuration, which fills the gaps; None takes the container's."""


class CacheLimits(msgspec.Struct, frozen=True):
    """The bytes of its own that a cache may have after a prune; without any limit all that is unused goes."""

    reserved: int = 0
    """So many may stay, whatever the others say."""
    most: int = 0
    free: int = 0
    """Bytes of the disk that shall be free."""


class BuildPruneReport(Api, kw_only=True):
    """Answer of "Delete builder cache". Bytes of images stay, and do not count."""

    caches_deleted: Annotated[list[str] | None, since("1.39")] = None
    space_reclaimed: int = 0


class CommitResponse(Api, kw_only=True):
    id: str = msgspec.field(name="Id")


class BuildKey(Api, kw_only=True):
    """`GET /build/key`."""

    key: str = ""
