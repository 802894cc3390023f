"""Sparse files in PAX archives."""

import gzip
import io
import subprocess

import pytest

from api.errors import InvalidArgument
from api.types.swarm import DIRECTORY_BYTES_MAX
from tests.unit.images.archives import member, tar
from worker.engine.containers.rootfs.archives import unpack
from worker.engine.files import limits
from worker.engine.files.tarstream import TarReader
from worker.engine.idmap import SAME


def read_files(archive):
    reader = TarReader(io.BytesIO(archive))
    return {entry.name: (entry.size, b"".join(iter(lambda: reader.read(5000), b""))) for entry in reader}


def sparse_member(size, text, data=b"", name="file"):
    """A member of format 1.0, whose map has this text."""
    records = {"major": "1", "minor": "0", "name": name, "realsize": str(size)}
    headers = {f"GNU.sparse.{key}": value for key, value in records.items()}
    return member("placeholder", text + bytes(-len(text) % 512) + data, pax_headers=headers)


@pytest.mark.parametrize("version", ["0.1", "1.0"])
def test_the_reader_reads_sparse_archives_of_gnu_tar(tmp_path, version):
    offsets_by_name = {"empty": [], "many" * 30: range(0, 1 << 20, 16384), "last": [(1 << 20) - 4]}
    for name, offsets in offsets_by_name.items():
        with open(tmp_path / name, "wb") as file:
            file.truncate(1 << 20)
            for offset in offsets:
                file.seek(offset)
                file.write(b"data")
    (tmp_path / "plain").write_text("plain")
    names = [*offsets_by_name, "plain"]
    command = ["tar", "-c", "--format=posix", f"--sparse-version={version}", *names]
    archive = subprocess.run(command, cwd=tmp_path, capture_output=True, check=True).stdout
    assert b"GNU.sparse." in archive
    contents = {name: (tmp_path / name).read_bytes() for name in names}
    assert read_files(archive) == {name: (len(content), content) for name, content in contents.items()}
    assert [entry.name for entry in TarReader(io.BytesIO(archive))] == names, "unread data is skipped"


@pytest.mark.parametrize(
    ("text", "data", "reason"),
    [
        (b"2\n0\n2\n1\n2\n", b"abcd", "overlap"),
        (b"1\n9\n2\n", b"ab", "beyond its end"),
        (b"1\n0\n2\n", b"abc", "does not match its data"),
        (b"1\n-1\n2\n", b"ab", "not a number"),
        (b"5\n0\n2\n", b"ab", "ends within its map"),
        (b"9999999\n" + b"0\n" * limits.PAX_MAX, b"", "a map of more than"),
    ],
    ids=lambda value: value if isinstance(value, str) else "",
)
def test_a_wrong_map_is_refused(text, data, reason):
    with pytest.raises(InvalidArgument, match=f"sparse file 'file' .*{reason}"):
        read_files(tar(sparse_member(10, text, data)))


def test_the_holes_of_all_files_share_one_limit():
    half = sparse_member(limits.HOLES_MAX // 2, b"0\n")
    assert len(list(TarReader(io.BytesIO(tar(half, half))))) == 2
    with pytest.raises(InvalidArgument, match="bytes in the holes"):
        list(TarReader(io.BytesIO(tar(half, half, sparse_member(1, b"0\n")))))


def test_the_directory_of_a_config_is_refused_before_its_holes_fill_memory(tmp_path):
    archive = gzip.compress(tar(sparse_member(DIRECTORY_BYTES_MAX + 1, b"0\n")))
    with pytest.raises(InvalidArgument, match="bytes in the holes"):
        unpack(archive, tmp_path / "unpacked", SAME)
    assert list((tmp_path / "unpacked").iterdir()) == []
