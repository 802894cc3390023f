"""The source's side of a copy."""

import asyncio
import socket
import time
from collections.abc import AsyncIterator, Awaitable, Callable, Mapping, Sequence
from contextlib import asynccontextmanager, closing, suppress
from functools import partial
from pathlib import Path

from msgspec.structs import replace

from api.errors import Conflict, Forbidden, NotFound, ShoalError
from api.rpc.server import Subject
from api.types.container import TASK_ID_LABEL, ContainerSummary
from api.types.volumeorders import ServeOrder
from api.types.volumepeers import Manifest, Mode, PassRequest, PassResult, RsyncRequest, VolumeInfo
from base import faultpoint
from base.clock import NS
from base.supervise import run_alongside
from worker.peers.stream import CHUNK_BYTES, PeerStream
from worker.volumes import checksumhelper, filesystems, programs, rsync
from worker.volumes.checksumhelper import Helper
from worker.volumes.indexes import Index
from worker.volumes.local import LocalVolumes, container_name

CLOCK_SLACK_NS = NS
"""File times are coarser than the clock, and a write sets them before its data arrives."""
FREEZES_IN_A_ROW = 4
"""A standby's node may repeat a failed refresh this often. Then it gets two freezes for each interval."""


def permits_mode(order: ServeOrder, mode: Mode) -> bool:
    return bool(order.max_freeze_ns) if mode is Mode.FROZEN else order.final or mode is not Mode.FINAL


class Source:
    """Serves the passes of one order, and keeps their checksums."""

    def __init__(self, local: LocalVolumes, binds: Mapping[str, Path] | None = None, container_id: str = "") -> None:
        """`binds`: host paths to copy beside the volumes, and a container that has to be frozen for them."""
        self.while_frozen: Callable[[], Awaitable[None]] | None = None
        """Further work for the freeze."""
        self.last_pass_s = 0.0
        """How long the last pass would have frozen the containers."""
        self._local = local
        self._binds = binds or {}
        self._container_id = container_id
        self._indexes: dict[Path, Index] = {}
        self._freezes_paid_at = 0.0
        self._turn = asyncio.Lock()
        self._superseded = asyncio.Event()
        """Set for the latest pass when another one is requested."""

    async def serve_alone(self, stream: PeerStream, request: PassRequest, order: ServeOrder) -> None:
        """As `serve_pass`, but an earlier pass is ended first, because both would use the same checksums. The target
        can notice a broken connection, and repeat its pass, before this node does."""
        self._superseded.set()
        self._superseded = superseded = asyncio.Event()
        async with (
            self._turn,
            run_alongside(self.serve_pass(stream, request, order)) as served,
            run_alongside(superseded.wait()) as waiting,
        ):
            await asyncio.wait((served, waiting), return_when=asyncio.FIRST_COMPLETED)
            if not served.done():
                raise Conflict("the target has begun another pass")
            await served

    async def serve_pass(self, stream: PeerStream, request: PassRequest, order: ServeOrder) -> None:
        if not permits_mode(order, request.mode):
            raise Forbidden(f"the leader has not allowed a {request.mode.value} copy")
        programs.require("rsync")
        if request.mode is Mode.FROZEN:
            await self._await_turn(order)
        local = self._local
        local.store.require_identities(order.identities)
        records = local.find_existing(order.volumes)
        names = [record.name for record in records]
        if order.max_freeze_ns and not records and not self._binds:
            raise NotFound(f"volume {order.volumes[0]} does not exist on node {socket.gethostname()}")
        if not order.max_freeze_ns and not order.final:
            await _require_only_tasks(names, local)
        volumes = [
            VolumeInfo(name=record.name, labels=record.labels, created_ns=record.created_ns) for record in records
        ]
        volumes += [VolumeInfo(name=name) for name in self._binds]
        freeze_ns = 0
        if request.mode is Mode.DESCRIBE:
            sizes = [max(await filesystems.used_bytes(self.tree_path(volume.name)), 0) for volume in volumes]
            volumes = [replace(volume, size=size) for volume, size in zip(volumes, sizes, strict=True)]
            await stream.send(Manifest(volumes=volumes, owner=local.store.owner))
        else:
            async with checksumhelper.reading(self.tree_path(volume.name) for volume in volumes) as helper:
                if request.mode is Mode.LIVE:
                    await self._send(helper, stream, request, volumes)
                elif request.mode is Mode.FINAL:
                    async with local.keep_unused(names):
                        await self._send(helper, stream, request, volumes)
                else:
                    await helper.wait_until_ready()
                    async with local.freeze(
                        partial(self._list_containers, names), names, order.max_freeze_ns
                    ) as frozen:
                        if self.while_frozen is not None:
                            await self.while_frozen()
                        await self._send(helper, stream, request, volumes)
                    freeze_ns = frozen[0]
        faultpoint.reach("copy.served")
        await stream.send(PassResult(freeze_ns=freeze_ns))

    async def _list_containers(self, volumes: Sequence[str]) -> list[ContainerSummary]:
        """Those to freeze. Other replicas and services may write to the same directories."""
        writers = await self._local.list_writers(list(self._binds.values()))
        others = [*writers, *([self._container_id] if self._container_id else [])]
        return [*await self._local.list_users(volumes), *await self._local.list_running(others)]

    async def would_freeze(self, volumes: Sequence[str]) -> bool:
        return bool(await self._list_containers(volumes))

    @asynccontextmanager
    async def connect(self, order: ServeOrder) -> AsyncIterator[PeerStream]:
        """A stream for a target on this node, so a local copy works as any other."""

        async def serve(stream: PeerStream, writer: asyncio.StreamWriter) -> None:
            with closing(writer), suppress(ShoalError):
                try:
                    await self.serve_pass(stream, await stream.receive(PassRequest), order)
                except (ShoalError, OSError) as error:
                    await stream.fail(error if isinstance(error, ShoalError) else Conflict(str(error)))
                await asyncio.Event().wait()

        ours, theirs = [await asyncio.open_connection(sock=sock, limit=CHUNK_BYTES) for sock in socket.socketpair()]
        here = Subject(socket.gethostname(), "", "")
        with closing(ours[1]), closing(theirs[1]):
            async with run_alongside(serve(PeerStream(*theirs, here), theirs[1])):
                yield PeerStream(*ours, here)

    def tree_path(self, name: str) -> Path:
        return self._binds.get(name) or self._local.store.data(name)

    async def _await_turn(self, order: ServeOrder) -> None:
        """The peer must not be able to keep the containers frozen."""
        now, cost_s = asyncio.get_running_loop().time(), order.interval_ns / NS / 2
        self._freezes_paid_at = max(self._freezes_paid_at, now) + cost_s
        await asyncio.sleep(self._freezes_paid_at - FREEZES_IN_A_ROW * cost_s - now)

    async def _send(self, helper: Helper, stream: PeerStream, request: PassRequest, volumes: list[VolumeInfo]) -> None:
        live, trees = request.mode is Mode.LIVE, [self.tree_path(volume.name) for volume in volumes]
        started_at = time.time_ns() - CLOCK_SLACK_NS if live else 0
        kinds = await asyncio.to_thread(
            lambda: {tree: (tree.stat().st_dev, filesystems.kind_of(tree)) for tree in trees}
        )
        for (_, kind), tree in {tree_kind: tree for tree, tree_kind in kinds.items()}.items():
            if live or kind not in filesystems.TIMES_AT_WRITE:
                await filesystems.flush(tree)  # then the next write through mmap changes the file's ctime again
        began = time.monotonic()
        owner, initial = self._local.store.owner, request.initial and live
        manifest = Manifest(volumes=volumes, owner=owner, started_at=started_at, initial=initial)
        await stream.send(replace(manifest, skips_rsync=request.skips_rsync))
        for volume, tree in zip(volumes, trees, strict=True):
            index = self._indexes.setdefault(tree, Index(tree, self._local.store.root))
            settled_before = 0 if kinds[tree][1] in filesystems.IN_MEMORY else started_at
            if initial:
                async with index.prescan_source(stream, settled_before=settled_before):
                    await rsync.send(stream, tree)
                continue
            await index.serve(
                helper,
                stream,
                settled_before=settled_before,
                live=live,
                reread=request.reread and live,
                reflinks=volume.name in request.reflinks,
            )
            if not request.skips_rsync or (await stream.receive(RsyncRequest)).is_needed:
                await rsync.send(stream, tree)
        self.last_pass_s = time.monotonic() - began


async def _require_only_tasks(names: Sequence[str], local: LocalVolumes) -> None:
    """The leader knows the tasks with the volumes, but not users' own containers."""
    for user in await local.list_users(names):
        if TASK_ID_LABEL not in user.labels:
            raise Conflict(f"container {container_name(user)} on node {socket.gethostname()} uses the volume. Stop it")
