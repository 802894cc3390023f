"""GET /system/df (since API 1.25): disk usage."""

from __future__ import annotations

from collections.abc import Sequence
from typing import Annotated, Any

import msgspec

from api.types.base import Api
from api.types.container import ContainerSummary
from api.types.image import ImageSummary
from api.types.since import since
from api.types.volume import Volume


class CacheRecord(Api, kw_only=True):
    """An item of `BuildCache`. A reusable step is an image here, and shares its bytes with the list of images.
    Directories of `RUN --mount=type=cache` have bytes of their own."""

    id: str = msgspec.field(name="ID")
    parent: Annotated[str, since("1.38", until="1.42")]
    parents: Annotated[list[str], since("1.42")]
    type: Annotated[str, since("1.39")] = "regular"
    description: str
    in_use: bool
    """A named image, or a container, stands on the step."""
    shared: Annotated[bool, since("1.39")] = True
    size: int
    created_at: str
    last_used_at: str | None = None
    """Not known of steps, nor how often."""
    usage_count: int = 0


class UsageTotals(Api, kw_only=True, omit_defaults=True):
    """Of one kind of object."""

    active_count: int = 0
    total_count: int = 0
    reclaimable: int = 0
    total_size: int = 0
    items: list[Any] | None = None
    """With `verbose`."""


class DiskUsage(Api, kw_only=True):
    """A part is null unless the request asks for it."""

    layers_size: int = 0
    """Bytes in the layers of all images, each once."""
    images: list[ImageSummary] | None = None
    containers: list[ContainerSummary] | None = None
    volumes: Sequence[Volume] | None = None
    builder_size: Annotated[int, since("1.31", until="1.42")] = 0
    """Bytes used by the cache alone."""
    build_cache: Annotated[list[CacheRecord] | None, since("1.38")] = None
    image_usage: Annotated[UsageTotals | msgspec.UnsetType, since("1.52")] = msgspec.UNSET
    container_usage: Annotated[UsageTotals | msgspec.UnsetType, since("1.52")] = msgspec.UNSET
    volume_usage: Annotated[UsageTotals | msgspec.UnsetType, since("1.52")] = msgspec.UNSET
    build_cache_usage: Annotated[UsageTotals | msgspec.UnsetType, since("1.52")] = msgspec.UNSET
