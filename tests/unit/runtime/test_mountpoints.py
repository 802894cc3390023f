"""The resolution of a mount's destination, on plain directories."""

import errno
import os
from pathlib import Path

import pytest

from worker.engine.files.descriptors import closing_fd, directory_fd
from worker.engine.idmap import SAME
from worker.engine.syscalls.mountpoints import MountPoints


@pytest.fixture
def root(tmp_path):
    for name in ("dev", "a/b"):
        (tmp_path / "root" / name).mkdir(parents=True)
    return tmp_path / "root"


def resolve(root, destination, *, is_directory=True):
    """Also checks that no descriptor stays open."""
    before = len(os.listdir("/proc/self/fd"))
    try:
        with directory_fd(root) as top:
            points = MountPoints(top, SAME, 7)
            with closing_fd(points.open(destination, is_directory=is_directory)) as point:
                return Path(os.readlink(f"/proc/self/fd/{point}"))
    finally:
        assert len(os.listdir("/proc/self/fd")) == before


@pytest.mark.parametrize(
    ("text", "place"),
    [("../../../../harmless", "harmless"), ("/../harmless", "harmless"), ("/a/./b/../c/", "a/c"), ("c/d", "a/b/c/d")],
)
@pytest.mark.parametrize("is_directory", [True, False])
def test_a_link_leads_to_a_new_entry_inside_the_root(root, text, place, is_directory):
    (root / "a/b/link").symlink_to(text)
    assert resolve(root, "/a/b/link", is_directory=is_directory) == root / place
    assert (root / place).is_dir() == is_directory
    assert list(root.parent.iterdir()) == [root]


def test_two_dots_after_a_link_start_at_its_target(root):
    (root / "link").symlink_to("a/b")
    assert resolve(root, "/link/../c") == root / "a/c"


def test_only_links_of_the_runtimes_dev_are_replaced(root):
    (root / "a/dev").mkdir()
    for link in ("dev/stdout", "dev/stderr", "a/dev/stdout"):
        (root / link).symlink_to("/a/b")
    assert resolve(root, "/dev/stdout") == root / "dev/stdout"
    assert resolve(root, "/a/dev/stdout") == root / "a/b"
    assert (root / "dev/stderr").is_symlink()


@pytest.mark.parametrize(
    ("destination", "code"),
    [("/a/loop", errno.ELOOP), ("/file/a", errno.ENOTDIR), (f"/{'n' * 200}" * 21, errno.ENAMETOOLONG)],
    ids=["loop", "file", "long"],
)
def test_an_impossible_destination_is_refused(root, destination, code):
    (root / "a/loop").symlink_to("/a/loop")
    (root / "file").touch()
    with pytest.raises(OSError, match=os.strerror(code)):
        resolve(root, destination)


def test_a_link_of_proc_to_an_open_file_is_not_followed():
    with pytest.raises(OSError, match=os.strerror(errno.ELOOP)), directory_fd(Path("/")) as top:
        MountPoints(top, SAME, os.getpid()).open("/proc/self/root", is_directory=True)
