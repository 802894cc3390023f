"""Archives and blobs leave some room on the disk."""

import errno
import io
import os
import tarfile
from collections.abc import Iterator
from pathlib import Path

import pytest

from api.errors import InvalidArgument
from base import diskerrors
from worker.engine.files import freespace
from worker.engine.files.extract import ExtractOptions, extract
from worker.engine.images.blobs import BlobStore

MIB = 1 << 20


class Disk:
    """A disk of 1000 MiB, as `statvfs` tells of it."""

    def __init__(self) -> None:
        self.free = 500 * MIB
        self.looks = 0

    def look(self, _: object) -> os.statvfs_result:
        self.looks += 1
        blocks = self.free // 4096
        return os.statvfs_result((4096, 4096, 1000 * MIB // 4096, blocks, blocks, 10, 10, 10, 0, 255))


@pytest.fixture
def fake(monkeypatch: pytest.MonkeyPatch) -> Iterator[Disk]:
    fake = Disk()
    monkeypatch.setattr("worker.engine.files.freespace.os.statvfs", fake.look)
    yield fake
    monkeypatch.undo()


def archive_claiming(size: int) -> io.BytesIO:
    """An archive whose only file has this size in its header, and no content."""
    header = tarfile.TarInfo("large")
    header.size = size
    return io.BytesIO(header.tobuf())


@pytest.fixture
def root(tmp_path: Path) -> Iterator[int]:
    fd = os.open(tmp_path, os.O_RDONLY | os.O_DIRECTORY)
    yield fd
    os.close(fd)


def test_a_file_that_would_fill_the_disk_is_refused_at_its_header(fake: Disk, root: int, tmp_path: Path) -> None:
    with pytest.raises(OSError, match="No space left") as refused:
        extract(archive_claiming(495 * MIB), root)
    assert refused.value.errno == errno.ENOSPC
    assert not list(tmp_path.iterdir())
    assert "0.5 GB needed" in diskerrors.describe(refused.value)
    for taken in (ExtractOptions(), ExtractOptions(may_fill=True)):
        with pytest.raises(InvalidArgument, match="unexpected end"):  # the header passes, and the content is missing
            extract(archive_claiming(480 * MIB if not taken.may_fill else 499 * MIB), root, taken)


def test_many_small_files_count_and_the_disk_is_seldom_asked(fake: Disk) -> None:
    writer = freespace.FreeSpace(Path("/"))
    for _ in range(1000):
        writer.reserve(10)
    assert fake.looks == 1
    fake.free = 5 * MIB
    for _ in range(freespace.STEP // (4096 + 10) - 1000):
        writer.reserve(10)
    assert fake.looks == 1
    with pytest.raises(freespace.WouldFill):
        writer.reserve(10 * MIB)


def test_a_blob_leaves_room_and_a_small_one_is_always_written(fake: Disk, tmp_path: Path) -> None:
    store = BlobStore(tmp_path)
    store.prepare()
    fake.free = 5 * MIB
    store.put(b"a manifest")
    with store.writer() as writer:
        with pytest.raises(freespace.WouldFill):
            writer.expect(MIB)
        writer.write(bytes(7 * MIB))
        with pytest.raises(freespace.WouldFill):
            writer.write(bytes(MIB))
    assert not list((tmp_path / "tmp").iterdir())


def test_the_amount_of_reserved_free_space() -> None:
    assert freespace.reserve(1000 * MIB) == 10 * MIB
    assert freespace.reserve(1 << 44) == 1 << 30
