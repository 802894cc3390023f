"""Finds the image of an earlier run of the same step. Pure.

Two steps are the same if they have the same parent image and the same container configuration. The configuration
includes the text of the step, which contains a digest of copied files.

Invariant: only images that were built on this host are found automatically. An image from elsewhere can have a false
history, so such images count only if the user names them (`--cache-from`).
"""

import hashlib
from collections.abc import Collection, Mapping, Sequence
from typing import Any

import msgspec

from api.errors import InvalidArgument
from api.types.build import CacheLimits
from api.types.disk import CacheRecord
from base.clock import ZERO_TIME
from worker.engine.images.model import HistoryEntry, ImageConfig, ImageRecord, Index, platform_of
from worker.engine.images.platforms import HOST, Platform

_OF_ONE_RUN = frozenset({"Hostname", "Domainname", "Image"})


def find_cached(
    index: Index,
    parent: str,
    container_config: Mapping[str, Any],
    platform: Platform = HOST,
    *,
    relabelled: bool = False,
    classic: bool = False,
) -> str | None:
    """The newest image of this step that was built here on `parent`. Without a parent (""), or on a parent for another
    platform (`relabelled`), the platform must match too. The two builders write different histories, so each finds
    only its own steps."""
    wanted = key_of(container_config)
    best, best_time = None, ""
    for image in index.children_of(parent):
        config = index.configs[image]
        record = index.images[image]
        if not record.built or record.classic != classic or config.container_config is None:
            continue
        if (relabelled or not parent) and (config.architecture, config.variant) != platform.machine:
            continue
        if key_of(config.container_config) == wanted and (config.created or "") >= best_time:
            best, best_time = image, config.created or ""
    return best


def build_key(index: Index, image: str) -> str:
    """A digest of the base image and of each step, which every host gets for the same sources. Empty for an image that
    was not built here."""
    keys = []
    while image in index.images and index.images[image].built:
        config = index.configs[image]
        keys.append([key_of(config.container_config or {}), config.architecture, config.variant])
        image = index.images[image].parent
    return hashlib.sha256(msgspec.json.encode([image, keys], order="sorted")).hexdigest()[:32] if keys else ""


def list_steps(index: Index) -> list[CacheRecord]:
    """The cached steps as records for clients."""
    used = {
        *index.references.values(),
        *index.other_platform_images(),
        *(image for image, users in index.holds.items() if users),
    }
    for image in list(used):
        while image in index.images:
            used.add(image)
            image = index.images[image].parent
    return [
        _to_cache_record(index, record, in_use=record.id in used) for record in index.visible_images() if record.built
    ]


def _to_cache_record(index: Index, record: ImageRecord, *, in_use: bool) -> CacheRecord:
    config, below = index.configs[record.id], index.images.get(record.parent)
    history = config.history or [HistoryEntry()]
    return CacheRecord(
        id=record.id,
        parent=record.parent,
        parents=[record.parent] if record.parent else [],
        description=history[-1].created_by,
        in_use=in_use,
        size=sum(index.layers[chain].size for chain in record.chains[len(below.chains) if below else 0 :]),
        created_at=config.created or ZERO_TIME,
    )


def matches_filters(record: CacheRecord, filters: Mapping[str, Sequence[str]]) -> bool:
    """Whether a record passes the filters for its fields. Several values of one filter are alternatives. A boolean
    filter needs no value. Raises InvalidArgument."""
    texts = {"id": record.id, "parent": record.parent, "type": record.type, "description": record.description}
    flags = {"inuse": record.in_use, "shared": record.shared, "private": not record.shared}
    for name, values in filters.items():
        if name in flags and flags[name] not in [_parse_bool(name, value) for value in values or ["true"]]:
            return False
        if name == "id" and not any(value in record.id for value in values):
            return False  # a prefix is enough, because clients show shortened ids
        if name != "id" and name in texts and texts[name] not in values:
            return False
    return True


def select_over_limit(records: Collection[CacheRecord], limits: CacheLimits, free: int) -> list[CacheRecord]:
    """The records to remove, so that the others keep within the limits: the longest unused first. What shares its bytes
    with images wins nothing back, and stays. `free`: the disk's free bytes."""
    own = sorted(
        (record for record in records if not record.shared), key=lambda entry: entry.last_used_at or entry.created_at
    )
    total = sum(entry.size for entry in own)
    missing = max(0, limits.free - free)
    keep = min(limits.most or total, total - missing) if limits.most or limits.free else 0
    keep, going = max(keep, limits.reserved), []
    for entry in own:
        if total <= keep:
            break
        total -= entry.size
        going.append(entry)
    return going


def _parse_bool(name: str, value: str) -> bool:
    if value.lower() not in ("true", "1", "false", "0"):
        raise InvalidArgument(f"invalid filter '{name}={value}'")
    return value.lower() in ("true", "1")


def is_below(index: Index, image: str, sources: Collection[str]) -> bool:
    """Whether one of `sources` was built on this image."""
    return any(index.nearest_ancestor(source, {image}) for source in sources)


def find_named(
    index: Index, parent: str, step_key: str, sources: Sequence[str], platform: Platform | None = None
) -> str | None:
    """The first of the user's images whose history continues the parent's with this step. `platform`: the image's."""
    below = index.configs[parent] if parent else ImageConfig()
    done, layers = below.history or [], below.rootfs.diff_ids
    for source in sources:
        config = index.configs[source]
        if platform is not None and platform_of(config).usual != platform.usual:
            continue
        history = config.history or []
        same = history[: len(done)] == done and config.rootfs.diff_ids[: len(layers)] == layers
        if same and len(history) > len(done):
            entry = history[len(done)]
            if (entry.step_key or entry.created_by) == step_key:
                return source
    return None


def key_of(config: Mapping[str, Any]) -> dict[str, Any]:
    """The part of a configuration in which equal steps agree."""
    return {key: value for key, value in config.items() if key not in _OF_ONE_RUN and value}
