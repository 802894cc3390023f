"""A path is looked up in the kernel's table of mounts without parsing all of it."""

from pathlib import Path

import pytest

from worker.engine.syscalls import mounts

TABLE = rb"""20 1 8:1 / / rw - ext4 /dev/sda1 rw
21 20 8:1 /source /a\040b\134c/data rw - ext4 /dev/sda1 rw
"""


@pytest.mark.parametrize(
    ("path", "expected"), [("/", True), ("/a b\\c/data", True), ("/a b\\c", False), ("/source", False)]
)
def test_only_the_whole_mount_point_counts(monkeypatch, path, expected):
    monkeypatch.setattr(Path, "read_bytes", lambda path: TABLE)
    assert mounts.is_mount_point(Path(path)) is expected
    assert (Path(path) in mounts.mount_points()) is expected
