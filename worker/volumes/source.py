"""The source's side of one pass of a copy."""

from __future__ import annotations

import socket
import time
from collections.abc import Sequence

from api.errors import Conflict, Forbidden, Internal, NotFound
from api.types.container import TASK_ID_LABEL
from api.types.volumeorders import ServeOrder
from api.types.volumepeers import Manifest, Mode, PassRequest, PassResult, VolumeInfo
from base import faultpoint
from base.clock import NS
from worker.engine.volumes.model import VolumeRecord
from worker.peers.stream import PeerStream
from worker.volumes import programs, rsync
from worker.volumes.local import LocalVolumes, container_name

CLOCK_SLACK_NS = NS
"""File times are coarser than the clock."""


def permits(order: ServeOrder, mode: Mode) -> bool:
    return bool(order.max_freeze_ns) if mode is Mode.FROZEN else order.final or mode is not Mode.FINAL


async def serve_pass(stream: PeerStream, request: PassRequest, order: ServeOrder, local: LocalVolumes) -> None:
    if not permits(order, request.mode):
        raise Forbidden(f"the leader has not allowed a {request.mode.value} copy")
    programs.require("rsync")
    records = local.existing(order.volumes)
    names = [record.name for record in records]
    if order.max_freeze_ns and not records:
        raise NotFound(f"volume {order.volumes[0]} does not exist on node {socket.gethostname()}")
    if not order.max_freeze_ns and not order.final:
        await _require_only_tasks(names, local)
    freeze_ns = 0
    if request.mode is Mode.DESCRIBE:
        await stream.send(await _manifest(records, local, 0, sizes=True))
    elif request.mode is Mode.LIVE:
        started_at = time.time_ns() - CLOCK_SLACK_NS
        await flush(str(local.store.root))  # then the next write through mmap changes the file's ctime again
        await _send(stream, request, await _manifest(records, local, started_at), local)
    elif request.mode is Mode.FINAL:
        async with local.stopped(names):
            await _send(stream, request, await _manifest(records, local, 0), local)
    else:
        async with local.frozen(names, order.max_freeze_ns) as duration:
            await _send(stream, request, await _manifest(records, local, 0), local)
        freeze_ns = duration[0]
    faultpoint.reach("copy.served")
    await stream.send(PassResult(freeze_ns=freeze_ns))


async def _require_only_tasks(names: Sequence[str], local: LocalVolumes) -> None:
    """The leader knows the tasks with the volumes, but not users' own containers."""
    for user in await local.users(names):
        if TASK_ID_LABEL not in user.labels:
            raise Conflict(f"container {container_name(user)} on node {socket.gethostname()} uses the volume. Stop it")


async def _manifest(
    records: Sequence[VolumeRecord], local: LocalVolumes, started_at: int, *, sizes: bool = False
) -> Manifest:
    volumes = [
        VolumeInfo(
            name=record.name,
            labels=record.labels,
            created_ns=record.created_ns,
            size=max(await local.size(record), 0) if sizes else 0,
        )
        for record in records
    ]
    return Manifest(volumes=volumes, owner=local.store.owner, started_at=started_at)


async def _send(stream: PeerStream, request: PassRequest, manifest: Manifest, local: LocalVolumes) -> None:
    await stream.send(manifest)
    for volume in manifest.volumes if request.since is not None else ():
        live = request.mode is Mode.LIVE
        await rsync.send_changed(stream, local.store.data(volume.name), request.since or 0, live=live)
    for volume in manifest.volumes:
        await rsync.send(stream, local.store.data(volume.name), local.rsync_config)


async def flush(path: str) -> None:
    """Write the file system of `path` to disk. By a program, which a cancelled caller need not wait for in a thread."""
    code, _, errors = await programs.output(["sync", "--file-system", "--", path])
    if code:
        raise Internal(f"failed to flush the disk of node {socket.gethostname()}: {programs.first_lines(errors)}")
