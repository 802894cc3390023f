"""Writing image archives (`docker save`) in the shape of v1.24 "Image tarball format", with Docker's manifest.json.
Clients of later versions get another shape (`layout`).

Layers are written from their blobs, inflated on the way, byte for byte as named by their diff ids. Blocking.
"""

import hashlib
import tarfile
from collections.abc import Container, Iterator, Sequence
from pathlib import Path
from typing import Any

import msgspec

from api.errors import Internal
from worker.engine.files import limits
from worker.engine.files.compression import read_plain
from worker.engine.images.model import ImageConfig, Index, LayerRecord
from worker.engine.images.originalindex import OriginalManifest
from worker.engine.images.reference import Reference

_BLOCK = 512
_END = bytes(2 * _BLOCK)
_RECORD = 20 * _BLOCK


class SavedImage(msgspec.Struct, frozen=True):
    """The parts of an image in an archive."""

    id: str
    raw: bytes
    config: ImageConfig
    layers: Sequence[tuple[LayerRecord, Path]]
    """Lowest first, with the path of the blob."""
    references: Sequence[Reference] = msgspec.field(default_factory=list)
    parent: str = ""
    """The parent image, if the archive has the parent too; see `parent_in_archive`."""
    came: OriginalManifest | None = None
    """The manifest that the image came with, if the blobs are this manifest's layers."""


def parent_in_archive(index: Index, image: str, chosen: Container[str]) -> str:
    """The image a single step below, if saved too; else "". dockerd refuses to load an archive with any other
    parent."""
    parent = index.images[image].parent
    if parent not in chosen or parent not in index.configs:
        return ""
    own, below = (index.configs[candidate].history or [] for candidate in (image, parent))
    return parent if own[:-1] == below and len(own) == len(below) + 1 else ""


def layer_directory(layer: LayerRecord) -> str:
    """The name of a layer's directory in the archive: 64 hex digits, the same in every archive."""
    return hashlib.sha256(b"layer " + layer.chain.encode()).hexdigest()


def tar_header(name: str, size: int, kind: bytes = tarfile.REGTYPE) -> bytes:
    member = tarfile.TarInfo(name)
    member.size, member.type, member.mode = size, kind, 0o755 if kind == tarfile.DIRTYPE else 0o644
    return member.tobuf(tarfile.GNU_FORMAT)


def small_file(name: str, data: bytes) -> bytes:
    return tar_header(name, len(data)) + data + bytes(-len(data) % _BLOCK)


def layer_content(layer: LayerRecord, blob: Path, *, as_stored: bool = False) -> Iterator[bytes]:
    """The uncompressed layer, or with `as_stored` its blob, compressed or not."""
    written = 0
    with open(blob, "rb") as file:
        for data in iter(lambda: file.read(limits.CHUNK), b"") if as_stored else read_plain(file):
            written += len(data)
            yield data
    if written != (layer.blob_size if as_stored else layer.tar_size):
        raise Internal(f"blob {layer.blob} of layer {layer.diff_id} is damaged")
    yield bytes(-written % _BLOCK)


def _write_layer_directory(layer: LayerRecord, blob: Path, parent: str, created: str) -> Iterator[bytes]:
    name = layer_directory(layer)
    about: dict[str, Any] = {"id": name, "created": created, "os": "linux", **({"parent": parent} if parent else {})}
    yield tar_header(name + "/", 0, tarfile.DIRTYPE)
    yield small_file(f"{name}/VERSION", b"1.0")
    yield small_file(f"{name}/json", msgspec.json.encode(about))
    yield tar_header(f"{name}/layer.tar", layer.tar_size)
    yield from layer_content(layer, blob)


def write_archive(images: Sequence[SavedImage]) -> Iterator[bytes]:
    """The archive in pieces. Shared layers are written once."""
    return whole_archive(_write_archive(images))


def whole_archive(members: Iterator[bytes]) -> Iterator[bytes]:
    """The members of an archive, and the archive's end."""
    total = 0
    for piece in members:
        total += len(piece)
        yield piece
    yield _END + bytes(-(total + len(_END)) % _RECORD)


def _write_archive(images: Sequence[SavedImage]) -> Iterator[bytes]:
    manifest: list[dict[str, Any]] = []
    repositories: dict[str, dict[str, str]] = {}
    written: set[str] = set()
    for image in images:
        parent = ""
        for layer, blob in image.layers:
            name = layer_directory(layer)
            if name not in written:
                written.add(name)
                yield from _write_layer_directory(layer, blob, parent, image.config.created or "")
            parent = name
        config = image.id.removeprefix("sha256:") + ".json"
        if config not in written:
            written.add(config)
            yield small_file(config, image.raw)
        manifest.append(
            {
                "Config": config,
                "RepoTags": [reference.familiar() for reference in image.references] or None,
                "Layers": [f"{layer_directory(layer)}/layer.tar" for layer, _blob in image.layers],
                **({"Parent": image.parent} if image.parent else {}),
            }
        )
        for reference in image.references:
            repositories.setdefault(reference.familiar_name, {})[reference.tag] = parent
    yield small_file("manifest.json", msgspec.json.encode(manifest))
    if repositories:
        yield small_file("repositories", msgspec.json.encode(repositories))
