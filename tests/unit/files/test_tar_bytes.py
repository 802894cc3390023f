"""The bytes of layers and archives. Caches and pushed images hang on the digests of layers: another digest for the same
content is another image to all who have it."""

import hashlib
import io
import os
import stat
import struct
from collections.abc import Iterator
from pathlib import Path

import pytest

from worker.engine.files.difftar import write_layer
from worker.engine.files.tarwriter import Tree
from worker.engine.idmap import CAPABILITY, IdMap, Range

pytestmark = [pytest.mark.root, pytest.mark.skipif(os.geteuid() != 0, reason="owners and devices need root")]

LAYER = "573f729f8d57525b221d4bba6af75e8be1d3c73a73cffcb8639d2e8987c1db9a"
ARCHIVE = "a38852097d441c46cd8b3dc9129abf75212f4a91965b3462e8d0387a7562f5b2"
ARCHIVE_OF_A_DIRECTORY = "09c1ade6479c2f2adf865de7d90df7d341ba503a2c766462072b9d6d4676f40e"
ARCHIVE_OF_A_FILE = "94561bb2898a6645e13e13857baad19f611d7e3bdc47dfd1c29587a8af4d2a75"
_TIME_NS = 1_600_000_000_700_000_000
_NET_BIND = struct.pack("<IIIII", 0x02000001, 1 << 10, 0, 0, 0)


@pytest.fixture
def upper(tmp_path: Path) -> Iterator[Path]:
    """One of each thing that a container can leave in the upper directory of its overlay."""
    umask = os.umask(0o022)
    top = tmp_path / "upper"
    for directory in ("a/deep/er", "a/replaced/new", "b", "d" * 120 + "/" + "e" * 120, "ünï"):
        (top / directory).mkdir(parents=True)
    (top / "a/file").write_bytes(b"content")
    (top / "a/file").chmod(0o4751)
    os.chown(top / "a/file", 12, 34)
    os.link(top / "a/file", top / "a/deep/hard")
    os.link(top / "a/file", top / "b/hard too")
    (top / "a/deep/er/chunks").write_bytes(bytes(range(256)) * 5000)
    (top / "a/deep/er/block").write_bytes(b"b" * 512)
    (top / "a/deep/er/empty").touch()
    with open(top / "b/sparse", "wb") as file:
        file.seek(3_000_000)
        file.write(b"end")
    (top / "b/owner").write_text("large numbers")
    os.chown(top / "b/owner", 3_000_000, 4_000_000)
    (top / "b" / ("n" * 101)).write_text("long")
    (top / "ünï" / os.fsdecode(b"odd\xff")).write_text("no UTF-8")
    (top / "d-link").symlink_to("/etc/passwd")
    (top / "long link").symlink_to("../" * 50)
    os.mkfifo(top / "pipe")
    os.mknod(top / "socket", stat.S_IFSOCK)
    os.mknod(top / "b/tty", stat.S_IFCHR | 0o620, os.makedev(5, 1))
    os.mknod(top / "b/disk", stat.S_IFBLK | 0o660, os.makedev(8, 0))
    os.mknod(top / "a/gone", stat.S_IFCHR, os.makedev(0, 0))
    os.mknod(top / "removed", stat.S_IFCHR, os.makedev(0, 0))
    os.setxattr(top / "a/replaced", "trusted.overlay.opaque", b"y")
    os.setxattr(top / "a", "trusted.overlay.origin", b"of overlayfs alone")
    os.setxattr(top / "b", "user.of a directory", b"kept")
    os.setxattr(top / "a/file", "user.note", b"kept, \xff")
    os.setxattr(top / "b/sparse", CAPABILITY, _NET_BIND)
    for path in [top, *top.rglob("*")]:
        os.utime(path, ns=(0, _TIME_NS), follow_symlinks=False)
    os.utime(top / "b/owner", ns=(0, -5_000_000_000))
    yield top
    os.umask(umask)


def digest(data: bytes) -> str:
    return hashlib.sha256(data).hexdigest()


def archive(tree: Tree) -> str:
    try:
        return digest(b"".join(tree.pieces()))
    finally:
        os.close(tree.root)


def test_exact_tar_bytes_of_a_layer(upper: Path) -> None:
    sink = io.BytesIO()
    layer = write_layer(upper, sink)
    assert digest(sink.getvalue()) == LAYER
    assert (layer.entries, layer.size, layer.whole) == (27, 4_280_708, False)


def test_exact_tar_bytes_of_an_archive(upper: Path) -> None:
    ids = IdMap((Range(0, 10, 1000),), (Range(0, 10, 1000),))
    assert archive(Tree(os.open(upper, os.O_PATH), one_device=True, ids=ids)) == ARCHIVE


def test_exact_tar_bytes_of_an_archive_of_a_directory(upper: Path) -> None:
    assert archive(Tree(os.open(upper, os.O_PATH), "a", "other/name/")) == ARCHIVE_OF_A_DIRECTORY


def test_exact_tar_bytes_of_an_archive_of_a_file(upper: Path) -> None:
    assert archive(Tree(os.open(upper, os.O_PATH), "b/sparse", "name")) == ARCHIVE_OF_A_FILE
