"""The pass into an empty copy, in which rsync runs beside the checksums of both sides."""

import asyncio
import mmap
import os
import subprocess

import pytest

from api.errors import Internal, Unavailable
from api.types.volumepeers import Mode
from tests.integration.volumes.copies import ACL, before_helpers, describe_tree, fill, mounted, replica_of, volume
from tests.support.waiting import DEADLINE_S
from worker.volumes import filesystems, indexes, rsync, watchdog
from worker.volumes import replica as replicas
from worker.volumes.replica import Replica
from worker.volumes.source import CLOCK_SLACK_NS

pytestmark = pytest.mark.root


@pytest.fixture(autouse=True)
def for_small_volumes(monkeypatch):
    monkeypatch.setattr(replicas, "INITIAL_PASS_BYTES", 0)
    monkeypatch.setattr(replicas, "PRESCAN_PAUSE_S", 0)
    monkeypatch.setattr(replicas, "PASSES_MAX", 1)


def after_prescan_of_all_files(monkeypatch, action):
    """The first run of rsync ends only after a scan of all that it has written, and `action(copy)`."""
    receive, prescan, written, scanned = rsync.receive, indexes.Index.prescan_copy, asyncio.Event(), asyncio.Event()

    async def receive_and_wait(stream, directory, *arguments, **options):
        await receive(stream, directory, *arguments, **options)
        if not written.is_set():
            written.set()
            await asyncio.wait_for(scanned.wait(), DEADLINE_S)
            action(directory)

    async def prescan_all(index, progress):
        await written.wait()
        await prescan(index, progress)
        scanned.set()

    monkeypatch.setattr(rsync, "receive", receive_and_wait)
    monkeypatch.setattr(indexes.Index, "prescan_copy", prescan_all)


async def finish(replica, source):
    await replica.run_pass(Mode.FINAL)
    assert describe_tree(replica.directory / "data") == describe_tree(source), "the copy lacks a change"
    assert not replica.repaired


async def test_both_sides_read_small_files_only_beside_rsync(node, monkeypatch):
    source, replica = await volume(node), replica_of(node, final=True)
    (source / "file").write_text("content")
    await asyncio.sleep(1.1 * CLOCK_SLACK_NS / 1e9)  # until a pass relies on the file's ctime
    before_helpers(monkeypatch, lambda command, tree: "" if command == "prescan" else "del os.pread")
    after_prescan_of_all_files(monkeypatch, lambda copy: None)
    await replica.converge()
    await finish(replica, source)


async def test_large_files_and_changes_on_either_side_are_copied_before_the_tasks_stop(node, monkeypatch, rsync):
    source, replica = await volume(node), replica_of(node, final=True)
    fill(source)

    def change(copy):
        assert not (copy / "sparse").exists()
        for path in (source / "dir/file", copy / "acl"):
            before = path.stat()
            path.write_bytes(b"x" * before.st_size)
            os.utime(path, ns=(before.st_atime_ns, before.st_mtime_ns))

    after_prescan_of_all_files(monkeypatch, change)
    await replica.converge()
    assert describe_tree(replica.directory / "data") == describe_tree(source)


async def test_progress_counts_no_large_file_before_it_is_copied(node, monkeypatch):
    source, replica = await volume(node), replica_of(node)
    (source / "large").write_bytes(os.urandom(2 << 20))
    await replica.describe()
    monkeypatch.setattr(replicas, "PASSES_MAX", 0)
    await replica.converge()
    assert replica.progress.copied_bytes < 1 << 20 < replica.progress.total_bytes
    await replica.run_pass(Mode.LIVE)
    assert replica.progress.copied_bytes == replica.progress.total_bytes


async def test_a_large_file_inherits_no_acl_that_the_final_pass_would_have_to_remove(node):
    source, replica = await volume(node), replica_of(node, final=True)
    (source / "large").write_bytes(os.urandom(2 << 20))
    os.setxattr(source, "system.posix_acl_default", ACL)
    await replica.converge()
    assert "system.posix_acl_access" not in os.listxattr(replica.directory / "data/large")
    await finish(replica, source)


@pytest.fixture
async def own_disk(node, tmp_path):
    """The volume, on a file system that other tests do not flush."""
    subprocess.run(["mkfs.ext4", "-q", "-I", "256", tmp_path / "disk", "32M"], check=True, capture_output=True)
    with mounted(await volume(node), "-o", "loop", tmp_path / "disk") as source:
        yield source


async def test_a_write_to_a_page_that_was_dirty_during_the_prescan_is_copied(node, own_disk, monkeypatch):
    source, replica, flush = own_disk, replica_of(node, final=True), filesystems.flush
    (source / "file").write_bytes(b"old")
    with open(source / "file", "r+b") as file, mmap.mmap(file.fileno(), 3) as mapped:

        async def write_between_two_flushes(tree):
            if mapped[:] == b"one":
                mapped[:] = b"two"  # leaves the ctime as it is
            await flush(tree)
            if mapped[:] == b"old":
                mapped[:] = b"one"

        monkeypatch.setattr(filesystems, "flush", write_between_two_flushes)
        await replica.converge(durable=False)
        assert mapped[:] == b"two"
    await finish(replica, source)


@pytest.mark.parametrize("side", ["source", "target"])
async def test_a_failed_prescan_fails_the_pass_and_the_next_one_goes_on(node, monkeypatch, side):
    source, replica = await volume(node), replica_of(node, final=True)
    fill(source)
    failing = ("prescan", source if side == "source" else replica.directory / "data")
    processes = before_helpers(monkeypatch, lambda *helper: "raise SystemExit('bad disk')" if helper == failing else "")
    with pytest.raises(Internal, match="bad disk"):
        await replica.converge()
    assert all(process.returncode is not None for process in processes)
    await replica.converge()
    await finish(replica, source)


async def test_a_failure_of_rsync_fails_the_pass_and_ends_the_prescan(node, monkeypatch):
    source, replica = await volume(node), replica_of(node)
    processes = before_helpers(monkeypatch, lambda command, tree: "time.sleep(600)" if tree == source else "")
    monkeypatch.setattr(rsync, "PREPARED_LIVE", ["--no-such-option"])
    with pytest.raises(Internal, match="rsync failed"):
        await replica.converge()
    assert all(process.returncode is not None for process in processes)


async def test_a_stalled_rsync_cancels_the_pass_although_the_prescans_make_progress(node, monkeypatch):
    source, replica = await volume(node), replica_of(node, final=True)
    fill(source)
    prescan, has_heartbeat = indexes.Index.prescan_copy, asyncio.Event()

    async def prescan_and_notify(index, progress):
        def on_heartbeat(size):
            has_heartbeat.set()
            progress(size)

        await prescan(index, on_heartbeat)

    async def stall(replica, stream, name, watch, **options):
        await has_heartbeat.wait()  # otherwise a slow start of the prescan would end the pass
        watch.set_timeout(1.0)
        await asyncio.Event().wait()

    with monkeypatch.context() as patch:
        processes = before_helpers(patch, lambda *helper: "while True: os.write(1, b'.'); time.sleep(0.05)")
        patch.setattr(indexes.Index, "prescan_copy", prescan_and_notify)
        patch.setattr(Replica, "_run_rsync", stall)
        with pytest.raises(Unavailable, match="no progress"):
            await asyncio.wait_for(replica.converge(), DEADLINE_S)
    assert all(process.returncode is not None for process in processes)
    await finish(replica, source)


async def test_a_source_that_reads_for_longer_than_rsync_runs_has_not_stalled(node, monkeypatch):
    """The source's prescan waits until the watchdog has counted its heartbeats."""
    source, replica = await volume(node), replica_of(node, final=True)
    (source / "wait").touch()
    waiting = "while os.path.exists(tree + '/wait'): os.write(1, b'.'); time.sleep(0.05)"
    before_helpers(monkeypatch, lambda *helper: waiting if helper == ("prescan", source) else "")
    monkeypatch.setattr(replicas, "PRESCAN_PAUSE_S", DEADLINE_S)  # the target has no heartbeats of its own
    receive, report_progress = rsync.receive, watchdog.Watchdog.report_progress

    def end_prescan(watch, size=0):
        report_progress(watch, size)
        (source / "wait").unlink(missing_ok=True)

    async def receive_and_watch(*arguments, **options):
        await receive(*arguments, **options)
        monkeypatch.setattr(watchdog.Watchdog, "report_progress", end_prescan)

    monkeypatch.setattr(rsync, "receive", receive_and_watch)
    await replica.converge()
    assert not (source / "wait").exists()
    await finish(replica, source)
