"""How much disk a container takes: its writable layer, and all layers together."""

from api.errors import NotFound
from worker.engine.containers.deps import Deps
from worker.engine.containers.model import ContainerRecord
from worker.engine.files.sizes import tree_bytes


class Sizes:
    def __init__(self, deps: Deps) -> None:
        self._deps = deps

    async def written(self, record: ContainerRecord) -> int:
        """Bytes in the writable layer."""
        return await self._deps.disk.run(tree_bytes, [self._deps.layout.upper(record.id)])

    async def of(self, record: ContainerRecord) -> tuple[int, int]:
        """(bytes in the writable layer, bytes of everything)."""
        writable = await self.written(record)
        try:
            image = await self._deps.images.resolve(record.image_id)
        except NotFound:
            return writable, writable
        return writable, writable + await self._deps.disk.run(tree_bytes, list(image.layers))
