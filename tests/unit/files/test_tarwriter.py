"""Directory trees as tar streams, read back by Python's own tarfile."""

import io
import os
import tarfile
from pathlib import Path

from worker.engine.files.tarwriter import CHUNK_BYTES, TarWriter, Tree


def test_a_tree_is_written_as_it_lies_there(tmp_path: Path) -> None:
    top = tmp_path / "top"
    (top / "sub" / ("long" * 40)).mkdir(parents=True)
    (top / "file").write_text("words")
    (top / "sub" / "twin").hardlink_to(top / "file")
    (top / "sub" / "big").write_bytes(b"7" * (CHUNK_BYTES + 3))
    (top / "sub" / "link").symlink_to("../file")
    (top / "é").touch(0o600)
    os.mkfifo(top / "pipe")
    root = os.open(tmp_path, os.O_PATH)
    try:
        data = b"".join(Tree(root, "top", "shown").pieces())
    finally:
        os.close(root)
    with tarfile.open(fileobj=io.BytesIO(data)) as tar:
        found = {item.name: (item.type, item.size, item.linkname) for item in tar}
        assert tar.extractfile("shown/sub/twin").read() == b"words"  # type: ignore[union-attr]
    assert found == {
        "shown": (tarfile.DIRTYPE, 0, ""),
        "shown/file": (tarfile.REGTYPE, 5, ""),
        "shown/pipe": (tarfile.FIFOTYPE, 0, ""),
        "shown/sub": (tarfile.DIRTYPE, 0, ""),
        "shown/é": (tarfile.REGTYPE, 0, ""),
        "shown/sub/big": (tarfile.REGTYPE, CHUNK_BYTES + 3, ""),
        "shown/sub/link": (tarfile.SYMTYPE, 0, "../file"),
        f"shown/sub/{'long' * 40}": (tarfile.DIRTYPE, 0, ""),
        "shown/sub/twin": (tarfile.LNKTYPE, 0, "shown/file"),
    }


def test_headers_without_content_also_fill_chunks(tmp_path: Path) -> None:
    """Memory holds one piece, however many empty files a directory has."""
    for number in range(5000):
        (tmp_path / str(number)).touch()
    root = os.open(tmp_path, os.O_PATH)
    try:
        sizes = [len(piece) for piece in Tree(root).pieces()]
    finally:
        os.close(root)
    assert sum(sizes) == 5002 * tarfile.BLOCKSIZE
    assert max(sizes) == CHUNK_BYTES


class Replacing:
    """Says nothing of its own; files and links change places once the writer has listed them."""

    def __init__(self, top: Path) -> None:
        self._top = top

    def mark(self, _directory: int, _name: str) -> None:
        return None

    def describe(self, item: tarfile.TarInfo, _info: os.stat_result, _at: int | str) -> tarfile.TarInfo:
        if item.name == "a":
            for name in ("file", "link"):
                (self._top / name).unlink()
            (self._top / "file").symlink_to("elsewhere")
            (self._top / "link").write_text("words")
        return item


def test_a_member_that_is_replaced_is_written_as_it_is_now(tmp_path: Path) -> None:
    (tmp_path / "a").touch()
    (tmp_path / "file").touch()
    (tmp_path / "link").symlink_to("a")
    root = os.open(tmp_path, os.O_PATH)
    try:
        data = b"".join(TarWriter(root, Replacing(tmp_path)).pieces())
    finally:
        os.close(root)
    with tarfile.open(fileobj=io.BytesIO(data)) as tar:
        assert {item.name: (item.type, item.linkname) for item in tar} == {
            "a": (tarfile.REGTYPE, ""),
            "file": (tarfile.SYMTYPE, "elsewhere"),
            "link": (tarfile.REGTYPE, ""),
        }
