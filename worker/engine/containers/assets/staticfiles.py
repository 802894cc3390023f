"""The engine's operations on the directories of images: for the label `shoal.assets`, and for a deployment's plan."""

import contextlib
import os
from collections.abc import Sequence

from base.ids import hex_id
from worker.engine.containers.assets.copying import add_static_files
from worker.engine.containers.deps import Deps
from worker.engine.containers.rootfs import layered, treedigest
from worker.engine.containers.rootfs.rootfs import Rootfs


class StaticFiles:
    def __init__(self, deps: Deps, rootfs: Rootfs) -> None:
        self._deps = deps
        self._rootfs = rootfs

    async def add(self, ref: str, image: str, directories: Sequence[str]) -> int:
        """Copies them from another image into the writable layer of a container that has not started. Returns their
        number. Raises NotFound, and as `add_static_files`."""
        deps, container = self._deps, self._deps.store.get(ref)
        remap = deps.remap_of(container.record)
        async with container.lock, contextlib.AsyncExitStack() as stack:
            layers = await self._hold_layers(image, stack)
            own = await deps.images.resolve(container.record.image_id)
            root = await stack.enter_async_context(self._rootfs.hold_mounted(container.id, own.layers, remap))

            def copy() -> int:
                with remap.act_as_container_root():
                    return add_static_files(layers, root, directories, remap.ids)

            return await deps.disk.run(copy)

    async def find_missing_directories(self, image: str, paths: Sequence[str]) -> list[str]:
        """Those of the paths at which the image has no directory. Raises NotFound."""
        async with contextlib.AsyncExitStack() as stack:
            layers = await self._hold_layers(image, stack)
            entries = {path: await self._deps.disk.run(layered.resolve, layers, path) for path in paths}
        return [path for path, entry in entries.items() if entry is None or not entry.is_directory]

    async def digest_directory(self, image: str, path: str) -> str:
        """As `treedigest.digest_directory`. Raises NotFound."""
        async with contextlib.AsyncExitStack() as stack:
            return await self._deps.disk.run(treedigest.digest_directory, await self._hold_layers(image, stack), path)

    async def _hold_layers(self, name: str, stack: contextlib.AsyncExitStack) -> list[str]:
        images, holder = self._deps.images, f"static-files-{hex_id()[:12]}"
        image = await images.resolve(name)
        stack.push_async_callback(images.release, image.id, holder)
        await images.hold(image.id, holder, transient=True)
        return [os.fspath(layer) for layer in image.layers]
