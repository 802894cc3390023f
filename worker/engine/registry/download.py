"""Layers from registries and build caches: downloaded in parallel (bounded), verified, and unpacked.

A large layer is unpacked while its blob arrives. Nothing uses such a layer before the whole blob has proven its digest.
"""

import asyncio
import contextlib
from collections.abc import AsyncIterator, Sequence

from api.errors import InvalidArgument, Upstream
from base.ids import short_id
from base.locks import KeyedLocks
from worker.engine.files import limits
from worker.engine.images.blobs import BlobWriter
from worker.engine.images.ingestion import Ingestion
from worker.engine.images.layers import Unpacked, chain_ids
from worker.engine.images.manifest import Descriptor
from worker.engine.images.model import LayerRecord
from worker.engine.images.progress import Report, make_throttled_reporter, progress_message, state_message
from worker.engine.images.store import ImageStore
from worker.engine.registry.config import RegistryConfig
from worker.engine.registry.interfaces import BlobSource, Reader
from worker.engine.registry.responses import RegistryError


class LayerFetcher:
    """Gets layers into ingestions."""

    def __init__(self, store: ImageStore, config: RegistryConfig) -> None:
        self._store = store
        self._config = config
        self._downloading = KeyedLocks()
        """By digest: concurrent pulls fetch a common layer once."""

    async def fetch(
        self,
        content_store: BlobSource,
        ingestion: Ingestion,
        layers: Sequence[Descriptor],
        diff_ids: Sequence[str],
        report: Report,
        *,
        announced: bool = True,
    ) -> None:
        """Download and unpack missing layers, in parallel. `announced`: report those that are here, too."""
        known = 0
        for layer, diff_id in zip(layers, diff_ids, strict=True):
            if not ingestion.reuse_layer(diff_id):
                break
            if announced:
                report(state_message("Already exists", short_id(layer.digest)))
            known += 1
        missing = list(zip(layers, diff_ids, strict=True))[known:]
        for layer, _diff_id in missing:
            report(state_message("Pulling fs layer", short_id(layer.digest)))
        chains = ["", *chain_ids(list(diff_ids))][known:]
        async with self._transfer_layers(content_store, ingestion, report) as transfer:
            for layer, diff_id in missing:
                transfer.begin_download(layer, diff_id)
            unpacked = [
                transfer.group.create_task(
                    transfer.unpack(layer, parent, diff_id), name=f"unpack {short_id(layer.digest)}"
                )
                for parent, (layer, diff_id) in zip(chains, missing, strict=False)
            ]
        ingestion.layers += [task.result() for task in unpacked]

    async def fetch_in_turn(
        self, content_store: BlobSource, ingestion: Ingestion, layers: Sequence[Descriptor], report: Report
    ) -> None:
        """Download in parallel, and unpack in turn: only an unpacked layer determines the name of the next."""
        async with self._transfer_layers(content_store, ingestion, report) as transfer:
            for layer in layers:
                transfer.begin_download(layer)
            for layer in layers:
                ingestion.layers.append(await transfer.unpack(layer, ingestion.chain))

    @contextlib.asynccontextmanager
    async def _transfer_layers(
        self, content_store: BlobSource, ingestion: Ingestion, report: Report
    ) -> AsyncIterator[_Transfer]:
        """Waits at the end for all that was begun. Raises the first error."""
        group, slots = asyncio.TaskGroup(), asyncio.Semaphore(self._config.downloads)
        transfer = _Transfer(self._store, self._downloading, slots, content_store, ingestion, report, group)
        try:
            async with group:
                yield transfer
        except BaseExceptionGroup as errors:
            raise errors.exceptions[0] from None
        finally:
            transfer.drop()


class _Transfer:
    """The layers of a single pull on their way."""

    def __init__(
        self,
        store: ImageStore,
        downloading: KeyedLocks,
        slots: asyncio.Semaphore,
        content_store: BlobSource,
        ingestion: Ingestion,
        report: Report,
        group: asyncio.TaskGroup,
    ) -> None:
        """`downloading`: the locks of all pulls by digest. `slots`: for downloads at the same time."""
        self.group = group
        self._store = store
        self._downloading = downloading
        self._slots = slots
        self._content_store = content_store
        self._ingestion = ingestion
        self._report = report
        self._downloads: dict[str, asyncio.Task[None]] = {}
        self._early: dict[str, asyncio.Task[Unpacked | None]] = {}
        """Layers that are unpacked while they arrive, by digest."""

    def begin_download(self, layer: Descriptor, diff_id: str = "") -> None:
        """Begin the download of a layer, unless the same layer has begun."""
        self._ingestion.pin(layer.digest)
        if layer.digest not in self._downloads:
            work = self._download_layer(layer, diff_id)
            self._downloads[layer.digest] = self.group.create_task(work, name=f"download {short_id(layer.digest)}")

    def drop(self) -> None:
        """Discard what a failed pull has unpacked."""
        for task in self._early.values():
            unpacked = None if task.cancelled() or task.exception() is not None else task.result()
            if unpacked is not None:
                self._store.unpacker.discard(unpacked.directory)

    async def unpack(self, layer: Descriptor, parent: str, diff_id: str = "") -> LayerRecord:
        """Unpack a layer after its download, independently of the layers below."""
        download = self._downloads[layer.digest]
        await asyncio.wait([download])
        if download.cancelled() or download.exception() is not None:
            raise asyncio.CancelledError  # the download's own error ends the pull
        key = short_id(layer.digest)
        progress = make_throttled_reporter(self._report, "Extracting", layer.size, key)
        if layer.digest in self._early:
            await asyncio.wait([self._early[layer.digest]])
        early = self._early.pop(layer.digest, None)  # gone if the image has the same layer twice
        ready = early.result() if early is not None else None
        record = await self._ingestion.unpack(parent, layer.digest, diff_id, progress, ready)
        self._report(progress_message("Extracting", layer.size, layer.size, key))
        self._report(state_message("Pull complete", key))
        return record

    async def _download_layer(self, layer: Descriptor, diff_id: str) -> None:
        key = short_id(layer.digest)
        if self._slots.locked():
            self._report(state_message("Waiting", key))
        async with self._slots, self._downloading.of(layer.digest):
            if not self._store.blobs.has(layer.digest):
                await self._fetch_blob(layer, diff_id)
        self._report(state_message("Download complete", key))

    async def _fetch_blob(self, layer: Descriptor, diff_id: str) -> None:
        disk = self._store.disk
        writer = self._store.blobs.downloading[layer.digest] = self._store.blobs.writer()
        try:
            await disk.run(writer.expect, layer.size)
            if diff_id and layer.size >= limits.ARRIVING_MIN:
                arriving = await disk.run(writer.as_growing_file)
                unpacking = self._store.unpacker.prepare_arriving(arriving, layer.digest, diff_id)
                self._early[layer.digest] = self.group.create_task(unpacking, name=f"follow {short_id(layer.digest)}")
            await self._content_store.run_with_retries(lambda: self._receive(layer, writer))
            self._report(state_message("Verifying Checksum", short_id(layer.digest)))
            await disk.run(writer.commit, layer.digest)
        except InvalidArgument as error:
            raise Upstream(error.message) from error
        finally:
            self._store.blobs.downloading.pop(layer.digest, None)
            await disk.clean_up(writer.close)

    async def _receive(self, layer: Descriptor, writer: BlobWriter) -> None:
        """Receive a layer, from where the last attempt broke off."""
        async with self._content_store.open_blob(layer.digest, writer.size) as (body, start):
            if start != writer.size:
                writer.restart()
            progress = make_throttled_reporter(self._report, "Downloading", layer.size, short_id(layer.digest))
            while data := await _read_chunk(body):
                if writer.size + len(data) > layer.size:
                    raise RegistryError(416, "", f"layer {layer.digest} is larger than the manifest says")
                await self._store.disk.run(writer.write, data)
                progress(writer.size)
        if writer.size < layer.size:
            raise Upstream(f"layer {layer.digest} was cut off after {writer.size} of {layer.size} bytes")


async def _read_chunk(body: Reader) -> bytes:
    """About a chunk: small reads are joined, so the disk thread is not called for every packet."""
    parts: list[bytes] = []
    size = 0
    while size < limits.CHUNK:
        data = await body.read(limits.CHUNK - size)
        if not data:
            break
        parts.append(data)
        size += len(data)
    return b"".join(parts)
