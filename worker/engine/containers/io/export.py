"""GET /containers/{id}/export: the merged root as a tar stream."""

from collections.abc import AsyncIterator, Iterator
from pathlib import Path

from worker.engine.containers.deps import Deps
from worker.engine.containers.rootfs.inroot import make_working_directory
from worker.engine.containers.rootfs.rootfs import Rootfs
from worker.engine.containers.store import Container
from worker.engine.files.root import Root
from worker.engine.files.tarwriter import Tree
from worker.engine.idmap import SAME, IdMap


class Exporter:
    def __init__(self, deps: Deps, rootfs: Rootfs) -> None:
        self._deps = deps
        self._rootfs = rootfs

    async def export(self, ref: str) -> AsyncIterator[bytes]:
        """The tar in pieces. Raises NotFound before the first of them."""
        container = self._deps.store.get(ref)
        image = await self._deps.images.resolve(container.record.image_id)
        return self._stream_archive(container, list(image.layers))

    async def _stream_archive(self, container: Container, layers: list[Path]) -> AsyncIterator[bytes]:
        remap = self._deps.remap_of(container.record)
        async with self._rootfs.hold_mounted(container.id, layers, remap) as root:
            await self._deps.disk.run(make_working_directory, container.record, root, remap)
            pieces = tar_tree(root, remap.ids)
            while piece := await self._deps.disk.run(next, pieces, b""):
                yield piece
        self._deps.events.publish("container", "export", container.id, container.attributes())


def tar_tree(root: Root, ids: IdMap = SAME) -> Iterator[bytes]:
    """A tar of everything in `root` on its own file system, in pieces; blocking."""
    with root.open_top() as top:
        yield from Tree(top, one_device=True, ids=ids).pieces()
