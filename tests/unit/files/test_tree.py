"""Removing and copying whole trees by descriptors."""

import os
import stat
from pathlib import Path

import pytest

from worker.engine.files.sizes import tree_bytes
from worker.engine.files.tree import Attributes, Copying, copy_entry, copy_tree, remove_at, remove_tree


def test_removal_follows_no_link(tmp_path: Path) -> None:
    (tmp_path / "kept").mkdir()
    (tmp_path / "kept/file").touch()
    doomed = tmp_path / "doomed"
    (doomed / "a/b").mkdir(parents=True)
    (doomed / "a/b/f").touch()
    (doomed / "link").symlink_to(tmp_path / "kept")
    remove_tree(doomed)
    assert not doomed.exists()
    assert (tmp_path / "kept/file").exists()
    remove_tree(doomed)  # nothing there: nothing happens


def make_deep_tree(top: Path, depth: int) -> None:
    """Each level has a link of one byte, which a walk reaches on its way back up."""
    fd = os.open(top, os.O_RDONLY | os.O_DIRECTORY)
    for _ in range(depth):
        os.mkdir("d", dir_fd=fd)
        os.symlink("d", "link", dir_fd=fd)
        below = os.open("d", os.O_RDONLY | os.O_DIRECTORY, dir_fd=fd)
        os.close(fd)
        fd = below
    os.close(fd)


def test_removal_of_a_tree_deeper_than_descriptors_reach(tmp_path: Path) -> None:
    doomed = tmp_path / "doomed"
    doomed.mkdir()
    make_deep_tree(doomed, 2100)
    assert tree_bytes([doomed]) == 2100
    remove_tree(doomed)
    assert not doomed.exists()


def copied(source: Path, target: Path, how: Copying | None = None) -> None:
    target.mkdir()
    fds = [os.open(path, os.O_RDONLY | os.O_DIRECTORY) for path in (source, target)]
    try:
        copy_tree(fds[0], fds[1], how)
    finally:
        for fd in fds:
            os.close(fd)


def test_a_copy_reaches_any_depth(tmp_path: Path) -> None:
    source, target = tmp_path / "source", tmp_path / "target"
    source.mkdir()
    make_deep_tree(source, 2100)
    try:
        copied(source, target)
        assert tree_bytes([target]) == 2100
    finally:  # pytest's own removal is recursive
        remove_tree(source)
        remove_tree(target)


def test_a_copy_fails_if_its_new_directory_is_removed(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    (tmp_path / "source/directory").mkdir(parents=True)
    (tmp_path / "source/directory/file").touch()
    mkdir = os.mkdir

    def make_and_remove(path, mode, *, dir_fd=None):
        mkdir(path, mode, dir_fd=dir_fd)
        if dir_fd is not None:
            os.rmdir(path, dir_fd=dir_fd)

    monkeypatch.setattr(os, "mkdir", make_and_remove)
    with pytest.raises(FileNotFoundError, match="directory of the copy was removed"):
        copied(tmp_path / "source", tmp_path / "target", Copying(live=True))
    assert os.listdir(tmp_path / "target") == []


@pytest.mark.root
@pytest.mark.skipif(os.geteuid() != 0, reason="owners and devices need root")
def test_a_copied_tree_equals_its_source(tmp_path: Path) -> None:
    source, target = tmp_path / "source", tmp_path / "target"
    (source / "d").mkdir(parents=True)
    (source / "d/f").write_bytes(b"x" * 100)
    os.chown(source / "d/f", 5, 6)
    os.chmod(source / "d/f", 0o4711)
    os.utime(source / "d/f", ns=(1, 2))
    os.link(source / "d/f", source / "hard")
    (source / "soft").symlink_to("/nowhere")
    os.mknod(source / "null", stat.S_IFCHR | 0o600, os.makedev(1, 3))
    os.chown(source, 9, 9)
    copied(source, target)
    info = (target / "d/f").stat()
    assert (stat.S_IMODE(info.st_mode), info.st_uid, info.st_gid, info.st_mtime_ns) == (0o4711, 5, 6, 2)
    assert info.st_ino == (target / "hard").stat().st_ino
    assert os.readlink(target / "soft") == "/nowhere"
    assert (target / "null").stat().st_rdev == os.makedev(1, 3)
    assert target.stat().st_uid == 9


def test_copied_sparse_files_stay_sparse(tmp_path: Path) -> None:
    source, target = tmp_path / "source", tmp_path / "target"
    source.mkdir()
    for name, data in {"begun": b"at the beginning", "empty": b""}.items():
        (source / name).write_bytes(data)
        os.truncate(source / name, 64 << 20)
    with open(source / "ended", "wb") as file:
        file.seek(32 << 20)
        file.write(b"at the end")
    copied(source, target)
    for name in ("begun", "empty", "ended"):
        assert (target / name).stat().st_blocks * 512 < 1 << 20
        assert (target / name).read_bytes() == (source / name).read_bytes()


def test_files_that_vanish_during_a_copy_are_skipped(tmp_path: Path) -> None:
    source = tmp_path / "source"
    (source / "b").mkdir(parents=True)
    for name in ("a", "b/x", "c", "d"):
        (source / name).write_bytes(b"12345")
    told: list[int] = []

    def change(size: int) -> None:
        told.append(size)
        (source / "c").unlink(missing_ok=True)

    with pytest.raises(FileNotFoundError):
        copied(source, tmp_path / "still", Copying(on_progress=change))
    (source / "c").touch()
    copied(source, tmp_path / "live", Copying(live=True, on_progress=change))
    assert sorted(os.listdir(tmp_path / "live")) == ["a", "b", "d"]
    assert told[-3:] == [5, 5, 5]


@pytest.mark.root
@pytest.mark.skipif(os.geteuid() != 0, reason="trusted attributes and devices need root")
def test_a_copy_keeps_overlay_whiteouts_and_opaque_directories(tmp_path: Path) -> None:
    """Overlayfs has a device 0:0 for a file, and an attribute for all that a directory hides."""
    source, target = tmp_path / "source", tmp_path / "target"
    (source / "anew").mkdir(parents=True)
    os.setxattr(source / "anew", "trusted.overlay.opaque", b"y")
    os.setxattr(source / "anew", "trusted.overlay.origin", b"a handle of this file system")
    os.mknod(source / "gone", stat.S_IFCHR, os.makedev(0, 0))
    copied(source, target, Copying(overlay=True))
    assert os.listxattr(target / "anew") == ["trusted.overlay.opaque"]
    info = (target / "gone").stat()
    assert (stat.S_ISCHR(info.st_mode), info.st_rdev) == (True, 0)
    os.setxattr(source / "anew", "trusted.overlay.redirect", b"/old")
    with pytest.raises(OSError, match="layer below"):
        copied(source, tmp_path / "moved", Copying(overlay=True))


def test_a_link_swapped_into_the_copy_gives_it_no_outside_file(tmp_path):
    image, volume, outside = (tmp_path / name for name in ("image", "volume", "outside"))
    for directory in (image / "a", volume, outside):
        directory.mkdir(parents=True)
    (image / "a/file").touch()
    (image / "z").hardlink_to(image / "a/file")
    (outside / "file").touch()

    def swap(size):
        (volume / "a").rename(volume / "moved")
        (volume / "a").symlink_to(outside)

    source, target = os.open(image, os.O_RDONLY), os.open(volume, os.O_RDONLY)
    try:
        with pytest.raises(FileNotFoundError):
            copy_tree(source, target, Copying(on_progress=swap))
    finally:
        os.close(source)
        os.close(target)
    assert (outside / "file").stat().st_nlink == 1


@pytest.mark.parametrize("name", ["{}/outside", "../outside", "..", ""])
def test_an_entry_name_cannot_be_a_path(tmp_path, name):
    (tmp_path / "inside").mkdir()
    (tmp_path / "inside/file").touch()
    info, directory = (tmp_path / "inside/file").stat(), os.open(tmp_path / "inside", os.O_RDONLY)
    attributes = Attributes((info.st_uid, info.st_gid), 0o644, (0, 0))
    try:
        with pytest.raises(OSError, match="Invalid file name"):
            copy_entry(directory, "file", directory, name.format(tmp_path), info, attributes)
        with pytest.raises(OSError, match="Invalid file name"):
            remove_at(directory, name.format(tmp_path))
    finally:
        os.close(directory)
