"""Images as seen by users: list, inspect, history. Pure functions over the index (v1.24 section 3.2)."""

from collections.abc import Callable, Mapping, Sequence
from pathlib import Path
from typing import Any

import msgspec

from api.types.image import GraphDriver, ImageHistoryItem, ImageInspect, ImageMetadata, ImageSummary, RootFS
from base.clock import NS, parse_time, rfc3339nano
from worker.engine.images.config import default_settings
from worker.engine.images.filters import created_ns, make_matcher
from worker.engine.images.model import ImageConfig, ImageRecord, Index, labels_of
from worker.engine.images.reference import Reference

STORAGE_DRIVER = "overlay2"
_SETTINGS = default_settings("ExposedPorts", "MacAddress", "NetworkDisabled", "PublishService")


def _split_tags_and_digests(references: Sequence[Reference]) -> tuple[list[str], list[str]]:
    tags = [reference.familiar() for reference in references if reference.tag]
    digests = [reference.familiar() for reference in references if reference.digest]
    return tags, digests


def list_images(
    index: Index,
    filters: Mapping[str, Sequence[str]],
    *,
    every: bool,
    name: str,
    now_ns: int = 0,
    shared: bool = False,
) -> list[ImageSummary]:
    """ "List Images", the newest first.

    Args:
        every: also images that are only parents of other images.
        name: the older `filter` parameter: a repository name, with or without a tag; "" is all.
        now_ns: the end of durations in the filter `until`.
        shared: report the bytes shared with other images.

    Raises: NotFound for an unknown image in `before` or `since`, InvalidArgument for an impossible filter value.
    """
    passing = make_matcher(index, filters, name, now_ns)
    grouped, companions = index.references_by_image(), index.other_platform_images()
    sizes = index.shared_sizes() if shared else {}
    dated: list[tuple[int, ImageSummary]] = []
    for record in index.visible_images():
        references = passing(record, grouped.get(record.id, []))
        if references is None or (not references and not every and index.children_of(record.id)):
            continue
        if not references and record.id in companions:
            continue  # shown by the name
        config = index.configs[record.id]
        created = created_ns(config)
        dated.append(
            (
                created,
                _build_summary(
                    index, record, config, created, *_split_tags_and_digests(references), sizes.get(record.id, -1)
                ),
            )
        )
    dated.sort(key=lambda item: (-item[0], item[1].id))
    return [summary for _made, summary in dated]


def count_images(index: Index) -> int:
    """The number of images that `list_images` finds, and the intermediate images of the classic builder."""
    named = index.references_by_image()
    return sum(
        record.id in named or record.classic or not index.children_of(record.id) for record in index.visible_images()
    )


def _build_summary(
    index: Index,
    record: ImageRecord,
    config: ImageConfig,
    created: int,
    tags: list[str],
    digests: list[str],
    shared: int,
) -> ImageSummary:
    size = index.size(record)
    return ImageSummary(
        id=record.id,
        parent_id=record.parent or msgspec.UNSET,
        repo_tags=tags,
        repo_digests=digests,
        created=created // NS,
        size=size,
        virtual_size=size,
        labels=dict(labels_of(config)),
        shared_size=shared,
    )


def identity_of(index: Index, image: str) -> dict[str, Any] | msgspec.UnsetType:
    """Only a registry gives an image a digest reference, so a tag cannot change this."""
    repositories = sorted({reference.repository for reference in index.references_of(image) if reference.digest})
    return {"Pull": [{"Repository": name} for name in repositories]} if repositories else msgspec.UNSET


def inspect_image(index: Index, text: str, path_of: Callable[[str], Path]) -> ImageInspect:
    """ "Inspect an image". `path_of` gives the directory of a chain. Raises NotFound."""
    image = index.get(text)
    record, config = index.images[image], index.configs[image]
    tags, digests = _split_tags_and_digests(index.references_of(image))
    size = index.size(record)
    paths = [str(path_of(chain)) for chain in reversed(record.chains)]
    data = {"UpperDir": paths[0]} if paths else None
    if data and len(paths) > 1:
        data["LowerDir"] = ":".join(paths[1:])
    return ImageInspect(
        id=image,
        repo_tags=tags,
        repo_digests=digests,
        identity=identity_of(index, image),
        parent=record.parent,
        comment=config.comment or (config.history[-1].comment if config.history else ""),
        created=config.created or msgspec.UNSET,
        container=config.container,
        container_config={**_SETTINGS, **(config.container_config or {})},
        docker_version=config.docker_version,
        author=config.author,
        config={**_SETTINGS, **(config.config or {})},
        architecture=config.architecture,
        variant=config.variant or msgspec.UNSET,
        os=config.os,
        os_version=config.os_version or msgspec.UNSET,
        size=size,
        virtual_size=size,
        graph_driver=GraphDriver(name=STORAGE_DRIVER, data=data),
        root_fs=RootFS(layers=list(config.rootfs.diff_ids)),
        metadata=ImageMetadata(last_tag_time=rfc3339nano(record.tagged_ns)),
    )


def image_history(index: Index, text: str) -> list[ImageHistoryItem]:
    """ "Get the history of an image", the newest first. Steps built on this host have their image id.

    Raises NotFound.
    """
    image = index.get(text)
    record, config = index.images[image], index.configs[image]
    sizes = iter([index.layers[chain].size for chain in record.chains])
    items: list[ImageHistoryItem] = []
    for entry in config.history or []:
        try:
            created = max(0, parse_time(entry.created)) // NS
        except ValueError:
            created = 0
        size = 0 if entry.empty_layer else next(sizes, 0)
        items.append(
            ImageHistoryItem(
                id="<missing>",
                created=created,
                created_by=entry.created_by,
                tags=None,
                size=size,
                comment=entry.comment,
            )
        )
    for size in sizes:  # layers the configuration has no history of
        items.append(ImageHistoryItem(id="<missing>", created=0, created_by="", tags=None, size=size, comment=""))
    items.reverse()
    for item in items:
        item.id = image
        item.tags = [one.familiar() for one in index.references_of(image) if one.tag] or None
        parent = index.images.get(index.images[image].parent)
        if parent is None or parent.removed:
            break
        image = parent.id
    return items
