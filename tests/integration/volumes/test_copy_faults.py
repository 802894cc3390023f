"""Copies of volumes that are busy, sparse, damaged or hostile, and copies with nodes of release 0.2.0."""

import asyncio
import os
import stat
import subprocess

import pytest

from api.errors import Internal, Unavailable
from api.types.volumepeers import Mode
from base.clock import NS
from tests.integration.volumes.copies import describe_tree, mounted, node_in, replica_of, volume
from worker.peers.stream import PeerStream
from worker.volumes import replica as replicas
from worker.volumes import rsync, sandbox, watchdog
from worker.volumes.source import CLOCK_SLACK_NS

pytestmark = pytest.mark.root

MB = 1 << 20


async def settle():
    """Until files are old enough for a pass to rely on their ctime."""
    await asyncio.sleep(1.1 * CLOCK_SLACK_NS / NS)


def after_rsync(monkeypatch, action):
    real = rsync.receive

    async def receive(stream, directory, *arguments, **options):
        await real(stream, directory, *arguments, **options)
        action(directory)

    monkeypatch.setattr(rsync, "receive", receive)


@pytest.mark.parametrize("size", [8, 2 * MB])
async def test_copy_of_a_file_that_now_ends_in_zeros(node, size):
    source = await volume(node)
    (source / "file").write_bytes(b"A" * size)
    await replica_of(node).run_pass(Mode.LIVE)
    (source / "file").write_bytes(b"BBBB".ljust(size, b"\0"))
    await replica_of(node, final=True).run_pass(Mode.FINAL)
    assert describe_tree(node.copies.side_directory("copy") / "data") == describe_tree(source)


async def test_copy_of_a_directory_replaced_by_one_with_the_same_sizes_and_times(node):
    source, replica = await volume(node), replica_of(node, final=True)
    for name in ("current", "updated"):
        (source / name).mkdir()
        (source / name / "file").write_text(name)
        os.utime(source / name / "file", ns=(0, 0))
    (source / "loop").symlink_to("loop")
    await settle()
    await replica.run_pass(Mode.LIVE)
    (source / "current").rename(source / "old")
    (source / "updated").rename(source / "current")
    (source / "loop").unlink()
    (source / "old").rename(source / "loop")
    await replica.run_pass(Mode.FINAL)
    assert describe_tree(replica.directory / "data") == describe_tree(source)


async def test_files_that_vanish_do_not_fail_a_live_pass(node, rsync):
    source, replica = await volume(node), replica_of(node, final=True)
    churn = "while :; do mkdir d; for n in $(seq 200); do echo $n >d/$n; done; truncate -s 2M d/big; rm -r d; done"
    program = await asyncio.create_subprocess_exec("sh", "-c", churn, cwd=source, start_new_session=True)
    try:
        for _ in range(6):
            await replica.run_pass(Mode.LIVE)
    finally:
        os.killpg(program.pid, 9)
        await program.wait()
    await replica.run_pass(Mode.FINAL)
    assert describe_tree(replica.directory / "data") == describe_tree(source)


async def test_wrong_bytes_are_repaired_and_reported_or_stop_the_pass(node, monkeypatch):
    source, replica = await volume(node), replica_of(node, final=True)
    (source / "file").write_text("right")
    faults = [True]
    after_rsync(monkeypatch, lambda copy: faults and faults.pop() and (copy / "file").write_text("wrong"))
    await replica.run_pass(Mode.FINAL)
    assert (replica.directory / "data/file").read_text() == "right"
    assert "'data/file'" in replica.repaired
    faults += [True, True]
    (source / "file").write_text("newer")  # rsync does not run for an unchanged volume
    with pytest.raises(Internal, match=r"'data/file' on node .* differs from its source"):
        await replica.run_pass(Mode.FINAL)


async def test_the_daily_check_finds_bytes_that_changed_on_the_disk(tmp_path, monkeypatch):
    image, right = tmp_path / "disk", os.urandom(4096)
    subprocess.run(["mkfs.ext4", "-q", image, "32M"], check=True, capture_output=True)
    async with node_in(tmp_path) as node:
        source, replica = await volume(node), replica_of(node, final=True)
        (source / "file").write_bytes(right)
        with mounted(node.local.store.root / ".copies", "-o", "loop", image):
            await replica.run_pass(Mode.FINAL)
            with open(replica.directory / "data/file", "rb") as file, open(image, "r+b") as disk:
                os.fsync(file.fileno())
                disk.seek(disk.read().index(right))
                disk.write(b"rot")
                disk.flush()
                os.posix_fadvise(file.fileno(), 0, 0, os.POSIX_FADV_DONTNEED)
            await replica.run_pass(Mode.LIVE)
            assert (replica.directory / "data/file").read_bytes() != right, "a refresh reads only what has changed"
            monkeypatch.setattr(replicas, "REREAD_S", 0)
            await replica.run_pass(Mode.LIVE)
            assert (replica.directory / "data/file").read_bytes() == right
            assert "changed without a write" in replica.repaired


async def test_holes_are_never_read_or_filled(node):
    """Reading this file's zeros would take hours."""
    source, replica = await volume(node), replica_of(node, final=True)
    (source / "a").mkdir()
    with open(source / "a/map", "wb") as file:
        file.truncate(8 << 40)
        for step, mode in enumerate((Mode.LIVE, Mode.FINAL)):
            os.pwrite(file.fileno(), b"data", step << 40)
            await replica.run_pass(mode)
    await settle()
    await replica.run_pass(Mode.LIVE)
    (source / "a").rename(source / "b")
    await replica.run_pass(Mode.FINAL)
    with open(replica.directory / "data/b/map", "rb") as copy:
        assert [os.pread(copy.fileno(), 5, at << 40) for at in range(3)] == [b"data\0", b"data\0", bytes(5)]
        assert os.fstat(copy.fileno()).st_blocks < 64


async def test_a_volume_that_grows_during_a_pass_does_not_fill_the_disk(node, monkeypatch):
    source, replica = await volume(node), replica_of(node)
    monkeypatch.setattr("worker.engine.files.freespace.RESERVE_SHARE", 2)
    monkeypatch.setattr(watchdog, "POLL_S", 0.001)
    with mounted(node.local.store.root / ".copies", "-t", "tmpfs", "-o", "size=128m", "small") as disk:
        await replica.describe()
        (source / "file").write_bytes(os.urandom(MB) * 200)
        with pytest.raises(Unavailable, match="would fill"):
            await replica.run_pass(Mode.LIVE)
        assert os.statvfs(disk).f_bavail > 0


async def test_a_pass_that_waits_for_a_named_pipe_ends(node, monkeypatch):
    """The file becomes a pipe after the sender has listed it: when the target's rsync first answers that list."""
    source, replica = await volume(node), replica_of(node)
    (source / "file").write_text("content")
    monkeypatch.setattr(watchdog, "STALL_S", 4.0)
    write = PeerStream.write

    async def swap_after_the_list(stream, data):
        if b"file" in data and sending and (source / "file").is_file():
            (source / "file").unlink()
            os.mkfifo(source / "file")
        await write(stream, data)

    sending, send = [], rsync.send
    monkeypatch.setattr(rsync, "send", lambda *arguments: sending.append(True) or send(*arguments))
    monkeypatch.setattr(PeerStream, "write", swap_after_the_list)
    try:
        await replica.run_pass(Mode.LIVE)  # later releases of rsync do not wait for a pipe
    except (Unavailable, Internal) as error:
        assert "no progress" in error.message or "timeout" in error.message  # noqa: PT017
    assert stat.S_ISFIFO((source / "file").lstat().st_mode)
    await replica.run_pass(Mode.LIVE)
    assert describe_tree(replica.directory / "data") == describe_tree(source)


async def test_the_sandbox_of_rsync_has_no_devices_host_files_network_or_mounts(tmp_path):
    (tree := tmp_path / "tree").mkdir()
    os.mknod(tree / "zero", stat.S_IFCHR | 0o666, os.makedev(1, 5))
    (tmp_path / "other").write_text("another volume")
    attempts = {
        "write the volume": "touch /volume/file",
        "open a device": "head -c1 /volume/zero",
        "see other files": f"test -e {tmp_path}/other -o -e /etc/passwd",
        "write programs": "test -w /usr/bin",
        "mount": "busybox mount -t tmpfs none /volume",
        "see a network": "busybox ip link | grep -v 'lo:\\|loopback'",
        "see the daemon": f"kill -0 {os.getpid()}",
    }
    possible = []
    for name, command in attempts.items():
        capabilities = (*sandbox.WRITE, "MKNOD", "SYS_ADMIN")
        async with sandbox.run_child(["sh", "-c", command], capabilities, writable={"/volume": tree}) as child:
            possible += [name] * ((await child.result())[0] == 0)
    assert possible == ["write the volume"]


OLD_NODE = """
import asyncio, socket, sys
from contextlib import asynccontextmanager
from pathlib import Path
from api.rpc.server import Subject
from api.types.volumeorders import ServeOrder
from api.types.volumepeers import Mode, PassRequest
from worker.engine.database.records import Records
from worker.engine.volumes.store import VolumeStore
from worker.peers.stream import PeerStream
from worker.volumes.local import LocalVolumes
from worker.volumes.replica import Replica
from worker.volumes.source import serve_pass

class Nothing:
    async def list(self, **filters): return []
    def publish(self, *event): pass

async def main(role, root, descriptor):
    stream = PeerStream(*await asyncio.open_connection(sock=socket.socket(fileno=descriptor)), Subject("", "", ""))
    if role == "source":
        await (records := Records(root / "engine.db")).open()
        await (store := VolumeStore(records, root, Nothing())).start_up()
        local = LocalVolumes(store, Nothing(), None, root / "frozen")
        order = ServeOrder(id="copy", peer="", volumes=["data"], final=True)
        while True:
            await serve_pass(stream, await stream.receive(PassRequest), order, local)

    @asynccontextmanager
    async def connect():
        yield stream

    replica = Replica(root / "copy", "copy", connect, (0, 0))
    for line in sys.stdin:
        await replica.run_pass(Mode(line.strip()))
        print(flush=True)

asyncio.run(main(sys.argv[1], Path(sys.argv[2]), int(sys.argv[3])))
"""
