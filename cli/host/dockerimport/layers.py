"""Layers of dockerd's overlay2 driver as their original archives, and images in the form for `docker load`.

An image names its layers by digests of archives, which dockerd does not keep. dockerd keeps the files, and beside them
the archive's bytes around the files' contents (`tar-split.json.gz`: a JSON object a line). Put together, these are the
archive again, byte for byte; the loading engine checks this.
"""

import errno
import gzip
import hashlib
import os
import zlib
from collections.abc import Collection, Iterator, Sequence
from pathlib import Path
from typing import Protocol

import msgspec

from api.errors import InvalidArgument
from base import decoding
from cli.host.dockerimport.source import Image
from worker.engine.files import limits
from worker.engine.files.openat2 import open_in_root
from worker.engine.images.save import small_file, tar_header, whole_archive

AROUND = "tar-split.json.gz"
_FILE, _BYTES = 1, 2
_LINE_MAX = 64 << 20
_BLOCK = 512


class _Part(msgspec.Struct):
    """A line: bytes, or a file by its name."""

    type: int
    name: str = ""
    name_raw: bytes = b""
    """Where the name is no UTF-8."""
    size: int = 0
    payload: bytes | None = None


def chain_ids(diff_ids: Sequence[str]) -> list[str]:
    """dockerd's names of the layers: each for the layer and all layers below."""
    chains: list[str] = []
    for diff_id in diff_ids:
        below = chains[-1:]
        chains.append("sha256:" + hashlib.sha256(f"{below[0]} {diff_id}".encode()).hexdigest() if below else diff_id)
    return chains


class Layer(Protocol):
    """A layer of an image. Blocking."""

    def size(self) -> int:
        """Size of the archive. Raises InvalidArgument for a damaged or missing layer."""

    def archive(self) -> Iterator[bytes]:
        """The archive in pieces. Raises as `size`."""


class Overlay2Layer:
    """A layer of overlay2. Satisfies `Layer`."""

    def __init__(self, around: Path, files: Path) -> None:
        """`files`: the directory with the layer's files."""
        self._around = around
        self._files = files

    def size(self) -> int:
        return sum(part.size if part.type == _FILE else len(part.payload or b"") for part in self._read_parts())

    def archive(self) -> Iterator[bytes]:
        try:
            root = os.open(self._files, os.O_PATH | os.O_DIRECTORY)
        except OSError as error:
            raise InvalidArgument(f"failed to read the files of a layer: {error}") from None
        try:
            for part in self._read_parts():
                if part.type == _BYTES:
                    yield part.payload or b""
                elif part.size:
                    yield from _read_content(root, part)
        finally:
            os.close(root)

    def _read_parts(self) -> Iterator[_Part]:
        decoder = decoding.json_decoder(_Part)
        try:
            with gzip.open(self._around) as lines:
                while line := lines.readline(_LINE_MAX):
                    part = decoder.decode(line)
                    if part.type not in (_FILE, _BYTES) or part.size < 0:
                        raise InvalidArgument(f"{self._around} has a line of an unknown kind")
                    yield part
        except (OSError, EOFError, zlib.error, msgspec.MsgspecError) as error:
            raise InvalidArgument(f"failed to read {self._around}: {error}") from None


def _read_content(root: int, part: _Part) -> Iterator[bytes]:
    """Exactly as many bytes as in the archive. The name comes from an image: it leads nowhere out of the layer."""
    name = os.fsdecode(part.name_raw or part.name.encode())
    left = part.size
    try:
        file = open_in_root(root, name, os.O_RDONLY | os.O_NOFOLLOW | os.O_NONBLOCK)
        try:
            while left and (data := os.read(file, min(left, limits.CHUNK))):
                left -= len(data)
                yield data
        finally:
            os.close(file)
    except OSError as error:
        raise InvalidArgument(f"{name!r} of a layer can't be read: {os.strerror(error.errno or errno.EIO)}") from None
    if left:
        raise InvalidArgument(f"{name!r} of a layer is shorter than it was")


def image_archive(
    image: Image, layers: Sequence[Layer], tags: Sequence[str], known: Collection[str]
) -> Iterator[bytes]:
    """An image for `POST /images/load`. Layers in `known`, by their diff ids, are named and left empty."""
    return whole_archive(_iter_archive_members(image, layers, tags, known))


def _iter_archive_members(
    image: Image, layers: Sequence[Layer], tags: Sequence[str], known: Collection[str]
) -> Iterator[bytes]:
    names = [f"{diff_id.removeprefix('sha256:')}.tar" for diff_id in image.diff_ids]
    for number, (name, diff_id, layer) in enumerate(zip(names, image.diff_ids, layers, strict=True)):
        if name in names[:number]:
            continue
        size = 0 if diff_id in known else layer.size()
        yield tar_header(name, size)
        if size:
            yield from layer.archive()
            yield bytes(-size % _BLOCK)
    config = f"{image.id.removeprefix('sha256:')}.json"
    yield small_file(config, image.config)
    manifest = [{"Config": config, "RepoTags": list(tags) or None, "Layers": names}]
    yield small_file("manifest.json", msgspec.json.encode(manifest))
