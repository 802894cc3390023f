"""Copies by the real rsync."""

import errno
import mmap
import os
import socket
import time
from types import SimpleNamespace
from unittest.mock import Mock

import pytest

from api.errors import Conflict, Forbidden
from api.types.volumeidentity import Claim, Member
from api.types.volumepeers import Mode
from base.clock import NS
from tests.integration.volumes.copies import describe_tree, fill, node_in, replica_of, volume
from worker.volumes import filesystems
from worker.volumes import replica as replicas
from worker.volumes.copies import COMPLETE, Complete

pytestmark = pytest.mark.root


async def test_owners_modes_xattrs_acls_links_holes_and_special_files_survive(node, monkeypatch, rsync):
    source, replica = await volume(node), replica_of(node, final=True)
    fill(source)
    monkeypatch.chdir(source)
    with socket.socket(socket.AF_UNIX) as server:
        server.bind("socket")
    await replica.run_pass(Mode.LIVE)
    assert describe_tree(replica.directory / "data") == describe_tree(source)
    with open(source / "new and sparse", "wb") as file:
        file.truncate(8 << 20)
    await replica.run_pass(Mode.FINAL)
    assert describe_tree(replica.directory / "data") == describe_tree(source)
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
    assert describe_tree(replica.directory / "data") == describe_tree(source)


async def test_rsync_gets_only_the_changed_paths_and_all_names_of_their_inodes(node, monkeypatch):
    source, replica = await volume(node), replica_of(node, final=True)
    for name in ("a/unchanged", "b/linked", "c/removed", "d/labeled"):
        (source / name).parent.mkdir()
        (source / name).write_text(name)
    (source / "old").mkdir()
    os.link(source / "b/linked", source / "old/link")
    os.utime(source / "c", ns=(0, 0))
    await replica.run_pass(Mode.LIVE)
    (source / "old").rename(source / "new")
    (source / "c/removed").unlink()
    os.utime(source / "c", ns=(0, 0))
    os.setxattr(source / "d/labeled", "trusted.note", b"new")
    monkeypatch.setattr(replicas.rsync, "receive", receive := Mock(wraps=replicas.rsync.receive))
    await replica.run_pass(Mode.FINAL)
    assert describe_tree(replica.directory / "data") == describe_tree(source), "the last pass has missed a change"
    listed = receive.call_args.kwargs["file_list"].decode().split("\0")[:-1]
    assert listed == ["./a", "./b/linked", "./c", "./d/labeled", "./new", "./new/link"]


async def test_long_paths_and_names_with_backslashes_are_copied(node, rsync):
    source, replica = await volume(node), replica_of(node, final=True)
    for name in ("\\", "\\]", "\\*", "[\\]"):
        (source / name).mkdir()
        (source / name / name).write_text(name)
    (deep := source.joinpath(*["d" * 250] * 15)).mkdir(parents=True)
    (deep / "file").write_text("deep")
    await replica.run_pass(Mode.FINAL)
    assert describe_tree(replica.directory / "data") == describe_tree(source)


async def test_a_copy_that_an_earlier_daemon_left_is_not_trusted(node):
    source = await volume(node)
    (source / "file").write_bytes(b"right")
    await replica_of(node).run_pass(Mode.LIVE)
    copy, times = node.copies.side_directory("copy") / "data/file", (source / "file").stat()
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
    replica.directory = node.copies.side_directory("standby-x")
    await replica.run_pass(Mode.FINAL)
    (source / "file").write_text("current")
    complete = Complete(side="a", volumes=replica.volumes, taken_at=86400 * NS)
    await node.copies.mark_complete("standby-x", complete)
    with pytest.raises(Conflict, match="exists already"):
        await node.copies.install("standby-x", complete, 5)
    await node.clean_up(in_swarm=False)
    store = node.local.store
    assert {volume.name: (store.data(volume.name) / "file").read_text() for volume in store.all()} == {
        "data": "current",
        "data.standby-19700102T000000Z": "copied",
    }
    assert node.copies.ids() == []


async def test_only_a_removal_by_name_takes_a_claimed_volume_and_it_is_remembered(tmp_path):
    """Also an anonymous volume, which `shoal deploy` can make the data of a service."""
    async with node_in(tmp_path) as node:
        store = node.local.store
        record = store.find((await store.ensure("", "", {}, {})).name)
        await store.set_claim(record, Claim(set_id="set", members=[Member(service="db", slot=1)]))
        with pytest.raises(Conflict, match="has the data of a service"):
            await store.remove(record.name, keep_claimed=True)
    async with node_in(tmp_path) as node:
        assert (await node.local.store.prune({"all": ["1"]})).volumes_deleted == []
        node.local.store.data(record.name).rmdir()
        with pytest.raises(Conflict, match="is missing"):
            node.local.store.require_identities({record.name: record.identity})
        await node.local.store.remove(record.name)
    async with node_in(tmp_path) as node:
        node.local.store.require_identities({record.name: record.identity})


@pytest.mark.parametrize("trouble", [None, "sync fails", "many changes", "the clock went back"])
async def test_a_second_flush_writes_every_change_or_else_the_whole_file_system(node, monkeypatch, trouble):
    source, replica = await volume(node), replica_of(node, final=True)
    await replica.run_pass(Mode.LIVE)
    await replica.flush()
    (source / "dir").mkdir()
    (source / "dir/-new\nfile").write_text("new")
    await replica.run_pass(Mode.FINAL)
    synced, flushed = [], []

    def fsync(descriptor):
        synced.append(os.path.relpath(os.readlink(f"/proc/self/fd/{descriptor}"), replica.directory))
        if trouble == "sync fails":
            raise OSError(errno.EIO, "write error")

    async def flush(directory):
        flushed.append(directory)

    monkeypatch.setattr(os, "fsync", fsync)
    monkeypatch.setattr(filesystems, "flush", flush)
    if trouble == "many changes":
        monkeypatch.setattr(replicas, "FSYNCS_MAX", 2)
    if trouble == "the clock went back":
        monkeypatch.setattr(time, "time_ns", lambda: 86400 * NS)
    await replica.flush()
    assert flushed == ([replica.directory] if trouble else [])
    assert trouble or {"data", "data/dir", "data/dir/-new\nfile"} <= set(synced)


async def test_a_copy_whose_marker_is_damaged_does_not_count_as_unfinished(node):
    replica = replica_of(node)
    await volume(node)
    await replica.run_pass(Mode.LIVE)
    await node.copies.mark_complete("copy", Complete(side="a", volumes=replica.volumes, taken_at=NS))
    node.copies.side_directory("copy").with_name(COMPLETE).write_text("{")
    with pytest.raises(Conflict, match="is damaged"):
        node.copies.complete("copy")


async def test_a_volume_does_not_move_away_from_a_container_that_is_no_task(node, monkeypatch):
    async def users(names):
        return [SimpleNamespace(id="0123", names=["/mine"], labels={})]

    await volume(node)
    monkeypatch.setattr(node.local, "list_users", users)
    with pytest.raises(Conflict, match=r"container mine .* uses the volume"):
        await replica_of(node).run_pass(Mode.LIVE)
