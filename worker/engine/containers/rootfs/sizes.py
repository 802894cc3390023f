"""How much disk a container takes: its writable layer, and all layers together."""

from __future__ import annotations

from api.errors import NotFound
from worker.engine.containers.deps import Kit
from worker.engine.containers.model import ContainerRecord
from worker.engine.files.sizes import tree_bytes


class Sizes:
    def __init__(self, kit: Kit) -> None:
        self._kit = kit

    async def of(self, record: ContainerRecord) -> tuple[int, int]:
        """(bytes in the writable layer, bytes of everything)."""
        writable = await self._kit.disk.run(tree_bytes, [self._kit.layout.upper(record.id)])
        try:
            image = await self._kit.images.resolve(record.image_id)
        except NotFound:
            return writable, writable
        return writable, writable + await self._kit.disk.run(tree_bytes, list(image.layers))
