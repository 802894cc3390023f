"""Files and directories of a project as data for the nodes."""

import gzip
import os
from pathlib import Path

from api.rules.stacks.directories import describe_archive
from api.types.swarm import DIRECTORY_BYTES_MAX
from cli.swarm.deploy.translate.copies import SECRET_BYTES, copy_of


def test_the_version_of_a_directory_follows_everything_but_times(tmp_path: Path) -> None:
    def version() -> bytes:
        copy = copy_of(str(tmp_path))
        assert copy is not None
        return copy.version

    (file := tmp_path / "a").write_text("1")
    seen = [version()]
    os.utime(file, (5, 5))
    assert version() == seen[0]
    for change in (lambda: file.write_text("2"), lambda: file.chmod(0o700), (tmp_path / "sub").mkdir):
        change()
        seen.append(version())
    assert len(set(seen)) == 4


def test_paths_that_cannot_be_sent_to_nodes_are_not_copied(tmp_path: Path) -> None:
    for name in ("empty", "pipe", "random", "zeros"):
        (tmp_path / name).mkdir()
    os.mkfifo(tmp_path / "pipe/a")
    (tmp_path / "random/a").write_bytes(os.urandom(SECRET_BYTES))
    (tmp_path / "zeros/a").write_bytes(bytes(DIRECTORY_BYTES_MAX))
    names = ("missing", "empty", "pipe", "pipe/a", "random", "random/a", "zeros")
    assert [name for name in names if copy_of(str(tmp_path / name))] == []


def test_only_what_everyone_may_read_is_the_same_with_another_mode(tmp_path: Path) -> None:
    (file := tmp_path / "a").write_text("1")
    versions = {}
    for mode in (0o644, 0o664, 0o755, 0o4755, 0o640, 0o600):
        file.chmod(mode)
        versions[mode] = describe_archive(copy_of(str(tmp_path)).data).portable_version
    assert (
        versions[0o644]
        == versions[0o664]
        == describe_archive(copy_of(str(tmp_path), {"a": b"1"}).data).portable_version
    )
    assert len(set(versions.values())) == 5


def test_a_stored_file_gets_its_directories_and_lies_below_no_link(tmp_path: Path) -> None:
    assert copy_of(str(tmp_path / "missing"), {"sub/key": b"1"}).files == ("sub/key",)
    (tmp_path / "sub").symlink_to("..")
    assert copy_of(str(tmp_path), {"sub/key": b"1"}) is None


def test_an_archive_is_described_by_all_of_its_content(tmp_path: Path) -> None:
    (tmp_path / "link").symlink_to("t" * 120)
    first, second = (copy_of(str(tmp_path), {f"sub/{'n' * 120}": data, "z": b""}) for data in (b"1", b"2"))
    assert describe_archive(first.data).files == list(first.files)
    assert describe_archive(first.data).portable_version != describe_archive(second.data).portable_version
    longer, too_large = gzip.decompress(first.data) + b"more", bytes(DIRECTORY_BYTES_MAX + 512)
    for data in (b"text", first.data[:-9], first.data + second.data, gzip.compress(longer), gzip.compress(too_large)):
        assert describe_archive(data) is None
