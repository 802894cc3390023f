"""Unpacking the blobs of layers, and removing directories that nothing names any more."""

import asyncio
import threading
from collections.abc import Callable, Coroutine
from pathlib import Path
from typing import Any

from api.errors import ShoalError
from base import faultpoint
from base.locks import KeyedLocks
from base.offload import Pool
from base.supervise import TaskOwner
from worker.engine.files import limits
from worker.engine.files.tree import remove_tree
from worker.engine.images.blobs import BlobStore
from worker.engine.images.growingfile import GrowingFile
from worker.engine.images.ingestion import Ingestion, Progress
from worker.engine.images.layers import LayerStore, Unpacked, chain_id
from worker.engine.images.model import Index, LayerRecord


class Unpacker:
    """Makes layers of blobs, each layer once, in threads of its own."""

    def __init__(self, blobs: BlobStore, layers: LayerStore, index: Index) -> None:
        self._blobs = blobs
        self._layers = layers
        self._index = index
        self._unpackers = Pool("image-unpack", limits.UNPACKS_PARALLEL)
        self._followers = Pool("image-follow", limits.ARRIVING_PARALLEL)
        self._following = 0
        self._sweepers = Pool("image-sweep", 1)
        self._owner = TaskOwner("images")
        self._closing = False
        self._unpacking = KeyedLocks()

    async def close(self) -> None:
        """Stop what runs, and wait for its threads."""
        self._closing = True
        await self._owner.close()
        await asyncio.to_thread(self._unpackers.close)
        await asyncio.to_thread(self._followers.close)
        await asyncio.to_thread(self._sweepers.close)

    async def unpack(
        self,
        ingestion: Ingestion,
        parent: str,
        blob: str,
        diff_id: str,
        progress: Progress | None = None,
        ready: Unpacked | None = None,
    ) -> LayerRecord:
        """Unpack a blob on top of chain `parent`, each layer by a single thread at a time; see `Ingestion.unpack`."""
        key = chain_id(parent, diff_id) if diff_id else f"{parent} {blob}"
        try:
            async with self._unpacking.of(key):
                record = self._index.layers.get(key)
                if record is None:
                    done, ready = ready or await self.prepare(blob, diff_id, progress), None
                    record = self._install_layer(ingestion, parent, blob, done)
                ingestion.pin(record.chain)
                ingestion.pin(record.blob)
            return record
        finally:
            if ready is not None:
                self.discard(ready.directory)

    def _install_layer(self, ingestion: Ingestion, parent: str, blob: str, done: Unpacked) -> LayerRecord:
        """Make unpacked files a layer, unless the same layer has come another way. Nothing is awaited in here."""
        chain = chain_id(parent, done.diff_id)
        ingestion.pin(chain)
        record = self._index.layers.get(chain)
        if record is not None:
            self.discard(done.directory)
            return record
        try:
            self._layers.install(done, chain)
        except OSError:
            self.discard(done.directory)
            raise
        faultpoint.reach("layer.placed")
        record = LayerRecord(
            chain=chain,
            diff_id=done.diff_id,
            blob=blob,
            blob_size=self._blobs.path(blob).stat().st_size,
            size=done.size,
            tar_size=done.tar_size,
        )
        self._index.put_layer(record)
        return record

    def discard(self, aside: Path) -> None:
        """Remove a directory without a name, in the background. The next start removes the leftovers of a crash."""
        if not self._closing:
            self._owner.spawn(self._sweepers.run(remove_tree, aside), name=f"remove {aside.name}")

    async def wait_for_deletions(self) -> None:
        """Wait until all discarded files are gone from the disk."""
        await asyncio.sleep(0)  # lets the latest removal get in line
        await self._sweepers.run(lambda: None)

    async def prepare(self, blob: str, diff_id: str = "", progress: Progress | None = None) -> Unpacked:
        """The content of a blob, for `unpack` or `discard`. Raises InvalidArgument; see `LayerStore.unpack`."""
        loop = asyncio.get_running_loop()

        def report(at: int) -> None:
            if progress is not None:
                loop.call_soon_threadsafe(progress, at)

        stop = threading.Event()
        unpacking = self._unpackers.run(self._layers.unpack, self._blobs.path(blob), diff_id, stop, report)
        return await self._await_unpacking(unpacking, stop.set, blob)

    async def prepare_arriving(self, arriving: GrowingFile, digest: str, diff_id: str) -> Unpacked | None:
        """The content of a blob that is still written, for `unpack` or `discard`.

        None if too many blobs are unpacked in this way, or after a failure: the whole blob will show the reason.
        """
        if self._following == limits.ARRIVING_PARALLEL:
            arriving.close()
            return None
        stop = threading.Event()

        def halt() -> None:
            stop.set()
            arriving.end(whole=False)

        self._following += 1
        try:
            return await self._await_unpacking(
                self._followers.run(self._layers.unpack_arriving, arriving, digest, diff_id, stop), halt, diff_id
            )
        except ShoalError, OSError:
            return None
        finally:
            self._following -= 1

    async def _await_unpacking(
        self, unpacking: Coroutine[Any, Any, Unpacked], halt: Callable[[], None], name: str
    ) -> Unpacked:
        """The result of a thread. `halt` tells the thread to end soon."""

        async def work() -> Unpacked | Exception:
            try:
                return await unpacking
            except Exception as error:  # noqa: BLE001 - handed to the caller, who judges the error
                return error

        task = self._owner.spawn(work(), name=f"unpack {name[:19]}")
        try:
            result = await asyncio.shield(task)
        except asyncio.CancelledError:
            # The thread reads a blob pinned by this ingestion: the thread has to end first.
            halt()
            await asyncio.wait([task])
            if not task.cancelled() and isinstance(late := task.result(), Unpacked):
                self.discard(late.directory)
            raise
        if isinstance(result, Exception):
            raise result
        return result
