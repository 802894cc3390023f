"""Shared by the tests of extract."""

import io
import os
import tarfile
from collections.abc import Iterator
from pathlib import Path

import pytest

from tests.unit.images.archives import member, tar
from worker.engine.files.extract import ExtractOptions, extract
from worker.engine.files.tree import remove_tree

LINK, SYMLINK, DIRECTORY = tarfile.LNKTYPE, tarfile.SYMTYPE, tarfile.DIRTYPE
CHARACTER, FIFO = tarfile.CHRTYPE, tarfile.FIFOTYPE
LAYER = ExtractOptions(whiteouts=True)


class Place:
    """A root to extract into, with a secret next to it that nothing may touch."""

    def __init__(self, directory: Path) -> None:
        self.outside = directory
        self.root = directory / "root"
        self.root.mkdir()
        (directory / "secret").write_text("untouched")
        os.utime(directory / "secret", (1, 1))
        self.before = self.seen_outside()

    def seen_outside(self) -> list[tuple[str, int, int, float]]:
        found = []
        for path in sorted(self.outside.iterdir()):
            if path != self.root:
                info = path.lstat()
                found.append((str(path), info.st_mode, info.st_nlink, info.st_mtime))
        return found

    def extract(self, archive: bytes, options: ExtractOptions = LAYER) -> None:
        fd = os.open(self.root, os.O_RDONLY | os.O_DIRECTORY)
        try:
            extract(io.BytesIO(archive), fd, options)
        finally:
            os.close(fd)


@pytest.fixture
def place(tmp_path: Path) -> Iterator[Place]:
    place = Place(tmp_path)
    yield place
    assert place.seen_outside() == place.before
    remove_tree(place.root)  # some are too deep for pytest's own removal


def absolute(place: Place) -> str:
    return str(place.outside)


HOSTILE = {
    "dotdot": lambda place: tar(member("../secret", b"x")),
    "dotdot inside": lambda place: tar(member("a/../../secret", b"x")),
    "hard link up": lambda place: tar(member("l", type=LINK, linkname="../secret"), member("l", b"x")),
    "hard link through a link": lambda place: tar(
        member("d", type=SYMLINK, linkname=".."), member("l", type=LINK, linkname="d/secret")
    ),
    "hard link to an absolute path": lambda place: tar(
        member("l", type=LINK, linkname=absolute(place) + "/secret"), member("l", b"x")
    ),
    "through a relative link": lambda place: tar(
        member("d", type=SYMLINK, linkname="../"), member("d/secret", b"x")
    ),
    "through an absolute link": lambda place: tar(
        member("d", type=SYMLINK, linkname=absolute(place)), member("d/secret", b"x")
    ),
    "through a chain of links": lambda place: tar(
        member("a", type=DIRECTORY),
        member("a/b", type=SYMLINK, linkname=".."),
        member("c", type=SYMLINK, linkname="a/b/.."),
        member("c/secret", b"x"),
    ),
    "over a link to a file": lambda place: tar(
        member("f", type=SYMLINK, linkname="../secret"), member("f", b"x")
    ),
    "directory over a link": lambda place: tar(
        member("d", type=SYMLINK, linkname=absolute(place)), member("d", type=DIRECTORY, mode=0o777),
        member("d/new", b"x"),
    ),
    "attributes through a link": lambda place: tar(
        member("f", type=SYMLINK, linkname="../secret", mode=0o777, uid=1000)
    ),
    "magic link": lambda place: tar(
        member("p", type=SYMLINK, linkname="/proc/self/cwd"), member("p/secret-two", b"x")
    ),
    "whiteout up": lambda place: tar(member("../.wh.secret")),
    "whiteout through a link": lambda place: tar(
        member("d", type=SYMLINK, linkname=".."), member("d/.wh.secret")
    ),
    "whiteout of dotdot": lambda place: tar(member(".wh..."), member("x/.wh...")),
    "whiteout of dot": lambda place: tar(member(".wh..")),
    "opaque through a link": lambda place: tar(
        member("d", type=SYMLINK, linkname=".."), member("d/.wh..wh..opq")
    ),
    "NUL in a PAX path": lambda place: tar(member("x", pax_headers={"path": "a\0/../../secret"})),
    "deep": lambda place: tar(member("/".join("d" * 1 for _ in range(400)) + "/../" * 3 + "f", b"x")),
    "root as a link": lambda place: tar(member("./", type=SYMLINK, linkname=".."), member("secret2", b"x")),
    "device for the disk over a link": lambda place: tar(
        member("d", type=SYMLINK, linkname=".."), member("d/disk", type=CHARACTER, devmajor=1, devminor=3)
    ),
}  # fmt: skip
