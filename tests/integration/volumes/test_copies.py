"""Copies by the real rsync and restic."""

import mmap
import os
import socket
import stat
import struct
import subprocess

import pytest

from api.errors import Conflict, Forbidden, InvalidArgument, Upstream
from api.types.volumeorders import BackupOrder, Repository, ServeOrder
from api.types.volumepeers import Mode, RestoreOrder
from base.clock import NS
from tests.support.volume_store import Heard
from worker.engine.database.records import Records
from worker.engine.volumes.store import VolumeStore
from worker.volumes.copies import Complete
from worker.volumes.local import LocalVolumes
from worker.volumes.node import NodeVolumes
from worker.volumes.replica import Replica

pytestmark = pytest.mark.root

# user::rw-, user:1234:r--, group::r--, mask::r--, other::---
ACL = struct.pack("<I", 2) + b"".join(
    struct.pack("<HHi", *entry) for entry in ((1, 6, -1), (2, 4, 1234), (4, 4, -1), (16, 4, -1), (32, 0, -1))
)
CAP_NET_BIND_SERVICE = struct.pack("<5I", 0x02000001, 1 << 10, 0, 0, 0)


class NoContainers:
    async def list(self, filters, all=False):
        return []


@pytest.fixture
async def node(tmp_path):
    """A node's real volume store, without containers."""
    records = Records(tmp_path / "engine.db")
    await records.open()
    store = VolumeStore(records, tmp_path, Heard())
    await store.start_up()
    yield NodeVolumes(LocalVolumes(store, NoContainers(), None, tmp_path / "frozen"), tmp_path / "cache")
    await store.close()
    await records.close()


async def volume(node, name="data"):
    return (await node.local.store.ensure(name, "", {}, {"team": "shop"})).mountpoint


def replica_of(node, **order):
    serve = ServeOrder(id="copy", peer="", volumes=["data"], **order)
    return Replica(node.copies.side("copy"), "copy", lambda: node.backups._loopback(serve), (0, 0))


def fill(root):
    (root / "dir").mkdir()
    (root / "dir/file").write_text("content")
    os.link(root / "dir/file", root / "link")
    (root / "acl").write_text("acl")
    os.setxattr(root / "acl", "system.posix_acl_access", ACL)
    (root / "program").write_text("program")
    os.chown(root / "program", 70000, 999)
    (root / "program").chmod(0o4750)
    os.setxattr(root / "program", "security.capability", CAP_NET_BIND_SERVICE)
    os.setxattr(root / "program", "user.note", b"\0\xff")
    (root / os.fsdecode(b"new\nline \xff --delete")).write_text("odd name")
    (root / "outside").symlink_to("/etc/passwd")
    os.mkfifo(root / "fifo")
    os.mknod(root / "null", stat.S_IFCHR | 0o600, os.makedev(1, 3))
    with open(root / "sparse", "wb") as file:
        file.seek(8 << 20)
        file.write(b"end")
    os.chown(root, 999, 999)
    root.chmod(0o700)


def described(root):
    found = {}
    for path in (root, *root.rglob("*")):
        info = path.lstat()
        content = path.read_bytes() if stat.S_ISREG(info.st_mode) else os.readlink(path) if path.is_symlink() else None
        names = os.listxattr(path, follow_symlinks=False)
        xattrs = {name: os.getxattr(path, name, follow_symlinks=False) for name in names}
        facts = (info.st_mode, info.st_uid, info.st_gid, info.st_nlink, info.st_rdev, info.st_mtime_ns)
        found[str(path.relative_to(root))] = (facts, xattrs, content)
    return found


async def test_owners_modes_xattrs_acls_links_holes_and_special_files_survive(node, monkeypatch):
    source, replica = await volume(node), replica_of(node, final=True)
    fill(source)
    monkeypatch.chdir(source)
    with socket.socket(socket.AF_UNIX) as server:
        server.bind("socket")
    await replica.run_pass(Mode.LIVE)
    assert described(replica.directory / "data") == described(source)
    with open(source / "new and sparse", "wb") as file:
        file.truncate(8 << 20)
    await replica.run_pass(Mode.FINAL)  # compares all of these recent files again, and writes in place
    assert described(replica.directory / "data") == described(source)
    assert all((replica.directory / "data" / name).stat().st_blocks < 100 for name in ("sparse", "new and sparse"))


async def test_changes_that_keep_size_and_time_are_copied(node, monkeypatch):
    source, replica = await volume(node), replica_of(node, final=True)
    for name in ("mapped", "restored-time", "linked", "removed"):
        (source / name).write_bytes(b"old")
    os.link(source / "linked", source / "replaced")
    with open(source / "mapped", "r+b") as file, mmap.mmap(file.fileno(), 3) as mapped:
        mapped[:] = b"one"
        await replica.run_pass(Mode.LIVE)
        mapped[:] = b"two"
    before = (source / "restored-time").stat()
    (source / "restored-time").write_bytes(b"new")
    os.utime(source / "restored-time", ns=(before.st_atime_ns, before.st_mtime_ns))
    (source / "replaced").unlink()
    (source / "replaced").write_bytes(b"new")
    (source / "removed").unlink()
    await replica.run_pass(Mode.FINAL)
    assert described(replica.directory / "data") == described(source)


async def test_a_copy_that_an_earlier_daemon_left_is_not_trusted(node):
    source = await volume(node)
    (source / "file").write_bytes(b"right")
    await replica_of(node).run_pass(Mode.LIVE)
    copy, times = node.copies.side("copy") / "data/file", (source / "file").stat()
    copy.write_bytes(b"wrong")  # as after a power loss: size and time were on disk, the data was not
    os.utime(copy, ns=(times.st_atime_ns, times.st_mtime_ns))
    await replica_of(node, final=True).run_pass(Mode.FINAL)
    assert copy.read_bytes() == b"right"


@pytest.mark.parametrize("mode", [Mode.FINAL, Mode.FROZEN])
async def test_a_peer_gets_only_the_kind_of_pass_that_the_leader_allowed(node, mode):
    await volume(node)
    with pytest.raises(Forbidden, match="has not allowed"):
        await replica_of(node).run_pass(mode)


async def test_another_volume_with_the_name_is_not_overwritten_and_an_unwanted_standby_is_kept(node):
    source, replica = await volume(node), replica_of(node, final=True)
    (source / "file").write_text("copied")
    replica.directory = node.copies.side("standby-x")
    await replica.run_pass(Mode.FINAL)
    (source / "file").write_text("current")
    complete = Complete(side="a", volumes=replica.volumes, taken_at=86400 * NS)
    await node.copies.mark_complete("standby-x", complete)
    with pytest.raises(Conflict, match="exists already"):
        await node.copies.install("standby-x", complete, 5)
    await node.clean_up(in_swarm=False)
    store = node.local.store
    assert {each.name: (store.data(each.name) / "file").read_text() for each in store.all()} == {
        "data": "current",
        "data.standby-19700102T000000Z": "copied",
    }
    assert node.copies.ids() == []


def order(location, credentials=b"RESTIC_PASSWORD=secret", **more):
    repository = Repository(location=str(location), credentials=credentials)
    return BackupOrder(id="run", name="db.1", volumes=["data"], repository=repository, max_freeze_ns=30 * NS, **more)


async def test_a_missing_backup_directory_is_not_created(node, tmp_path):
    await volume(node)
    with pytest.raises(InvalidArgument, match="does not exist"):
        await node.backups.back_up(order(tmp_path / "unmounted"))
    assert not (tmp_path / "unmounted").exists()


@pytest.mark.thorough
async def test_a_backup_restores_the_volume_and_retention_spares_other_swarms(node, tmp_path):
    source, location = await volume(node), tmp_path / "repository"
    location.mkdir()
    fill(source)
    expected = described(source)
    first = await node.backups.back_up(order(location, owner="old"))
    (source / "acl").unlink()
    newest = [await node.backups.back_up(order(location, owner="new", keep={"last": 1})) for _ in range(2)][-1]
    repository = order(location).repository
    assert {each.id for each in await node.backups.snapshots(repository)} == {first.snapshot, newest.snapshot}
    (old,) = await node.backups.restore(
        repository, RestoreOrder(snapshot=first.snapshot, names={"data": "new"}, replace=True)
    )
    assert described(source) == expected
    assert node.local.store.find("data").labels == {"team": "shop"}
    assert not (node.local.store.data(old) / "acl").exists()
    with pytest.raises(Upstream, match="wrong password"):
        await node.backups.back_up(order(location, b"RESTIC_PASSWORD=other"))
    subprocess.run(
        ["restic", "--no-cache", "-q", "-r", location, "check"],
        env=os.environ | {"RESTIC_PASSWORD": "secret"},
        check=True,
    )
