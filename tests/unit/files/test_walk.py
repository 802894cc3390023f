"""The rules of the walker, and that the functions that read untrusted trees follow them."""

import errno
import io
import os
import resource
import tarfile
from pathlib import Path

import pytest

from api.errors import InvalidArgument
from daemon.site.host import check_blob
from lab.lab import _remove_tree as remove_lab_directory
from worker.engine.buildkit.filesync.send import Sender
from worker.engine.buildkit.remote import leave_out
from worker.engine.containers.inspect.changes import compare
from worker.engine.files import tarwriter
from worker.engine.files.descriptors import directory_fd
from worker.engine.files.difftar import write_layer
from worker.engine.files.root import Root
from worker.engine.files.sizes import tree_bytes
from worker.engine.files.tarwriter import Tree
from worker.engine.files.tree import remove_tree
from worker.engine.files.walk import Directory

CONTENT = b"at the bottom"


@pytest.fixture
def top(tmp_path):
    path = tmp_path / "top"
    path.mkdir()
    yield path
    remove_tree(path)  # pytest cannot remove a deep tree


def nest(top: Path, depth: int, name: str = "d") -> None:
    """Make nested directories, with a file in the last one."""
    directory = os.open(top, os.O_RDONLY)
    for _ in range(depth):
        os.mkdir(name, dir_fd=directory)
        child = os.open(name, os.O_RDONLY, dir_fd=directory)
        os.close(directory)
        directory = child
    with open(os.open("file", os.O_WRONLY | os.O_CREAT, dir_fd=directory), "wb") as file:
        file.write(CONTENT)
    os.close(directory)


def archived_names(top: Path) -> list[str]:
    with directory_fd(top) as root, tarfile.open(fileobj=io.BytesIO(b"".join(Tree(root).pieces()))) as archive:
        return archive.getnames()


def sent_names(top: Path) -> list[str]:
    with directory_fd(top) as root:
        sender = Sender({"": root})
        return [entry.path for batch in iter(sender.entries, []) for entry in batch]


def changed_names(top: Path) -> list[str]:
    return [change.path.removeprefix("/") for change in compare(Root(top), [])]


def layer_names(top: Path) -> list[str]:
    output = io.BytesIO()
    write_layer(top, output)
    output.seek(0)
    with tarfile.open(fileobj=output) as archive:
        return archive.getnames()


READERS = [archived_names, sent_names, changed_names, layer_names]


@pytest.mark.parametrize("read_names", READERS)
def test_a_tree_deeper_than_the_recursion_limit_is_read_whole(top, read_names):
    nest(top, 1100)
    assert read_names(top)[-1] == "d/" * 1100 + "file"


@pytest.mark.parametrize("read_names", READERS)
def test_a_path_that_is_too_long_fails_the_operation(top, read_names):
    nest(top, 25, "d" * 200)
    with pytest.raises(InvalidArgument, match="is longer than 4096 bytes"):
        read_names(top)


@pytest.mark.parametrize(("depth", "name"), [(25, "d" * 200), (3000, "d")])
def test_a_size_includes_every_depth_and_needs_few_descriptors(top, depth, name):
    nest(top, depth, name)
    limits = resource.getrlimit(resource.RLIMIT_NOFILE)
    highest = max(map(int, os.listdir("/proc/self/fd")))
    resource.setrlimit(resource.RLIMIT_NOFILE, (highest + 64, limits[1]))
    try:
        size = tree_bytes([top])
    finally:
        resource.setrlimit(resource.RLIMIT_NOFILE, limits)
    assert size == len(CONTENT)


def test_a_lab_removes_a_deep_tree(top):
    nest(top, 1100)
    remove_lab_directory(top)
    assert not top.exists()


@pytest.mark.parametrize("read_names", READERS)
@pytest.mark.parametrize("replacement", ["link", "nothing"])
def test_a_directory_that_is_replaced_after_its_listing_is_not_entered(top, monkeypatch, read_names, replacement):
    outside = top.parent / "outside"
    outside.mkdir()
    (outside / "marker").touch()
    (top / "swapped").mkdir()
    (top / "kept").touch()
    real_path_of = Directory.path_of

    def path_of(directory, name):
        if name == "swapped" and not (top / name).is_symlink() and (top / name).exists():
            (top / name).rmdir()
            if replacement == "link":
                (top / name).symlink_to(outside)
        return real_path_of(directory, name)

    monkeypatch.setattr(Directory, "path_of", path_of)
    assert set(read_names(top)) - {"swapped"} == {"kept"}


@pytest.mark.parametrize("code", [errno.EIO, errno.EMFILE, errno.EACCES])
def test_a_file_that_cannot_be_read_fails_an_archive(top, monkeypatch, code):
    (top / "file").touch()

    def fail(handle, path, _flags):
        os.close(handle)
        raise OSError(code, os.strerror(code), path)

    monkeypatch.setattr(tarwriter, "reopen", fail)
    with pytest.raises(OSError, match=os.strerror(code)):
        archived_names(top)


def test_a_walk_returns_to_the_right_directory_after_a_deep_one_was_moved(top):
    """So deep, the walk has closed the parent. The moved directory's `..` is another one now."""
    nest(top, 60)
    (top / ("d/" * 50) / "later").touch()
    paths = []
    for directory, entry in Root(top).walk_entries():
        if entry.name == "file":
            (top / ("d/" * 51)).rename(top.parent / "moved")
        if entry.name == "later":
            assert directory.stat("later") is not None
        paths.append(directory.path_of(entry.name))
    assert paths[-2:] == ["d/" * 60 + "file", "d/" * 50 + "later"]


def test_a_walk_that_ends_early_closes_its_descriptors(top):
    nest(top, 40)
    before = os.listdir("/proc/self/fd")
    for _, entry in Root(top).walk_entries():
        if entry.name == "file":
            break
    assert os.listdir("/proc/self/fd") == before


def test_a_root_object_cannot_be_used_as_a_path(top):
    with pytest.raises(TypeError):
        os.scandir(Root(top))
    with pytest.raises(TypeError):
        Root(top) / "name"


@pytest.mark.parametrize("kind", ["pipe", "link to a file", "link to a directory"])
def test_a_restored_layer_is_a_regular_file_of_the_restored_tree(top, kind):
    empty_digest = "e3b0c44298fc1c149afbf4c8996fb92427ae41e4649b934ca495991b7852b855"
    outside = top.parent / "outside"
    outside.mkdir()
    (outside / empty_digest).touch()
    check_blob(outside, f"sha256:{empty_digest}")
    blobs = top / "blobs"
    if kind == "link to a directory":
        blobs.symlink_to(outside)
    else:
        blobs.mkdir()
        if kind == "pipe":
            os.mkfifo(blobs / empty_digest)
        else:
            (blobs / empty_digest).symlink_to(outside / empty_digest)
    with pytest.raises(OSError, match=r"Not a regular file|No such file"):
        check_blob(blobs, f"sha256:{empty_digest}")


def test_only_ignored_paths_are_removed_from_a_deep_context(top):
    nest(top, 1100)
    (top / "ignored/empty").mkdir(parents=True)
    (top / "ignored/kept").touch()
    leave_out(top, ["ignored", "!ignored/kept"])
    names = sent_names(top)
    assert names[-3:] == ["d/" * 1100 + "file", "ignored", "ignored/kept"]
