"""The rest of a volume's removal, after a restart."""

import errno

import pytest

from tests.integration.volumes.copies import mounted
from worker.engine.syscalls import mounts
from worker.engine.volumes.local import LocalDirectories

pytestmark = pytest.mark.root


def test_the_files_of_a_mount_that_cannot_be_unmounted_are_kept(tmp_path, monkeypatch):
    def refuse(target):
        raise OSError(errno.EPERM, "not permitted")

    with mounted(tmp_path / ".removing-1/_data", "-t", "tmpfs", "share") as share:
        (share / "file").touch()
        with monkeypatch.context() as patch:
            patch.setattr(mounts, "umount", refuse)
            LocalDirectories(tmp_path).sweep([], whole=True)
        assert (share / "file").exists()
