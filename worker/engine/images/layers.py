"""Unpacked layers: `layers/<chain id>/diff`, the lower directories of overlays.

Invariant: a directory under a chain id is a whole, unpacked layer. The directory is filled under a temporary name and
renamed last; removal renames first. A chain id names a layer together with all layers below (OCI image spec, "Layer
ChainID"). Everything here blocks; callers run it in threads.
"""

import errno
import io
import os
import secrets
import threading
from collections.abc import Callable
from pathlib import Path

import msgspec

from api.errors import InvalidArgument
from worker.engine.files import limits
from worker.engine.files.compression import LayerReader, compression_of, format_of
from worker.engine.files.descriptors import directory_fd
from worker.engine.files.extract import ExtractOptions, extract
from worker.engine.files.tree import remove_tree
from worker.engine.images.growingfile import GrowingFile
from worker.engine.images.reference import digest_of

_TEMPORARY = "tmp-"


def chain_id(parent: str, diff_id: str) -> str:
    """The chain id of a layer on top of chain `parent` ("" for the lowest)."""
    if not parent:
        return diff_id
    return digest_of(f"{parent} {diff_id}".encode())


def chain_ids(diff_ids: list[str]) -> list[str]:
    """The chain ids of an image's layers, lowest first."""
    chains: list[str] = []
    for diff_id in diff_ids:
        chains.append(chain_id(chains[-1] if chains else "", diff_id))
    return chains


class Unpacked(msgspec.Struct, frozen=True):
    """The content of a layer under a temporary name: to be placed or discarded."""

    directory: Path
    diff_id: str
    size: int
    """Bytes in files."""
    tar_size: int
    """Bytes of the uncompressed archive."""


class LayerStore:
    """All unpacked layers below a directory."""

    def __init__(self, root: Path) -> None:
        self.root = root

    def prepare(self) -> None:
        """Make the directory; remove layers half-made or half-removed before a crash."""
        self.root.mkdir(mode=0o710, parents=True, exist_ok=True)
        for name in os.listdir(self.root):
            if name.startswith(_TEMPORARY):
                remove_tree(self.root / name)

    def _directory_of(self, chain: str) -> Path:
        return self.root / chain.removeprefix("sha256:")

    def path(self, chain: str) -> Path:
        """The lower directory of a layer."""
        return self._directory_of(chain) / "diff"

    def has(self, chain: str) -> bool:
        """True if the whole layer exists."""
        return self.path(chain).is_dir()

    def all(self) -> list[str]:
        """The chain ids of all layers."""
        return ["sha256:" + name for name in os.listdir(self.root) if not name.startswith(_TEMPORARY)]

    def _temporary_path(self) -> Path:
        return self.root / (_TEMPORARY + secrets.token_hex(8))

    def unpack(
        self,
        blob: Path,
        expected: str,
        stop: threading.Event,
        progress: Callable[[int], None] | None = None,
    ) -> Unpacked:
        """Unpack a blob of the blob store, whose name is its digest.

        Args:
            expected: the layer's diff id in the image's configuration; "" takes any layer.
            stop: when set, the work ends soon with Cancelled.
            progress: called with the number of compressed bytes read so far, from this thread.

        Raises: InvalidArgument for a damaged, hostile or wrong archive; nothing is left then.
        """
        # An uncompressed blob has the same digest as its content.
        known = "" if format_of(blob) else f"sha256:{blob.name}"
        with open(blob, "rb") as file:
            return self._unpack(file, known, expected, stop, progress)

    def unpack_arriving(self, blob: GrowingFile, digest: str, expected: str, stop: threading.Event) -> Unpacked:
        """Unpack a blob while it is written. The result counts only once the writer has verified `digest`. Raises the
        errors of `unpack`, and Cancelled if the blob will not be whole."""
        file: io.BufferedReader = io.BufferedReader(blob, limits.CHUNK)
        with file:
            known = "" if compression_of(file) else digest
            return self._unpack(file, known, expected, stop, None)

    def _unpack(
        self,
        file: io.BufferedReader,
        known: str,
        expected: str,
        stop: threading.Event,
        progress: Callable[[int], None] | None,
    ) -> Unpacked:
        """`known`: the diff id, if it need not be computed."""
        directory = self._temporary_path()
        diff = directory / "diff"
        diff.mkdir(parents=True)
        diff.chmod(0o755)
        try:
            reader = LayerReader(file, stop, progress, hashing=not known)
            with directory_fd(diff) as root:
                done = extract(reader, root, ExtractOptions(whiteouts=True))
            diff_id = known or reader.finish()
            while file.read(limits.CHUNK):  # also the padding: an arriving blob is verified only at its end
                pass
            tar_size = file.tell() if known else reader.size
            if expected and diff_id != expected:
                raise InvalidArgument(f"layer has diff id {diff_id}, but the image's configuration says {expected}")
        except BaseException:
            remove_tree(directory)
            raise
        return Unpacked(directory, diff_id, done.bytes, tar_size)

    def adopt_directory(self, diff: Path, diff_id: str, size: int, tar_size: int) -> Unpacked:
        """Make a directory of the same file system, in overlayfs's form, the content of a layer."""
        directory = self._temporary_path()
        directory.mkdir()
        try:
            os.rename(diff, directory / "diff")
        except OSError:
            directory.rmdir()
            raise
        return Unpacked(directory, diff_id, size, tar_size)

    def install(self, unpacked: Unpacked, chain: str) -> None:
        """Give a layer its name."""
        try:
            os.rename(unpacked.directory, self._directory_of(chain))
        except OSError as error:
            if error.errno not in (errno.ENOTEMPTY, errno.EEXIST):
                raise
            remove_tree(unpacked.directory)  # the same layer came another way

    def set_aside(self, chain: str) -> Path | None:
        """Take a layer out of sight, quickly. The caller removes the returned path (`remove_tree`). None for a missing
        layer."""
        aside = self._temporary_path()
        try:
            os.rename(self._directory_of(chain), aside)
        except FileNotFoundError:
            return None
        return aside
