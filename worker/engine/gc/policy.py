"""What garbage collection may remove, and when. Pure."""

from collections.abc import Collection, Mapping, Sequence
from typing import Final

import msgspec

from api.types.build import CacheLimits
from base.clock import NS
from worker.engine.images.model import Index

MARGIN_PERCENT: Final = 5
"""Under disk pressure, images are removed until the disk is this far below the threshold."""
FULL_BYTES: Final = 64 << 20
NEW_BUILD_NS: Final = 3600 * NS
"""A deployment may still be building its other images, so no service names this one yet."""


class ImagePolicy(msgspec.Struct, frozen=True):
    enabled: bool = True
    max_age_ns: int = 7 * 24 * 3600 * NS
    """How long an image stays after the last service or container that needed it."""
    threshold_percent: int = 85
    """When this share of the disk is used, unneeded images are removed whatever their age."""

    def has_room_for_spares(self, used_percent: float) -> bool:
        """Only below the level down to which images are removed, or a copy would be fetched and removed in turn."""
        # Without collection, a copy would never give way.
        return self.enabled and used_percent < self.threshold_percent - MARGIN_PERCENT


class CacheRule(msgspec.Struct, frozen=True):
    """An entry of `builder.gc.policy`."""

    limits: CacheLimits | None = None
    """None: shares of the disk (`default_limits`)."""
    unused_for_ns: int = 0
    filters: Mapping[str, Sequence[str]] = msgspec.field(default_factory=dict)


def default_limits(disk_bytes: int) -> CacheLimits:
    return CacheLimits(reserved=disk_bytes // 10, most=disk_bytes * 4 // 5, free=disk_bytes // 5)


def default_rule(disk_bytes: int) -> CacheRule:
    """Stricter than `default_limits`, which let the cache take most of the disk that the site's data needs too."""
    most = min(disk_bytes // 10, 20 << 30)
    return CacheRule(CacheLimits(reserved=most // 5, most=most, free=disk_bytes // 5))


def is_full(free_bytes: int, disk_bytes: int, *, was_full: bool) -> bool:
    """Each change is a write to the Raft log, so a full disk must gain twice as much to count as usable again."""
    least = min(FULL_BYTES, disk_bytes // 100)
    return free_bytes < (2 * least if was_full else least)


def removable_steps(index: Index, in_use: Collection[str]) -> set[str]:
    """The images that exist only as cached build steps. A step below a build's result is part of that result.

    Args:
        in_use: images that a running build uses.
    """
    named = {*index.references.values(), *index.other_platform_images()}
    removable = {
        record.id
        for record in index.visible_images()
        if record.cache_only and record.id not in named and record.id not in in_use and not index.holds.get(record.id)
    }
    for image in index.images.keys() - removable:
        while (image := index.images[image].parent) in removable:
            removable.remove(image)
    return removable


def with_descendants(index: Index, images: Collection[str]) -> list[str]:
    """These images and all that were built on them, each before its parent."""
    reached, waiting = set[str](), [image for image in images if image in index.images]
    while waiting:
        if (image := waiting.pop()) not in reached:
            reached.add(image)
            waiting += index.children_of(image)

    def depth(image: str) -> int:
        count = 0
        while (image := index.images[image].parent) in reached:
            count += 1
        return count

    return sorted(reached, key=depth, reverse=True)
