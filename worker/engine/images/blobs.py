"""Content-addressed files: `blobs/sha256/<hex>`.

Invariant: a file under a digest's name is complete and has this digest. Blobs are written to `blobs/tmp`, hashed on the
way, and renamed last. All blobs of an image are synced to the disk together, before a record names any of them; the
start removes blobs without a record. Everything here blocks; callers run it in threads.
"""

import hashlib
import os
import secrets
import threading
from io import BufferedWriter, FileIO
from pathlib import Path
from types import TracebackType

from api.errors import InvalidArgument
from worker.engine.files.freespace import FreeSpace
from worker.engine.files.writeback import begin_writeback
from worker.engine.images.growingfile import GrowingFile

_STEP = 8 << 20
"""After so many bytes the disk may go on."""


class BlobWriter:
    """Writes a blob. `close` without `commit` leaves nothing.

    The constructor does no I/O. Calls may come from several threads. A cancelled caller may close the writer during a
    write in a thread: `close` waits for the write, and later writes are refused.
    """

    def __init__(self, store: BlobStore) -> None:
        self._store = store
        self._lock = threading.Lock()
        self._file: BufferedWriter | None = None
        self._path = store.spool()
        self._closed = False
        self._hash = hashlib.sha256()
        self._arriving: GrowingFile | None = None
        self.size = 0

    def _open(self) -> BufferedWriter:
        if self._closed:
            raise ValueError("the blob's writer is closed")
        if self._file is None:
            self._file = open(self._path, "xb")  # noqa: SIM115 - closed by `close`
        return self._file

    def expect(self, size: int) -> None:
        """Say how large the blob will be. Raises OSError if the disk has no space for the blob."""
        FreeSpace(self._store.temporary).reserve(size)

    def as_growing_file(self) -> GrowingFile:
        """The blob for a reader in another thread, while it is written. The blob is proven only by `commit`."""
        with self._lock:
            self._open()
            self._arriving = GrowingFile(self._path)
            return self._arriving

    def open_partial(self) -> FileIO | None:
        """The bytes so far and all that follow, unverified. None once the writer is closed."""
        with self._lock:
            if self._closed:
                return None
            self._open()
            return FileIO(self._path)

    @property
    def closed(self) -> bool:
        """The file grows no more."""
        return self._closed

    def write(self, data: bytes, /) -> int:
        """Append."""
        with self._lock:
            file = self._open()
            # small ones are written while there is any free space
            if self.size // _STEP != (self.size + len(data)) // _STEP:
                begin_writeback(file.fileno())
                FreeSpace(file.fileno()).reserve(0)
            written = file.write(data)
            self._hash.update(data)
            self.size += len(data)
            if self._arriving is not None:
                file.flush()
                self._arriving.grow(self.size)
            return written

    def restart(self) -> None:
        """Drop all written bytes."""
        with self._lock:
            file = self._open()
            self._end_arrival(whole=False)
            file.seek(0)
            file.truncate()
            self._hash = hashlib.sha256()
            self.size = 0

    def digest(self) -> str:
        """`sha256:...` of all bytes so far."""
        return "sha256:" + self._hash.hexdigest()

    def commit(self, expected: str = "") -> str:
        """Put the blob under its digest, and return the digest.

        Raises InvalidArgument for another digest than `expected`; nothing is kept then.
        """
        with self._lock:
            digest = self.digest()
            if expected and digest != expected:
                raise InvalidArgument(f"filesystem layer verification failed for digest {expected}")
            file = self._open()
            file.close()
            if self._store.size(digest) == self.size:
                self._path.unlink()  # the blob exists: replacing the file would wait for the disk
            else:
                os.rename(self._path, self._store.path(digest))
            self._closed = True
            self._end_arrival(whole=True)
            return digest

    def _end_arrival(self, *, whole: bool) -> None:
        if self._arriving is not None:
            self._arriving.end(whole=whole)
            self._arriving = None

    def close(self) -> None:
        """Remove an uncommitted blob."""
        with self._lock:
            self._end_arrival(whole=False)
            if not self._closed and self._file is not None:
                self._file.close()
                self._path.unlink(missing_ok=True)
            self._closed = True

    def __enter__(self) -> BlobWriter:
        return self

    def __exit__(
        self, kind: type[BaseException] | None, error: BaseException | None, trace: TracebackType | None
    ) -> None:
        self.close()


class BlobStore:
    """All blobs below a directory."""

    def __init__(self, root: Path) -> None:
        self.directory = root / "sha256"
        self.temporary = root / "tmp"
        self.downloading: dict[str, BlobWriter] = {}
        """The writers of running downloads, by the expected digest. Changed on the event loop only."""

    def prepare(self) -> None:
        """Make the directories; remove blobs half-written before a crash."""
        for directory in (self.directory, self.temporary):
            directory.mkdir(mode=0o700, parents=True, exist_ok=True)
        for left in self.temporary.iterdir():
            left.unlink()

    def path(self, digest: str) -> Path:
        """The path of a blob, existing or not."""
        return self.directory / digest.removeprefix("sha256:")

    def has(self, digest: str) -> bool:
        """True if the whole blob exists."""
        return self.path(digest).exists()

    def size(self, digest: str) -> int:
        """In bytes; -1 for a missing blob."""
        try:
            return self.path(digest).stat().st_size
        except FileNotFoundError:
            return -1

    def read(self, digest: str) -> bytes:
        """A small blob. Raises FileNotFoundError."""
        return self.path(digest).read_bytes()

    def writer(self) -> BlobWriter:
        """Begin a blob."""
        return BlobWriter(self)

    def spool(self) -> Path:
        """A name for a temporary file. The caller makes and removes the file; the next start removes leftovers."""
        return self.temporary / secrets.token_hex(16)

    def put(self, data: bytes) -> str:
        """Write a small blob; returns its digest."""
        with self.writer() as writer:
            writer.write(data)
            return writer.commit()

    def set_aside(self, digest: str) -> Path | None:
        """Take a blob out of sight, quickly. The caller unlinks the returned path. None for a missing blob."""
        aside = self.spool()
        try:
            os.rename(self.path(digest), aside)
        except FileNotFoundError:
            return None
        return aside

    def discard(self, digest: str) -> None:
        """Remove a blob, if it exists. Large blobs are better set aside first."""
        self.path(digest).unlink(missing_ok=True)

    def all(self) -> list[str]:
        """The digests of all blobs."""
        return ["sha256:" + name for name in os.listdir(self.directory)]
