"""Secrets and configs that are mounted as directories."""

import io
import tarfile
from pathlib import Path

import pytest

from api.errors import InvalidArgument
from api.types.swarm import DIRECTORY_BYTES_MAX
from worker.engine.containers.rootfs.archives import unpack
from worker.engine.idmap import SAME


def archive(name: str, data: bytes = b"", link: str = "") -> bytes:
    packed, member = io.BytesIO(), tarfile.TarInfo(name)
    member.size, member.linkname, member.type = len(data), link, tarfile.SYMTYPE if link else tarfile.REGTYPE
    with tarfile.open(fileobj=packed, mode="w:gz") as tar:
        tar.addfile(member, io.BytesIO(data))
    return packed.getvalue()


@pytest.mark.root
@pytest.mark.parametrize(
    ("data", "reason"),
    [
        (b"text", "not a tar archive"),
        (archive("content/a")[:-20], "truncated"),
        (archive("content/a", bytes(DIRECTORY_BYTES_MAX)), "unpacks to more than"),
        (archive("content", link="."), "no directory content"),
        (archive("../a"), r"\.\./a"),
    ],
    ids=["text", "truncated", "large", "link", "outside"],
)
def test_bad_archives_are_refused(tmp_path: Path, data: bytes, reason: str) -> None:
    with pytest.raises(InvalidArgument, match=reason):
        unpack(data, tmp_path / "0", SAME)
    assert {path.name for path in tmp_path.iterdir()} <= {"0"}
