"""Runs the checksum helper (`worker.volumes.checksums`), and keeps its indexes between passes.

Indexes are files without a name. They end with the daemon, so nothing is trusted after a crash or a power loss.
"""

import asyncio
import logging
import os
import socket
import subprocess
import tempfile
import time
from collections.abc import AsyncIterator, Mapping
from contextlib import ExitStack, asynccontextmanager
from pathlib import Path
from typing import Any, NamedTuple

from api.errors import Internal
from base import interpreter, libc
from base.supervise import run_alongside
from worker.peers.stream import PeerStream
from worker.volumes import programs, relay, sandbox
from worker.volumes.checksums.main import ORIGINAL, VOLUME

log = logging.getLogger(__name__)

TICK_NS = 20_000_000
"""File times advance with the kernel's timer."""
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

    @asynccontextmanager
    async def prescan_source(self, stream: PeerStream, *, settled_before: int) -> AsyncIterator[None]:
        """Read the small files while the block uses the stream. Then send heartbeats until all are read."""
        async with self._prescan(settled_before) as heartbeats:
            yield
            while data := await heartbeats.read(1 << 16):
                await stream.write(data)
        await stream.end()

    async def prescan_copy(self, progress: relay.Counted) -> None:
        """Read the files that rsync has written so far. Only `check` brings the index up to date."""
        async with self._prescan(await _settle()) as heartbeats:
            while await heartbeats.read(1 << 16):
                progress(0)

    @asynccontextmanager
    async def _prescan(self, settled_before: int) -> AsyncIterator[asyncio.StreamReader]:
        new, trees = _File(self._scratch), {VOLUME: self._tree}
        files, options = {"index": self._own, "new_index": new}, {"settled_before": settled_before, "live": True}
        async with _run_helper("prescan", files, options, readable=trees, stdout=subprocess.PIPE) as child:
            assert child.process.stdout is not None
            yield child.process.stdout
            await _require_success(child, "read")
        self._own = new

    async def serve(self, stream: PeerStream, *, settled_before: int, live: bool, reread: bool, reflinks: bool) -> None:
        """The source's side of `prepare`."""
        new, report = _File(self._scratch), _File(None)
        files = {"index": self._own, "new_index": new, "report": report}
        options = {
            "settled_before": settled_before,
            "live": live,
            "reread": reread,
            "skip_large": reflinks and not live,
        }
        await _run_exchange(stream, "serve", files, options, readable={VOLUME: self._tree})
        self._own = new
        for path in report.values("altered"):
            log.warning("a file has changed without a write; check the disk directory=%s file=%r", self._tree, path)

    async def prepare(self, stream: PeerStream, received: relay.Counted, original: Path | None) -> Changes:
        """Remove the files that differ from the source's, and update the large ones. The index must be up to date.

        `original`: the source's tree, if its files can be shared by reflinks.
        """
        self._source = _File(self._scratch)
        file_list, report = _File(None), _File(None)
        files = {"index": self._own, "source_index": self._source, "candidates": _File(self._scratch)}
        files |= {"file_list": file_list, "report": report}
        readable = {ORIGINAL: original} if original is not None else {}
        await _run_exchange(stream, "prepare", files, {}, received, writable={VOLUME: self._tree}, readable=readable)
        return Changes(file_list.content(), int(report.values("size")[0]))

    async def check(self, progress: relay.Counted, *, compare: bool = False, reread: bool = False) -> Summary:
        """Update the index of a tree that only this daemon writes to. `compare`: with the source of the last pass."""
        new, report = _File(self._scratch), _File(None)
        files = {"index": self._own, "new_index": new, "report": report}
        files["source_index"] = self._source if compare else None
        options = {"settled_before": await _settle(), "reread": reread}
        async with _run_helper("check", files, options, readable={VOLUME: self._tree}, stdout=subprocess.PIPE) as child:
            assert child.process.stdout is not None
            while await child.process.stdout.read(1 << 16):
                progress(0)
            await _require_success(child, "read")
        self._own, self._source = new, None
        count, size, digest = (report.values(name)[0] for name in ("files", "size", "digest"))
        return Summary(int(count), int(size), digest, *map(report.values, ("different", "altered", "binary_links")))


async def _settle() -> int:
    """Return the time of the call, once every further write gets a later ctime."""
    now = time.time_ns()
    await asyncio.sleep(2 * TICK_NS / 1e9)
    return now


async def _run_exchange(
    stream: PeerStream,
    command: str,
    files: Mapping[str, _File | None],
    options: Mapping[str, int],
    received: relay.Counted = relay.ignore_size,
    **trees: Mapping[str, Path],
) -> None:
    """Run a command that talks to the helper at the other end of the stream."""
    with ExitStack() as stack:
        ours, theirs = map(stack.enter_context, socket.socketpair())
        theirs.setsockopt(socket.SOL_SOCKET, socket.SO_SNDBUF, 1 << 20)
        async with (
            _run_helper(command, files, options, stdin=theirs.fileno(), stdout=theirs.fileno(), **trees) as child,
            run_alongside(relay.from_stream(stream, ours, received)) as receiving,
        ):
            theirs.close()
            await relay.to_stream(ours, stream, lambda size: received(0))
            if await child.process.wait() and receiving.done():
                await receiving  # an error of the other side is the cause
            await _require_success(child, "write" if "writable" in trees else "read")
            await stream.end()
            await receiving


@asynccontextmanager
async def _run_helper(
    command: str, files: Mapping[str, _File | None], options: Mapping[str, int], **more: Any
) -> AsyncIterator[programs.Child]:
    with ExitStack() as stack:
        descriptors = {}
        for name, file in files.items():
            if file is not None:
                descriptors[name] = file.reopen()
                stack.callback(os.close, descriptors[name])
        words = [f"{name}={int(value)}" for name, value in {**descriptors, **options}.items()]
        # Without CAP_SYS_ADMIN, a scan would not see the extended attributes `trusted.*`.
        capabilities = (*sandbox.READ, *sandbox.WRITE) if "writable" in more else (*sandbox.READ, "SYS_ADMIN")
        argv = interpreter.command("worker.volumes.checksums.main", command, *words)
        async with sandbox.run_child(argv, capabilities, pass_fds=[*descriptors.values()], **more) as child:
            yield child


async def _require_success(child: programs.Child, action: str) -> None:
    code, errors = await child.result()
    if code:
        reason = programs.first_lines(errors.strip().rpartition("\n")[2]) or f"exit code {code}"
        raise Internal(f"failed to {action} the files on node {socket.gethostname()}: {reason}")
