"""Reading the records of images at start. A damaged image is left out, and what remains of the image is kept."""

import logging
import threading
from collections import Counter

import msgspec

from api.errors import InvalidArgument, ShoalError
from base.offload import Pool
from worker.engine.database.records import Records
from worker.engine.images import reference
from worker.engine.images.blobs import BlobStore
from worker.engine.images.layers import LayerStore
from worker.engine.images.model import (
    HOLDS,
    IMAGES,
    LAYERS,
    REFERENCES,
    HoldRecord,
    ImageConfig,
    ImageRecord,
    Index,
    LayerRecord,
    ReferenceRecord,
    stored_config,
)

log = logging.getLogger(__name__)


class IndexLoader(msgspec.Struct, frozen=True):
    """Fills the index of images from records and files."""

    records: Records
    blobs: BlobStore
    layers: LayerStore
    index: Index
    pins: Counter[str]
    disk: Pool

    async def read(self) -> None:
        index = self.index
        for layer in (await self.records.all(LAYERS, LayerRecord)).values():
            index.put_layer(layer)
        for record in (await self.records.all(IMAGES, ImageRecord)).values():
            config = await self.disk.run(self._config_of, record)
            if config is not None:
                index.put_image(record, config)
            else:
                self._keep_damaged_parts(record)
        references = await self.records.all(REFERENCES, ReferenceRecord)
        for key, value in references.items():
            if value.image in index.images and reference.is_normal(key):
                there = {platform: image for platform, image in value.platforms.items() if image in index.images}
                index.set_reference(key, msgspec.structs.replace(value, platforms=there if len(there) > 1 else {}))
        for hold in (await self.records.all(HOLDS, HoldRecord)).values():
            index.holds.setdefault(hold.image, set()).add(hold.holder)

    def _keep_damaged_parts(self, record: ImageRecord) -> None:
        """Keep the remaining parts of a damaged image: containers may stand on them, and a pull can use them."""
        chains = [chain for chain in record.chains if chain in self.index.layers]
        self.pins.update([record.id, *chains, *(self.index.layers[chain].blob for chain in chains)])

    def _config_of(self, record: ImageRecord) -> ImageConfig | None:
        """The image's configuration; None (and a line in the log) when a part of the image is missing."""
        for chain in record.chains:
            layer = self.index.layers.get(chain)
            if layer is None or not (self.layers.has(chain) or self._try_unpack_again(layer)):
                log.error("image dropped: layer is missing image=%s layer=%s", record.id, chain)
                return None
        try:
            config, left_out = stored_config(self.blobs.read(record.id))
        except (OSError, InvalidArgument) as error:
            log.error("image dropped: configuration is unreadable image=%s reason=%s", record.id, error)
            return None
        if left_out:
            log.warning("image has fields of a wrong type, which are left out image=%s fields=%s", record.id, left_out)
        return config

    def _try_unpack_again(self, layer: LayerRecord) -> bool:
        """Whether a layer with a lost directory could be unpacked from its blob."""
        try:
            done = self.layers.unpack(self.blobs.path(layer.blob), layer.diff_id, threading.Event())
            self.layers.install(done, layer.chain)
        except (OSError, ShoalError) as error:
            log.error("a lost layer can't be unpacked again layer=%s reason=%s", layer.chain, error)
            return False
        log.warning("a lost layer was unpacked again layer=%s", layer.chain)
        return True
