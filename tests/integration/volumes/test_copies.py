"""Copies by the real rsync and restic."""

import mmap
import os
import socket
import subprocess

import pytest

from api.errors import Conflict, Forbidden, InvalidArgument, Upstream
from api.types.volumeorders import BackupOrder, Repository
from api.types.volumepeers import Mode, RestoreOrder
from base.clock import NS
from tests.integration.volumes.copies import described, fill, replica_of, volume
from worker.volumes.copies import Complete

pytestmark = pytest.mark.root


async def test_owners_modes_xattrs_acls_links_holes_and_special_files_survive(node, monkeypatch, rsync):
    source, replica = await volume(node), replica_of(node, final=True)
    fill(source)
    monkeypatch.chdir(source)
    with socket.socket(socket.AF_UNIX) as server:
        server.bind("socket")
    await replica.run_pass(Mode.LIVE)
    assert described(replica.directory / "data") == described(source)
    with open(source / "new and sparse", "wb") as file:
        file.truncate(8 << 20)
    await replica.run_pass(Mode.FINAL)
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
