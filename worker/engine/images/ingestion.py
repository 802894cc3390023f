"""Building up an image in the store, layer by layer: the common part of pulls, loads, imports and builds.

Invariant: an ingestion pins each layer and blob before looking for it or writing it, until the ingestion ends.
"""

import hashlib
from collections import Counter
from collections.abc import Callable, Iterable, Sequence
from typing import NamedTuple, Protocol

from api.errors import InvalidArgument
from base.offload import Pool
from worker.engine.images.blobs import BlobStore
from worker.engine.images.layers import Unpacked, chain_id
from worker.engine.images.model import ImageConfig, Index, LayerRecord, parse_config
from worker.engine.images.reference import Reference

Progress = Callable[[int], None]
"""Called with how many compressed bytes were read so far."""


class Origin(NamedTuple):
    """How an image comes into the store. `Ingestion.register` describes the fields."""

    parent: str
    built: bool
    classic: bool
    later: bool
    received: bool
    platform: str
    documents: Sequence[str]
    for_tasks: bool


class LayerUnpacker(Protocol):
    """Makes layers of blobs, as seen by an ingestion (`unpacking.Unpacker`)."""

    async def unpack(
        self,
        ingestion: Ingestion,
        parent: str,
        blob: str,
        diff_id: str,
        progress: Progress | None,
        ready: Unpacked | None,
    ) -> LayerRecord: ...


class LayerStore(Protocol):
    """The store, as seen by an ingestion (`store.ImageStore`)."""

    pins: Counter[str]
    disk: Pool
    blobs: BlobStore
    index: Index

    @property
    def unpacker(self) -> LayerUnpacker: ...

    async def register(
        self,
        ingestion: Ingestion,
        raw: bytes,
        config: ImageConfig,
        references: Iterable[Reference],
        origin: Origin,
    ) -> str: ...


class Ingestion:
    """Builds up an image, layer by layer, lowest first. Its layers and blobs are safe from collection until the end."""

    def __init__(self, store: LayerStore) -> None:
        self._store = store
        self.layers: list[LayerRecord] = []
        self.pin_keys: list[str] = []

    def pin(self, key: str) -> None:
        """Keep a blob (by digest) or a layer (by chain id) until the ingestion ends."""
        self._store.pins[key] += 1
        self.pin_keys.append(key)

    async def put(self, data: bytes) -> str:
        """Keep a small blob; returns its digest."""
        self.pin("sha256:" + hashlib.sha256(data).hexdigest())
        return await self._store.disk.run(self._store.blobs.put, data)

    @property
    def chain(self) -> str:
        """Chain id of the layers so far."""
        return self.layers[-1].chain if self.layers else ""

    def reuse_layer(self, diff_id: str) -> bool:
        """Take the next layer from the store, if the store has the layer."""
        chain = chain_id(self.chain, diff_id)
        record = self._store.index.layers.get(chain)
        if record is None:
            return False
        self.pin(chain)
        self.pin(record.blob)
        self.layers.append(record)
        return True

    async def add_layer(
        self, blob: str, diff_id: str = "", progress: Progress | None = None, ready: Unpacked | None = None
    ) -> LayerRecord:
        """Unpack a blob of the store as the next layer.

        Args:
            diff_id: the layer's id in the image's configuration; "" takes any layer.
            progress: compressed bytes read so far; called on the event loop.
            ready: the blob's unpacked content, to be used or discarded.
        """
        self.layers.append(await self.unpack(self.chain, blob, diff_id, progress, ready))
        return self.layers[-1]

    async def unpack(
        self, parent: str, blob: str, diff_id: str, progress: Progress | None = None, ready: Unpacked | None = None
    ) -> LayerRecord:
        """Unpack a blob on top of chain `parent`, also before the parent is unpacked; see `add_layer`."""
        self.pin(blob)
        return await self._store.unpacker.unpack(self, parent, blob, diff_id, progress, ready)

    async def register(
        self,
        raw: bytes,
        references: Iterable[Reference] = (),
        parent: str = "",
        *,
        named: bool = True,
        built: bool = False,
        classic: bool = False,
        later: bool = False,
        received: bool = False,
        platform: str = "",
        documents: Sequence[str] = (),
        for_tasks: bool = False,
    ) -> str:
        """Make the image known; durable on return, unless the build that needs the image writes it down at its end
        (`ImageStore.write_down`). Returns its id.

        Args:
            named: the configuration names the layers, as an image's does.
            built: see `ImageRecord`. Such an image is written down later.
            classic: see `ImageRecord`.
            later: the image is written down later: a build takes it from a cache.
            received: the image came with its names; nobody has tagged the image here.
            platform: the names are those of an index, which has the image for this platform.
            documents: blobs that go along with the names; see `ReferenceRecord`.
            for_tasks: see `ImageRecord`. An image that a user has asked for before stays the user's.

        Raises InvalidArgument if the configuration names other layers.
        """
        config = parse_config(raw)
        if named and config.rootfs.diff_ids != [layer.diff_id for layer in self.layers]:
            raise InvalidArgument("image configuration and layers do not match")
        origin = Origin(
            parent=parent,
            built=built,
            classic=classic,
            later=built or later,
            received=received,
            platform=platform,
            documents=documents,
            for_tasks=for_tasks,
        )
        return await self._store.register(self, raw, config, references, origin)
