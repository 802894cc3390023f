"""Which paths a node takes into a backup, and that a faulty one does not cost the other data its backup."""

import errno
import pwd
from pathlib import Path
from types import SimpleNamespace

import pytest

from api.errors import Conflict, Internal, InvalidArgument, Unavailable, Upstream
from api.types.volumeorders import BackupOrder, Repository, VolumeReport
from worker.engine.syscalls import mounts
from worker.volumes import filesystems, selection
from worker.volumes.backups import Backups, FreezeTimedOut


def order_with(**paths):
    named = {name: str(path) for name, path in paths.items()}
    return BackupOrder(
        id="run",
        name="db.1",
        volumes=["db"],
        repository=Repository(location="/no/such/repository", credentials=b"RESTIC_PASSWORD=x"),
        paths=named,
    )


def make(path):
    path.mkdir(parents=True)
    return path


@pytest.fixture
def local(tmp_path):
    """A node without containers."""

    async def list_mounts_of(_):
        return []

    store = SimpleNamespace(root=make(tmp_path / "root") / "volumes")
    return SimpleNamespace(store=store, list_mounts_of=list_mounts_of)


@pytest.mark.parametrize("code", [errno.EHOSTDOWN, errno.EIO])
async def test_a_file_server_that_is_down_leaves_out_only_its_path(local, tmp_path, monkeypatch, code):
    nas, uploads = make(tmp_path / "nas"), make(tmp_path / "uploads")

    def kind_of(path):
        if path == nas:
            raise OSError(code, "no answer")
        return 0

    monkeypatch.setattr(filesystems, "kind_of", kind_of)
    order, left_out = await selection.select(order_with(nas=nas, uploads=uploads), local)
    assert (order.volumes, list(order.paths), list(left_out)) == (["db"], ["uploads"], ["nas"])
    assert str(nas) in left_out["nas"]


async def test_a_path_beside_the_volumes_on_another_disk_is_data(local, tmp_path):
    disk = tmp_path / "disk"
    local.store.root.symlink_to(make(disk / "volumes"))
    paths = {"beside": make(disk / "uploads"), "volume": make(disk / "volumes/db"), "own": make(tmp_path / "root/logs")}
    order, left_out = await selection.select(order_with(disk=disk, **paths), local)
    assert list(order.paths) == ["beside"]
    assert left_out == {"volume": "", "own": "", "disk": f"{disk} contains Shoal's volumes"}


async def test_a_path_that_contains_shared_storage_is_lacking(local, tmp_path, monkeypatch):
    table = [
        mounts.MountEntry(("0:1", "/"), str(make(tmp_path / point)), is_read_only=False, kind=kind)
        for point, kind in (("mnt/nas", "nfs4"), ("srv/disk", "ext4"))
    ]
    monkeypatch.setattr(mounts, "read_mount_table", lambda _: table)
    order, left_out = await selection.select(order_with(mnt=tmp_path / "mnt", srv=tmp_path / "srv"), local)
    assert list(order.paths) == ["srv"]
    assert left_out == {"mnt": f"{tmp_path}/mnt contains the shared storage at {tmp_path}/mnt/nas"}


async def test_a_path_that_contains_a_home_directory_is_lacking(local, tmp_path, monkeypatch):
    home, project = tmp_path / "srv/deploy", make(tmp_path / "srv/deploy/shop")
    users = [
        SimpleNamespace(pw_name="deploy", pw_uid=1000, pw_dir=str(home)),
        SimpleNamespace(pw_name="postgres", pw_uid=70, pw_dir=str(make(project / "postgres"))),
        SimpleNamespace(pw_name="nobody", pw_uid=65534, pw_dir=str(project / "nonexistent")),
    ]
    monkeypatch.setattr(pwd, "getpwall", lambda: users)
    order, left_out = await selection.select(order_with(srv=home.parent, home=home, project=project), local)
    assert list(order.paths) == ["project"]
    assert left_out == {"srv": f"{home.parent} contains the home directory of deploy", "home": ""}


class FailingWithPaths(Backups):
    def __init__(self, local, cache: Path, error: Exception) -> None:
        super().__init__(local, None, cache)
        self._error = error

    async def _back_up(self, order, restic, observer):
        if order.paths:
            raise self._error
        return VolumeReport(id=order.id, done=True, snapshot="volumes")


@pytest.mark.parametrize("kind", [Unavailable, Internal, InvalidArgument])
async def test_a_path_that_fails_does_not_cost_a_volume_its_backup(local, tmp_path, kind):
    media = make(tmp_path / "media")
    made = await FailingWithPaths(local, tmp_path / "cache", kind("it broke")).run(order_with(media=media))
    assert (made.snapshot, made.lacking) == ("volumes", {"media": f"with {media}, the backup failed: it broke"})


@pytest.mark.parametrize("kind", [FreezeTimedOut, Conflict, Upstream])
async def test_a_failed_freeze_command_or_repository_is_not_blamed_on_a_path(local, tmp_path, kind):
    with pytest.raises(kind):
        await FailingWithPaths(local, tmp_path / "cache", kind("it broke")).run(order_with(a=make(tmp_path / "a")))
