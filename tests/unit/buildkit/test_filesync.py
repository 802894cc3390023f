"""Directories on their way: what arrives, what travels a second time, and names that would lead elsewhere."""

import asyncio
import contextlib
import os
import shutil
import stat
from collections.abc import AsyncIterator, Iterator
from pathlib import Path

import pytest

from api.errors import InvalidArgument, Upstream
from base.clock import SystemClock
from base.offload import Pool
from worker.engine.builder.steps.workspace import Workspace
from worker.engine.buildkit import modes
from worker.engine.buildkit.filesync.receive import Receiver
from worker.engine.buildkit.filesync.send import Sender
from worker.engine.buildkit.filesync.transfer import receive_directory, send_directory
from worker.engine.buildkit.filesync.trees import Trees
from worker.engine.buildkit.session_messages import DATA, ERR, REQ, Packet, Stat

FILE, DIRECTORY = 0o644, modes.DIRECTORY | 0o755


class End:
    """One end of a stream of packets."""

    def __init__(self, came: asyncio.Queue[Packet | None], sent: asyncio.Queue[Packet | None]) -> None:
        self._came = came
        self._sent = sent
        self.packets: list[Packet] = []

    async def receive(self) -> list[Packet]:
        found = [await self._came.get()]
        while found[-1] is not None and not self._came.empty():
            found.append(self._came.get_nowait())
        if found[-1] is None and len(found) > 1:
            self._came.put_nowait(None)
        return [packet for packet in found if packet is not None]

    async def send(self, *packets: Packet) -> None:
        self.packets += packets
        for packet in packets:
            await self._sent.put(packet)

    async def end(self) -> None:
        await self._sent.put(None)


def ends() -> tuple[End, End]:
    one: asyncio.Queue[Packet | None] = asyncio.Queue()
    other: asyncio.Queue[Packet | None] = asyncio.Queue()
    return End(one, other), End(other, one)


@pytest.fixture
def disk() -> Iterator[Pool]:
    pool = Pool("test-disk", 2)
    yield pool
    pool.close()


@pytest.fixture
async def trees(tmp_path: Path, disk: Pool) -> AsyncIterator[Trees]:
    workspace = Workspace(tmp_path / "work", disk)
    await workspace.start_up()
    made = Trees(workspace, disk, SystemClock())
    yield made
    await made.close()
    assert list((tmp_path / "work").iterdir()) == []


@pytest.fixture
def source(tmp_path: Path) -> Path:
    top = tmp_path / "source"
    (top / "a/b").mkdir(parents=True)
    (top / "a-b").write_text("x")
    (top / "a/b/large").write_bytes(os.urandom(3_000_000))
    (top / "a/b/same").hardlink_to(top / "a/b/large")
    (top / "a/empty").touch()
    (top / "link").symlink_to("/etc/passwd")
    (top / os.fsdecode(b"odd\xff")).write_text("odd")
    os.mkfifo(top / "pipe")
    (top / "a-b").chmod(0o4751)
    os.utime(top / "a/b/large", ns=(5, 1_234_567_890_123_456_789))
    os.utime(top / "a", ns=(5, 6_000_000_007))
    return top


async def travel(source: Path, receiver: Receiver, disk: Pool) -> End:
    """Send all of a directory to a receiver; returns his end."""
    here, there = ends()
    root = os.open(source, os.O_RDONLY)

    async def send() -> None:
        await send_directory(there, Sender({"": root}), disk)
        await there.end()

    try:
        async with asyncio.TaskGroup() as group:
            group.create_task(send())
            await receive_directory(here, receiver, disk, lambda _count: None)
    finally:
        os.close(root)
    return here


def seen(top: Path) -> dict[str, tuple[int, int, bytes]]:
    found = {}
    for path in top.rglob("*"):
        info = path.lstat()
        data = path.read_bytes() if stat.S_ISREG(info.st_mode) else b""
        data = os.fsencode(os.readlink(path)) if path.is_symlink() else data
        found[str(path.relative_to(top))] = (info.st_mode, info.st_mtime_ns, data)
    return found


async def test_a_second_sync_transfers_only_changed_files(source: Path, trees: Trees, disk: Pool) -> None:
    asked: list[int] = []

    async def receive(receiver: Receiver) -> None:
        end = await travel(source, receiver, disk)
        asked.append(sum(packet.type == REQ for packet in end.packets))

    async with trees.receive_tree("key", receive) as first:
        assert seen(first) == seen(source)
        assert (first / "a/b/large").stat().st_ino == (first / "a/b/same").stat().st_ino
        (source / "a-b").write_text("changed")
        (source / "a/empty").unlink()
        async with trees.receive_tree("key", receive) as second:
            assert seen(second) == seen(source)
            assert (first / "a-b").read_text() == "x"
        async with trees.receive_tree("other", receive) as other:
            assert seen(other) == seen(source)
    assert asked == [3, 1, 3]
    first_of_all, other_one = await trees.records()
    assert (first_of_all.usage_count, other_one.usage_count) == (2, 1)
    assert first_of_all.size > 3_000_000
    assert await trees.remove([first_of_all.id, "none"]) == [first_of_all.id]


async def test_the_next_build_takes_the_directory_over(source: Path, tmp_path: Path, trees: Trees, disk: Pool) -> None:
    async def receive(receiver: Receiver) -> None:
        await travel(source, receiver, disk)

    async def half(receiver: Receiver) -> None:
        receiver.process_packets([Packet(stat=Stat(path="a-b", mode=FILE, size=7, modified_ns=1))])
        raise Upstream("gone")

    async with trees.receive_tree("key", receive) as first:
        os.link(first / "a-b", tmp_path / "a layer's")
    (source / "a-b").write_text("changed")
    shutil.rmtree(source / "a/b")
    (source / "a/b").write_text("a file now")
    (source / "link").unlink()
    (source / "link/below").mkdir(parents=True)
    (source / os.fsdecode(b"odd\xff")).unlink()
    with pytest.raises(Upstream):
        async with trees.receive_tree("key", half):
            pass
    async with trees.receive_tree("key", receive) as second:
        assert second == first
        assert seen(second) == seen(source)
    assert (tmp_path / "a layer's").read_text() == "x"
    assert [record.usage_count for record in await trees.records()] == [2]


@pytest.mark.parametrize("in_use", [False, True], ids=["updated", "linked"])
@pytest.mark.parametrize("seconds", [0, 1, 499_162_500, 1_700_000_001], ids=["epoch", "nix", "npm", "commit"])
async def test_a_file_with_the_date_of_an_archive_is_sent_again(
    tmp_path: Path, trees: Trees, disk: Pool, seconds: int, in_use: bool
) -> None:
    source = tmp_path / "unpacked"
    source.mkdir()

    def unpack(text: str) -> None:
        (source / "version").write_text(text)
        os.utime(source / "version", (seconds, seconds))

    async def receive(receiver: Receiver) -> None:
        await travel(source, receiver, disk)

    async with contextlib.AsyncExitStack() as first_build:
        unpack("1.0")
        await first_build.enter_async_context(trees.receive_tree("key", receive))
        if not in_use:
            await first_build.aclose()
        unpack("1.1")
        async with trees.receive_tree("key", receive) as files:
            assert (files / "version").read_text() == "1.1"


async def test_a_directory_evicted_during_its_transfer_still_serves_its_build(
    source: Path, trees: Trees, disk: Pool, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr("worker.engine.buildkit.filesync.trees.KEPT_MAX", 1)

    async def receive(receiver: Receiver) -> None:
        await travel(source, receiver, disk)

    async def meanwhile(receiver: Receiver) -> None:
        async with trees.receive_tree("other", receive):
            pass
        await receive(receiver)

    async with trees.receive_tree("key", receive):
        pass
    async with trees.receive_tree("key", meanwhile) as files:
        assert seen(files) == seen(source)
    assert len(await trees.records()) == 1


async def test_a_directory_that_did_not_arrive_is_not_kept(trees: Trees) -> None:
    async def receive(receiver: Receiver) -> None:
        receiver.process_packets([Packet(stat=Stat(path="a", mode=FILE, size=5))])
        raise Upstream("gone")

    with pytest.raises(Upstream):
        async with trees.receive_tree("key", receive):
            pass
    assert await trees.records() == []


@pytest.mark.parametrize(
    "entries",
    [
        [Stat(path="../up", mode=FILE)],
        [Stat(path="/etc/up", mode=FILE)],
        [Stat(path="a", mode=DIRECTORY), Stat(path="a/../../up", mode=FILE)],
        [Stat(path="", mode=DIRECTORY)],
        [Stat(path=".", mode=DIRECTORY)],
        [Stat(path="a//b", mode=FILE)],
        [Stat(path="a\0b", mode=FILE)],
        [Stat(path="a/b", mode=FILE)],
        [Stat(path="out", mode=modes.LINK, linkname=".."), Stat(path="out/up", mode=FILE)],
        [Stat(path="a", mode=FILE), Stat(path="a", mode=FILE)],
        [Stat(path="a", mode=FILE), Stat(path="a/b", mode=FILE)],
        [Stat(path="hard", mode=FILE, linkname="/etc/passwd")],
        [Stat(path="hard", mode=FILE, linkname="../up")],
        [Stat(path="out", mode=modes.LINK, linkname="/etc"), Stat(path="passwd", mode=FILE, linkname="out/passwd")],
        [Stat(path="out", mode=modes.LINK, linkname="/etc/passwd"), Stat(path="passwd", mode=FILE, linkname="out")],
        [Stat(path="x" * 5000, mode=FILE)],
        [Stat(path="odd", mode=modes.CHARACTERS)],
        [Stat(path="/".join(["d"] * depth), mode=DIRECTORY) for depth in range(1, 300)],
    ],
)
def test_names_that_lead_elsewhere_are_refused(tmp_path: Path, entries: list[Stat]) -> None:
    root = tmp_path / "root"
    root.mkdir()
    receiver = Receiver(root)
    try:
        with pytest.raises((InvalidArgument, OSError)):
            receiver.process_packets([Packet(stat=entry) for entry in entries])
    finally:
        receiver.close()
    assert [path.name for path in tmp_path.iterdir()] == ["root"]


async def test_malformed_client_messages_fail_the_transfer(tmp_path: Path, disk: Pool) -> None:
    async def received(*packets: Packet | None) -> None:
        here, there = ends()
        root = tmp_path / os.urandom(4).hex()
        root.mkdir()
        receiver = Receiver(root)
        for packet in packets:
            await (there.send(packet) if packet is not None else there.end())
        try:
            await receive_directory(here, receiver, disk, lambda _count: None)
        finally:
            receiver.close()

    whole = Packet(stat=Stat(path="a", mode=FILE, size=1))
    with pytest.raises(Upstream, match="stopped"):
        await received(whole, None)
    with pytest.raises(Upstream, match="no such directory"):
        await received(whole, Packet(type=ERR, data=b"no such directory"))
    with pytest.raises(InvalidArgument, match="not requested"):
        await received(Packet(type=DATA, id=3, data=b"x"))
    with pytest.raises(InvalidArgument, match="can't be"):
        await received(Packet(stat=Stat(path="n" * 300, mode=FILE)))
    with pytest.raises(InvalidArgument, match="can't be"):
        await received(Packet(stat=Stat(path="d", mode=modes.DEVICE, device_major=-1)))
    await received(whole, Packet(), Packet(type=DATA, data=b"x"), Packet(type=DATA), Packet(type=4 - 1), None)


def test_file_modes_use_the_encoding_of_go() -> None:
    for mode in (0o100644, 0o104755, 0o041777, 0o120777, 0o020600, 0o060600, 0o010600, 0o042755):
        there = modes.to_go(mode)
        assert modes.to_unix_permissions(there) == stat.S_IMODE(mode)
        assert (modes.kind_of(there) == 0) == stat.S_ISREG(mode)
    assert modes.to_go(0o041777) == 1 << 31 | 1 << 20 | 0o777
