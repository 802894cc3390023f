"""The commands of the checksum helper (`worker.volumes.checksums`), and its indexes between passes.

Indexes are files without a name. They end with the daemon, so nothing is trusted after a crash or a power loss.
"""

import asyncio
import logging
import os
import secrets
import socket
import tempfile
from collections.abc import AsyncIterator, Mapping
from contextlib import ExitStack, asynccontextmanager, suppress
from pathlib import Path
from typing import NamedTuple

from base import libc
from base.supervise import run_alongside
from worker.peers.stream import PeerStream
from worker.volumes import checksumhelper, relay
from worker.volumes.checksumhelper import Helper

log = logging.getLogger(__name__)

DISK_MIN_BYTES = 512 << 20
"""With less free space, indexes are kept in memory: a volume must be able to leave a full disk."""


class Summary(NamedTuple):
    """Of a tree. Each list has the first few paths."""

    files: int
    size: int
    digest: str
    """Of the paths and the content of all regular files."""
    different: list[str]
    """From the source."""
    altered: list[str]
    """The content has changed without a write."""
    binary_links: list[str]
    """Symbolic links whose target is not UTF-8."""


class Changes(NamedTuple):
    """What a pass has found."""

    file_list: bytes
    """The paths that rsync has to visit; empty for all."""
    size: int
    """Of the files whose content differs."""
    largest: tuple[tuple[int, str], ...] = ()
    """The sizes and paths of the largest of them."""
    is_empty: bool = False
    """Nothing differs, so rsync has no work."""


class _File:
    """Closed with its last reference, so a pass that is still ending keeps its index."""

    def __init__(self, directory: Path | None) -> None:
        self._descriptor = -1
        disk = os.statvfs(directory) if directory is not None else None
        if disk is None or disk.f_bavail * disk.f_frsize < DISK_MIN_BYTES or (disk.f_files and disk.f_favail < 100):
            self._descriptor = libc.memfd_create("index")
        else:
            with tempfile.TemporaryFile(dir=directory) as file:
                self._descriptor = os.dup(file.fileno())

    def __del__(self) -> None:
        if self._descriptor >= 0:
            os.close(self._descriptor)

    def reopen(self) -> int:
        """With an offset of its own."""
        return os.open(f"/proc/self/fd/{self._descriptor}", os.O_RDWR | os.O_CLOEXEC)

    def content(self) -> bytes:
        with open(self.reopen(), "rb") as file:
            return file.read()

    def values(self, name: str) -> list[str]:
        items = (entry.partition(b"=") for entry in os.pread(self._descriptor, 1 << 20, 0).split(b"\0"))
        return [value.decode(errors="replace") for key, _, value in items if key == name.encode()]


class Index:
    """What one side of a copy knows about one tree."""

    def __init__(self, tree: Path, scratch: Path) -> None:
        """`scratch`: a directory on the disk that holds the index."""
        self._tree = tree
        self._scratch = scratch
        self._own: _File | None = None
        self._source: _File | None = None
        self._seed = secrets.randbits(64)
        """Of the fast hash. It is secret, so that nobody can choose two blocks with the same one."""

    @asynccontextmanager
    async def prescan_source(self, stream: PeerStream, *, settled_before: int) -> AsyncIterator[None]:
        """Read the small files while the block uses the stream. Then send heartbeats until all are read."""
        async with checksumhelper.reading([self._tree]) as helper, self._prescan(helper, settled_before) as heartbeats:
            yield
            await relay.to_stream(heartbeats, stream)
        await stream.end()

    async def prescan_copy(self, progress: relay.Counted) -> None:
        """Read the files that rsync has written so far. Only `check` brings the index up to date."""
        async with (
            checksumhelper.reading([self._tree]) as helper,
            self._prescan(helper, await helper.settle()) as heartbeats,
        ):
            await _report_heartbeats(heartbeats, progress)

    @asynccontextmanager
    async def _prescan(self, helper: Helper, settled_before: int) -> AsyncIterator[socket.socket]:
        new = _File(self._scratch)
        files, options = {"index": self._own, "new_index": new}, {"settled_before": settled_before, "live": True}
        with await self._start(helper, "prescan", files, options) as heartbeats:
            yield heartbeats
            await _require_success(helper)
        self._own = new

    async def serve(
        self, helper: Helper, stream: PeerStream, *, settled_before: int, live: bool, reread: bool, reflinks: bool
    ) -> None:
        """The source's side of `prepare`."""
        new, report = _File(self._scratch), _File(None)
        files = {"index": self._own, "new_index": new, "report": report}
        options = {
            "settled_before": settled_before,
            "live": live,
            "reread": reread,
            "skip_large": reflinks and not live,
        }
        with await self._start(helper, "serve", files, options) as command:
            await _exchange(helper, command, stream, relay.ignore_size)
        self._own = new
        for path in report.values("altered"):
            log.warning("a file has changed without a write; check the disk directory=%s file=%r", self._tree, path)

    async def prepare(
        self, helper: Helper, stream: PeerStream, received: relay.Counted, original: Path | None
    ) -> Changes:
        """Remove the files that differ from the source's, and update the large ones. The index must be up to date.

        `original`: the source's tree, if its files can be shared by reflinks.
        """
        self._source = _File(self._scratch)
        file_list, report = _File(None), _File(None)
        files = {"index": self._own, "source_index": self._source, "candidates": _File(self._scratch)}
        files |= {"file_list": file_list, "report": report}
        with await self._start(helper, "prepare", files, {}, original) as command:
            await _exchange(helper, command, stream, received)
        largest = zip(map(int, report.values("largest_size")), report.values("largest_path"), strict=True)
        return Changes(file_list.content(), int(report.values("size")[0]), tuple(largest), bool(report.values("equal")))

    async def check(
        self, helper: Helper, progress: relay.Counted, *, compare: bool = False, reread: bool = False
    ) -> Summary:
        """Update the index of a tree that nothing has written to since the helper's start.

        `compare`: with the source of the last pass.
        """
        new, report = _File(self._scratch), _File(None)
        files = {"index": self._own, "new_index": new, "report": report}
        files["source_index"] = self._source if compare else None
        options = {"settled_before": await helper.settle(), "reread": reread}
        with await self._start(helper, "check", files, options) as heartbeats:
            await _report_heartbeats(heartbeats, progress)
        await _require_success(helper)
        self._own, self._source = new, None
        count, size, digest = (report.values(name)[0] for name in ("files", "size", "digest"))
        return Summary(int(count), int(size), digest, *map(report.values, ("different", "altered", "binary_links")))

    async def _start(
        self,
        helper: Helper,
        command: str,
        files: Mapping[str, _File | None],
        options: Mapping[str, int],
        original: Path | None = None,
    ) -> socket.socket:
        """Return the other end of the command's standard input and output. The caller closes it."""
        with ExitStack() as on_failure, ExitStack() as passed:
            ours, theirs = socket.socketpair()
            on_failure.enter_context(ours)
            passed.enter_context(theirs).setsockopt(socket.SOL_SOCKET, socket.SO_SNDBUF, 1 << 20)
            descriptors = {"socket": theirs.fileno()}
            for name, file in files.items():
                if file is not None:
                    descriptors[name] = file.reopen()
                    passed.callback(os.close, descriptors[name])
            await helper.start_command(command, self._tree, descriptors, {**options, "seed": self._seed}, original)
            on_failure.pop_all()
        return ours


async def compute_digest(tree: Path, scratch: Path) -> str:
    """As `Summary.digest`."""
    async with checksumhelper.reading([tree]) as helper:
        return (await Index(tree, scratch).check(helper, relay.ignore_size)).digest


async def _report_heartbeats(command: socket.socket, progress: relay.Counted) -> None:
    command.setblocking(False)
    with suppress(ConnectionError):  # the command has ended
        while await asyncio.get_running_loop().sock_recv(command, 1 << 16):
            progress(0)


async def _exchange(helper: Helper, command: socket.socket, stream: PeerStream, received: relay.Counted) -> None:
    """Connect a command with that of the helper at the other end of the stream."""
    async with run_alongside(relay.from_stream(stream, command, received)) as receiving:
        await relay.to_stream(command, stream, lambda size: received(0))
        if not await helper.wait_for_command():
            if receiving.done():
                await receiving  # an error of the other side is the cause
            raise await helper.describe_failure()
        await stream.end()
        await receiving


async def _require_success(helper: Helper) -> None:
    if not await helper.wait_for_command():
        raise await helper.describe_failure()
