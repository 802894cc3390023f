"""Reading compressed layers. The first bytes determine the format; a manifest's claim does not count.

gzip (isal), zstd, bzip2, xz, or none, as Docker accepts. No program is started to inflate anything.
"""

import bz2
import hashlib
import lzma
import re
import threading
from collections.abc import Callable, Iterator
from compression import zstd
from io import BufferedReader
from pathlib import Path
from typing import Any, Protocol, cast

from isal import igzip, isal_zlib

from api.errors import Cancelled, InvalidArgument
from worker.engine.files import limits
from worker.engine.files.descriptors import directory_fd
from worker.engine.files.extract import extract
from worker.engine.files.tarstream import Readable, TarReader

_MAGICS = {
    # A skippable frame, which zstd's parallel variant writes first, begins with one of sixteen bytes.
    "zstd": re.compile(rb"\x28\xb5\x2f\xfd|[\x50-\x5f]\x2a\x4d\x18"),
    "gzip": re.compile(rb"\x1f\x8b"),
    "bzip2": re.compile(rb"BZh"),
    "xz": re.compile(rb"\xfd7zXZ\x00"),
}
_GZIP_LEVEL = 2
_ERRORS: tuple[type[Exception], ...] = (
    EOFError,
    OSError,
    zstd.ZstdError,
    lzma.LZMAError,
    cast(type[Exception], isal_zlib.error),
)


def open_plain(file: BufferedReader) -> Readable:
    """The uncompressed content of a file, compressed or not."""
    kind = compression_of(file)
    if kind == "gzip":
        return cast(Readable, cast(Any, igzip).open(file, "rb"))
    if kind == "zstd":
        return zstd.ZstdFile(file, options={zstd.DecompressionParameter.window_log_max: limits.ZSTD_WINDOW_LOG_MAX})
    if kind == "bzip2":
        return bz2.BZ2File(file)
    if kind == "xz":
        return lzma.LZMAFile(file)
    return file


def compression_of(file: BufferedReader) -> str:
    """As `format_of`, for an open file. Nothing is consumed."""
    head = file.peek(6)
    return next((name for name, magic in _MAGICS.items() if magic.match(head)), "")


def format_of(path: Path) -> str:
    """A file's compression: `gzip`, `zstd`, `bzip2`, `xz`, or "" for none."""
    with open(path, "rb") as file:
        return compression_of(file)


class Writable(Protocol):
    """Takes bytes, blocking."""

    def write(self, data: bytes, /) -> int: ...


def compress(source: Path, target: Writable) -> None:
    """A file's uncompressed content as gzip, the same bytes every time."""
    compressor = isal_zlib.compressobj(_GZIP_LEVEL, isal_zlib.DEFLATED, 16 + isal_zlib.MAX_WBITS)
    with open(source, "rb") as file:
        for data in read_plain(file):
            target.write(compressor.compress(data))
    target.write(compressor.flush())


def read_plain(file: BufferedReader) -> Iterator[bytes]:
    """The uncompressed content in chunks. Raises InvalidArgument for damaged content."""
    plain = open_plain(file)
    while data := _read_chunk(plain):
        yield data


def _read_chunk(plain: Readable) -> bytes:
    try:
        return plain.read(limits.CHUNK)
    except _ERRORS as error:
        raise InvalidArgument(f"archive is damaged: {str(error) or type(error).__name__}") from error


class LayerReader:
    """An uncompressed layer on its way to the extractor: hashed (its diff id), and stoppable from another thread.

    `hashing` is False if the digest is known or not needed; `finish` must not be called then.
    """

    def __init__(
        self,
        file: BufferedReader,
        stop: threading.Event | None = None,
        progress: Callable[[int], None] | None = None,
        *,
        hashing: bool = True,
    ) -> None:
        self._file = file
        self._plain = open_plain(file)
        self._hash = hashlib.sha256() if hashing else None
        self._stop = stop
        self._progress = progress
        self._reported = 0
        self.size = 0
        """Uncompressed bytes so far."""
        self._buffer = memoryview(b"")

    def _fill_buffer(self) -> None:
        if self._stop is not None and self._stop.is_set():
            raise Cancelled("context canceled")
        data = _read_chunk(self._plain)
        if self._hash is not None:
            self._hash.update(data)
        self.size += len(data)
        self._buffer = memoryview(data)
        if self._progress is not None:
            at = self._file.tell()
            if at != self._reported:
                self._reported = at
                self._progress(at)

    def read(self, size: int, /) -> bytes:
        """Up to `size` bytes; b"" at the end."""
        if not self._buffer:
            self._fill_buffer()
        data, self._buffer = self._buffer[:size], self._buffer[size:]
        return bytes(data)

    def finish(self) -> str:
        """Read the rest (padding after the end of the archive belongs to the digest) and return the diff id."""
        assert self._hash is not None, "made without hashing"
        end = self.size
        self._buffer = memoryview(b"")
        self._fill_buffer()
        while self._buffer:
            if self.size - end > limits.TRAILING_MAX:
                raise InvalidArgument(f"layer has more than {limits.TRAILING_MAX} bytes after the end of its archive")
            self._fill_buffer()
        return "sha256:" + self._hash.hexdigest()


def is_archive(file: BufferedReader) -> bool:
    """Whether the file begins with a tar header, compressed or not."""
    try:
        return next(iter(TarReader(LayerReader(file, hashing=False))), None) is not None
    except InvalidArgument:
        return False


def unpack_archive(source: BufferedReader, directory: Path) -> None:
    """Unpack a tar, compressed or not. Raises the errors of `extract`."""
    with directory_fd(directory) as root:
        extract(LayerReader(source, hashing=False), root)
