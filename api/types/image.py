"""Image requests and responses (v1.24 section 3.2, and what API 1.25 to 1.44 add)."""

from __future__ import annotations

from typing import Annotated, Any

import msgspec

from api.types.base import Api
from api.types.since import since, until


class ImageSummary(Api, kw_only=True):
    """An item of "List Images"."""

    id: str = msgspec.field(name="Id")
    parent_id: str | msgspec.UnsetType = msgspec.field(name="ParentId", default=msgspec.UNSET)
    repo_tags: list[str]
    repo_digests: list[str]
    created: int
    """Seconds since the epoch."""
    size: int
    virtual_size: Annotated[int, until("1.44")]
    labels: dict[str, str]
    shared_size: Annotated[int, since("1.25")] = -1
    """Bytes shared with other images; -1 unless the request asks for them."""
    containers: Annotated[int, since("1.25")] = -1
    """Number of containers with this image; to clients before 1.51 -1 in the list."""

    manifests: Annotated[list[dict[str, Any]] | msgspec.UnsetType, since("1.47")] = msgspec.UNSET
    """One for each platform, if the request asks for them."""


class GraphDriver(Api, kw_only=True):
    name: str
    data: dict[str, str] | None = None


class ImageMetadata(Api, kw_only=True):
    """This engine's own facts about an image."""

    last_tag_time: str


class RootFS(Api, kw_only=True):
    type: str = "layers"
    layers: list[str]


class ImageInspect(Api, kw_only=True):
    """Answer of "Inspect an image"."""

    id: str = msgspec.field(name="Id")
    repo_tags: list[str]
    repo_digests: list[str]
    parent: str
    comment: str
    created: str | msgspec.UnsetType
    """Unset when the image does not say."""
    container: Annotated[str, since("1.24", until="1.45", terse="1.25")] = ""
    container_config: Annotated[dict[str, Any], until("1.45")]
    docker_version: str
    author: str
    config: dict[str, Any]
    architecture: str
    variant: Annotated[str | msgspec.UnsetType, since("1.41")] = msgspec.UNSET
    os: str = msgspec.field(name="Os")
    os_version: Annotated[str | msgspec.UnsetType, since("1.25")] = msgspec.field(
        name="OsVersion", default=msgspec.UNSET
    )
    size: int
    virtual_size: Annotated[int, until("1.44")]
    graph_driver: GraphDriver
    root_fs: RootFS = msgspec.field(name="RootFS")
    metadata: Annotated[ImageMetadata, since("1.31")]
    manifests: Annotated[list[dict[str, Any]] | msgspec.UnsetType, since("1.48")] = msgspec.UNSET
    identity: Annotated[dict[str, Any] | msgspec.UnsetType, since("1.53")] = msgspec.UNSET
    """The repositories that the image was pulled from or pushed to."""


class ImageBrief(Api, kw_only=True):
    """The part of `ImageInspect` that all API versions have, for clients."""

    id: str = msgspec.field(name="Id")
    repo_tags: list[str]
    repo_digests: list[str]
    config: dict[str, Any]
    metadata: ImageMetadata | None = None
    """Not in the oldest versions."""


class AttestationStatement(Api, kw_only=True):
    """An item of `GET /images/{name}/attestations`."""

    descriptor: dict[str, Any]
    predicate_type: str
    statement: Any = msgspec.UNSET


class ImageHistoryItem(Api, kw_only=True):
    """An item of "Get the history of an image", the newest first."""

    id: str = msgspec.field(name="Id")
    created: int
    created_by: str
    tags: list[str] | None
    size: int
    comment: str


class ImageRemoved(Api, kw_only=True):
    """An item of the response of "Remove an image": exactly one of the two fields is set."""

    untagged: str | msgspec.UnsetType = msgspec.UNSET
    deleted: str | msgspec.UnsetType = msgspec.UNSET


class ImagePruneReport(Api, kw_only=True):
    """Answer of "Delete unused images"."""

    images_deleted: list[ImageRemoved] | None = None
    space_reclaimed: int = 0


class DirectoryDigest(Api, kw_only=True):
    """`GET /images/{name}/directory-digest`."""

    digest: str = ""
    """Empty if the directory has no files."""


class MissingDirectories(Api, kw_only=True):
    """`GET /images/{name}/missing-directories`."""

    paths: list[str] = []


class SearchResult(msgspec.Struct, kw_only=True):
    """An item of "Search images", with the keys of an index."""

    name: str
    description: str
    is_official: bool
    is_automated: bool
    star_count: int
