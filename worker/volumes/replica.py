"""The target's side of a copy: passes that bring one directory closer to the source's volumes."""

from __future__ import annotations

import asyncio
import os
import socket
import subprocess
import time
from collections.abc import Callable
from contextlib import AbstractAsyncContextManager
from pathlib import Path

from api.errors import Conflict, Unavailable
from api.types.volumepeers import Manifest, Mode, PassRequest, PassResult, VolumeInfo
from api.types.volumesets import Progress
from base import faultpoint
from base.clock import NS
from base.supervise import to_its_end
from base.text import human_size
from worker.engine.files.freespace import kept
from worker.engine.files.tree import remove_tree
from worker.engine.volumes.options import check_name
from worker.peers.stream import PeerStream
from worker.volumes import programs, rsync
from worker.volumes.source import CLOCK_SLACK_NS, flush

Connect = Callable[[], AbstractAsyncContextManager[PeerStream]]

SHORT_PASS_S = 1.0
PASSES_MAX = 4
FSYNCS_MAX = 200


class Replica:
    """`directory` gets a subdirectory for each volume."""

    def __init__(self, directory: Path, order_id: str, connect: Connect, owner: tuple[int, int]) -> None:
        self.directory = directory
        self._order_id = order_id
        self._connect = connect
        self._owner = owner
        self._since: int | None = None
        self._has_all = False
        self._total = self._copied = self._flushed_at = 0
        self.volumes: list[VolumeInfo] = []
        """As of the last pass."""

    @property
    def progress(self) -> Progress:
        return Progress(copied_bytes=min(self._copied, self._total), total_bytes=self._total)

    async def describe(self) -> list[VolumeInfo]:
        """The source's volumes. Raises Unavailable if they do not fit on this node's disk."""
        programs.require("rsync")
        async with self._connect() as stream:
            await stream.send(PassRequest(id=self._order_id, mode=Mode.DESCRIBE))
            manifest = self._checked(await stream.receive(Manifest))
        self.directory.mkdir(mode=0o700, parents=True, exist_ok=True)
        _, used, _ = await programs.output(["du", "-s", "-B1", "--", str(self.directory)])
        self._total, self._copied = sum(each.size for each in manifest.volumes), int((used.split() or [b"0"])[0])
        require_space(self.directory, self._total - self._copied)
        return manifest.volumes

    def _checked(self, manifest: Manifest) -> Manifest:
        if manifest.owner != self._owner:
            raise Conflict("the two nodes have different userns-remap ranges, so file owners would not match")
        for volume in manifest.volumes:
            check_name(volume.name)
        return manifest

    async def converge(self, *, durable: bool = True) -> None:
        """Live passes, until one is short or they no longer get shorter."""
        loop, last_s = asyncio.get_running_loop(), float("inf")
        for _ in range(PASSES_MAX):
            began = loop.time()
            await self.run_pass(Mode.LIVE)
            if durable:
                await self.flush()
            took_s = loop.time() - began
            if took_s < SHORT_PASS_S or took_s > 0.7 * last_s:
                return
            last_s = took_s

    async def run_pass(self, mode: Mode) -> PassResult:
        """A pass that fails or is cancelled leaves a state from which the next one can go on."""
        self.directory.mkdir(mode=0o700, parents=True, exist_ok=True)
        if self._since is None and any(self.directory.iterdir()):
            self._since = 0  # left by an earlier daemon, maybe before a power loss: compare everything
        async with self._connect() as stream:
            await stream.send(PassRequest(id=self._order_id, mode=mode, since=self._since))
            manifest = self._checked(await stream.receive(Manifest))
            directories = [self.directory / volume.name for volume in manifest.volumes]
            for stale in set(self.directory.iterdir()) - set(directories):
                await to_its_end(asyncio.to_thread(remove_tree, stale))
            sparse = not self._has_all  # files that are still missing are not among the changed ones
            for directory in directories:
                sparse = sparse or not directory.exists()
                directory.mkdir(mode=0o700, exist_ok=True)
                if self._since is not None:
                    sparse |= await rsync.receive_changed(stream, directory)
            if mode is Mode.LIVE:
                self._since = manifest.started_at
            for directory in directories:
                await rsync.receive(stream, directory, live=mode is Mode.LIVE, sparse=sparse, counted=self._count)
            result = await stream.receive(PassResult)
        faultpoint.reach("copy.received")
        self.volumes, self._copied, self._has_all = manifest.volumes, self._total, True
        return result

    def _count(self, size: int) -> None:
        self._copied += size

    async def flush(self) -> None:
        """Write the copy to disk. If little has changed since the last time, only that is written: a flush of the whole
        file system also waits for everybody else's data, and the service may be stopped meanwhile."""
        started_at, changed = time.time_ns() - CLOCK_SLACK_NS, await self._changed_since_flush()
        if changed is None or (changed and (await programs.output(["sync", "--", *changed], cwd=self.directory))[0]):
            await flush(str(self.directory))
        self._flushed_at = started_at

    async def _changed_since_flush(self) -> list[str] | None:
        """None if they are many, or unknown."""
        if not self._flushed_at or time.time_ns() < self._flushed_at:
            return None
        argv = ["find", ".", "-type", "f,d", "-newerct", f"@{self._flushed_at // NS}", "-print0"]
        async with programs.running(argv, cwd=self.directory, stdout=subprocess.PIPE) as child:
            assert child.process.stdout is not None
            listed = b""
            while data := await child.process.stdout.read(1 << 16):
                listed += data
                if listed.count(b"\0") > FSYNCS_MAX:
                    return None
            return None if await child.process.wait() else [os.fsdecode(each) for each in listed.split(b"\0")[:-1]]


def require_space(directory: Path, needed: int) -> None:
    """Raises Unavailable unless the disk keeps its reserve with `needed` more bytes."""
    disk = os.statvfs(directory)
    free = disk.f_bavail * disk.f_frsize - kept(disk.f_blocks * disk.f_frsize)
    if disk.f_blocks and max(needed, 0) > free:
        raise Unavailable(
            f"not enough disk space on node {socket.gethostname()}: the copy needs {human_size(max(needed, 0))} more, "
            f"and {human_size(max(free, 0))} is available"
        )
