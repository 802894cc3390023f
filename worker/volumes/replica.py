"""The target's side of a copy: passes that bring one directory closer to the source's volumes.

In the initial pass, rsync and the prescans run at once (docs/design/volumes.md). The copy is still correct if:

- A file changes, so that rsync and a prescan read different content. Each side's checksum is of its own file. The
  source reads the file again, because its ctime has changed or was not older than the flush. The next pass replaces a
  copy that differs.
- The target's prescan meets an unfinished file. rsync writes under a temporary name, and an entry counts only for its
  path. Later changes of attributes or links change the ctime.
- rsync or a prescan fails, or the pass is cancelled. Each side ends its programs and waits for them. Prescans cannot
  write to the tree, and an unfinished index is dropped. The target scans its copy before another pass.
"""

import asyncio
import heapq
import logging
import os
import socket
import subprocess
import time
from collections.abc import AsyncIterator, Callable, Mapping
from contextlib import AbstractAsyncContextManager, asynccontextmanager
from functools import partial
from pathlib import Path

from api.errors import Conflict, Internal
from api.types.volumepeers import Manifest, Mode, PassRequest, PassResult, RsyncRequest, VolumeInfo
from api.types.volumesets import Progress
from base import faultpoint
from base.clock import NS
from base.supervise import run_alongside, to_its_end
from worker.engine.files.tree import remove_tree
from worker.engine.volumes.options import check_name
from worker.peers.stream import PeerStream
from worker.volumes import checksumhelper, filesystems, programs, rsync, watchdog
from worker.volumes.checksumhelper import Helper
from worker.volumes.indexes import Changes, Index, Summary
from worker.volumes.source import CLOCK_SLACK_NS

log = logging.getLogger(__name__)

Connect = Callable[[], AbstractAsyncContextManager[PeerStream]]

SHORT_PASS_S = 1.0
SMALL_PASS_BYTES = 1 << 20
"""A pass that finds less spends its time on the walk of the tree, which a further pass does not shorten."""
PASSES_MAX = 4
INITIAL_PASS_BYTES = 32 << 20
"""Smaller volumes have too few files for an initial pass to save more time than it takes."""
PRESCAN_PAUSE_S = 1.0
FSYNCS_MAX = 200
REREAD_S = 24 * 3600.0
"""This often both sides read all files, also those that seem unchanged."""


class Replica:
    """`directory` gets a subdirectory for each volume."""

    def __init__(self, directory: Path, order_id: str, connect: Connect, owner: tuple[int, int]) -> None:
        self.directory = directory
        self._order_id = order_id
        self._open_stream = connect
        self._owner = owner
        self._indexes: dict[str, Index] = {}
        self._indexed = False
        """The indexes describe the files as they are."""
        self.found_few_changes = False
        """The last pass spent its time on the walk of the tree, so another one would be no shorter."""
        self.largest_changes: list[tuple[int, str]] = []
        """The sizes and paths of the largest files that the last complete pass has found changed."""
        self._read_at = time.monotonic()
        self._total = self._copied = self._flushed_at = 0
        self.originals: Mapping[str, Path] = {}
        """By volume name: sources on this file system, whose files the copy shares by reflinks."""
        self.volumes: list[VolumeInfo] = []
        self.summaries: dict[str, Summary] = {}
        """As of the last pass."""
        self.checked = False
        """The last pass ended with equal checksums."""
        self.repaired = ""
        """Describes the last difference that a check found and a pass corrected."""
        self.connections = 0
        """How often the source was reached."""

    @property
    def progress(self) -> Progress:
        return Progress(copied_bytes=min(self._copied, self._total), total_bytes=self._total)

    async def describe(self) -> list[VolumeInfo]:
        """The source's volumes. Raises Unavailable if they do not fit on this node's disk."""
        programs.require("rsync")
        self.directory.mkdir(mode=0o700, parents=True, exist_ok=True)
        try:
            async with asyncio.timeout(watchdog.PREPARATION_S), self._connect() as stream:
                await stream.send(PassRequest(id=self._order_id, mode=Mode.DESCRIBE))
                manifest = self._check_manifest(await stream.receive(Manifest))
        except TimeoutError:
            raise Internal(f"the source did not measure its volumes in {watchdog.PREPARATION_S:g} s") from None
        self._total = sum(volume.size for volume in manifest.volumes)
        self._copied = max(await filesystems.used_bytes(self.directory), 0)
        shared = sum(volume.size for volume in manifest.volumes if volume.name in self.originals)
        filesystems.require_space(self.directory, self._total - shared - self._copied)
        return manifest.volumes

    @asynccontextmanager
    async def _connect(self) -> AsyncIterator[PeerStream]:
        async with self._open_stream() as stream:
            self.connections += 1
            yield stream

    def _check_manifest(self, manifest: Manifest) -> Manifest:
        if manifest.owner != self._owner:
            raise Conflict("the two nodes have different userns-remap ranges, so file owners would not match")
        for volume in manifest.volumes:
            check_name(volume.name)
        return manifest

    async def converge(self, *, durable: bool = True) -> None:
        """Live passes, until one is short or small, or they no longer get shorter."""
        if self._total >= INITIAL_PASS_BYTES and not self.originals and not any(self.directory.glob("*")):
            # It leaves out the large files, so it is never the last live pass.
            self.directory.mkdir(mode=0o700, parents=True, exist_ok=True)
            watch = watchdog.Watchdog(self.directory)
            await watch.run(self._run_pass(Mode.LIVE, watch, flush=durable, initial=True))
        loop, last_s = asyncio.get_running_loop(), float("inf")
        for _ in range(PASSES_MAX):
            began = loop.time()
            await self.run_pass(Mode.LIVE, flush=durable)
            took_s = loop.time() - began
            if self.found_few_changes or took_s < SHORT_PASS_S or took_s > 0.7 * last_s:
                return
            last_s = took_s

    async def run_pass(self, mode: Mode, *, flush: bool = False) -> PassResult:
        """After a frozen or final pass the checksums of both sides agree, or Internal is raised.

        A pass that fails or is cancelled leaves a state from which the next one can go on.
        """
        self.directory.mkdir(mode=0o700, parents=True, exist_ok=True)
        watch = watchdog.Watchdog(self.directory)
        result = await watch.run(self._run_pass(mode, watch, flush=flush))
        if different := self._first_path(lambda summary: summary.different):
            log.warning("a copy differs from its source, and is repaired file=%s", different)
            result = await watch.run(self._run_pass(mode, watch, flush=flush))
            if again := self._first_path(lambda summary: summary.different):
                raise Internal(f"the copy of {again} on node {socket.gethostname()} differs from its source")
            self.repaired = f"the copy of {different} on node {socket.gethostname()} differed from its source"
        return result

    async def digests(self) -> dict[str, str]:
        """Of the files as they are now. Reads those that have changed since the last pass."""
        watch = watchdog.Watchdog(self.directory)
        await watch.run(self._verify_checksums(watch))
        return {name: summary.digest for name, summary in self.summaries.items()}

    def _first_path(self, paths: Callable[[Summary], list[str]]) -> str:
        return next((repr(f"{name}/{path}") for name, summary in self.summaries.items() for path in paths(summary)), "")

    async def _run_pass(
        self, mode: Mode, watch: watchdog.Watchdog, *, flush: bool, initial: bool = False
    ) -> PassResult:
        live = mode is Mode.LIVE
        reread = live and not initial and time.monotonic() > self._read_at + REREAD_S
        if reread or not self._indexed:  # before the source freezes anything
            await self._verify_checksums(watch, reread=reread)
        self._indexed = False
        request = PassRequest(
            id=self._order_id, mode=mode, reread=reread, reflinks=[*self.originals], initial=initial, skips_rsync=True
        )
        watch.set_timeout(watchdog.PREPARATION_S)
        async with checksumhelper.writing(self.directory, self.originals.values()) as helper, self._connect() as stream:
            if mode is Mode.FROZEN:
                await helper.wait_until_ready()
            await stream.send(request)
            manifest = self._check_manifest(await stream.receive(Manifest))
            for stale in {entry.name for entry in self.directory.iterdir()} - {
                volume.name for volume in manifest.volumes
            }:
                self._indexes.pop(stale, None)
                await to_its_end(asyncio.to_thread(remove_tree, self.directory / stale))
            receive = partial(self._receive, helper, live=live, skips_rsync=manifest.skips_rsync)
            if initial and manifest.initial:
                receive = partial(self._receive_initial)
            changes = {volume.name: await receive(stream, volume.name, watch) for volume in manifest.volumes}
            result = await stream.receive(PassResult)
        faultpoint.reach("copy.received")
        few_changes = all(change.file_list and change.size < SMALL_PASS_BYTES for change in changes.values())
        changed = ((size, f"{name}/{path}") for name, change in changes.items() for size, path in change.largest)
        self.largest_changes = heapq.nlargest(3, changed)
        self.found_few_changes = few_changes and not reread  # much may have been written while all files were read
        self.checked = not live
        if flush:  # the flush waits for the disk, and the check for the CPU
            async with run_alongside(self.flush()) as flushing:
                await self._verify_checksums(watch, compare=self.checked)
                watch.set_timeout(float("inf"))
                await flushing
        else:
            await self._verify_checksums(watch, compare=self.checked)
        self.volumes = manifest.volumes
        if not manifest.initial:  # that pass leaves out the large files
            self._copied = self._total
        self._read_at = time.monotonic() if reread else self._read_at
        return result

    async def _receive(
        self, helper: Helper, stream: PeerStream, name: str, watch: watchdog.Watchdog, *, live: bool, skips_rsync: bool
    ) -> Changes:
        (self.directory / name).mkdir(mode=0o700, exist_ok=True)
        watch.set_timeout(watchdog.STALL_S)
        counted = partial(self._count, watch)
        changes = await self._index_for(name).prepare(helper, stream, counted, self.originals.get(name))
        # A repair does not rely on the method that has failed.
        is_repair = name in self.summaries and bool(self.summaries[name].different)
        is_needed = is_repair or not changes.is_empty or not skips_rsync
        if skips_rsync:
            await stream.send(RsyncRequest(is_needed=is_needed))
        if is_needed:
            await self._run_rsync(stream, name, watch, live=live, file_list=b"" if is_repair else changes.file_list)
        return changes

    async def _receive_initial(self, stream: PeerStream, name: str, watch: watchdog.Watchdog) -> Changes:
        """rsync copies all small files, while both sides compute the checksums that the next pass compares."""

        def on_heartbeat(size: int) -> None:
            if copying.done():  # a scan must not hide that rsync has stalled
                watch.report_progress()

        (self.directory / name).mkdir(mode=0o700, exist_ok=True)
        watch.set_timeout(watchdog.STALL_S)
        began, pause_s = time.monotonic(), PRESCAN_PAUSE_S
        async with run_alongside(self._run_rsync(stream, name, watch, live=True, file_list=b"")) as copying:
            while not (await asyncio.wait([copying], timeout=pause_s))[0]:
                await self._index_for(name).prescan_copy(on_heartbeat)
                pause_s = max(pause_s, (time.monotonic() - began) / 4)  # each scan walks all files so far
            await copying
        while await stream.read():  # the source is still reading
            watch.report_progress()
        return Changes(file_list=b"", size=0)

    async def _run_rsync(
        self, stream: PeerStream, name: str, watch: watchdog.Watchdog, *, live: bool, file_list: bytes
    ) -> None:
        # With a timeout, a sender that has nothing to send shows twice in that time that it is alive.
        options = [*(rsync.PREPARED_LIVE if live else rsync.PREPARED), f"--timeout={watchdog.STALL_S:.0f}"]
        counted = partial(self._count, watch)
        await rsync.receive(stream, self.directory / name, options, live=live, counted=counted, file_list=file_list)

    def _count(self, watch: watchdog.Watchdog, size: int) -> None:
        self._copied += size
        watch.report_progress()

    def _index_for(self, name: str) -> Index:
        return self._indexes.setdefault(name, Index(self.directory / name, self.directory.parent))

    async def _verify_checksums(self, watch: watchdog.Watchdog, *, compare: bool = False, reread: bool = False) -> None:
        watch.set_timeout(watchdog.STALL_S)
        names = sorted(entry.name for entry in self.directory.iterdir())
        self._indexes = {name: self._index_for(name) for name in names}
        summaries = {}
        if names:
            async with checksumhelper.reading(self.directory / name for name in names) as helper:
                for name, index in self._indexes.items():
                    summaries[name] = await index.check(helper, watch.report_progress, compare=compare, reread=reread)
        self.summaries = summaries
        self._indexed = True
        if altered := self._first_path(lambda summary: summary.altered):
            self.repaired = f"the copy of {altered} on node {socket.gethostname()} changed without a write"
            log.warning("a file of a copy has changed without a write, and is repaired file=%s", altered)

    async def flush(self) -> None:
        """Write the copy to disk. If little has changed since the last time, only that is written: a flush of the whole
        file system also waits for everybody else's data, and the service may be stopped meanwhile."""
        started_at, changed = time.time_ns() - CLOCK_SLACK_NS, await self._changed_since_flush()
        if changed is None or not await asyncio.to_thread(filesystems.sync_files, self.directory, changed):
            await filesystems.flush(self.directory)
        self._flushed_at = started_at

    async def _changed_since_flush(self) -> list[str] | None:
        """None if they are many, or unknown."""
        if not self._flushed_at or time.time_ns() < self._flushed_at:
            return None
        argv = ["find", ".", "-type", "f,d", "-newerct", f"@{self._flushed_at // NS}", "-print0"]
        async with programs.run_child(argv, cwd=self.directory, stdout=subprocess.PIPE) as child:
            assert child.process.stdout is not None
            listed = b""
            while data := await child.process.stdout.read(1 << 16):
                listed += data
                if listed.count(b"\0") > FSYNCS_MAX:
                    return None
            return (
                None if await child.process.wait() else [os.fsdecode(raw_path) for raw_path in listed.split(b"\0")[:-1]]
            )
