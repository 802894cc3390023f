"""Disk usage by images, containers and volumes (`docker system df`).

Sizes of layers are in the records of images. Containers and volumes may change at any moment, and are read.
"""

import asyncio
from collections.abc import Awaitable, Callable, Collection, Sequence
from pathlib import Path

import msgspec

from api.types.container import ContainerSummary
from api.types.disk import DiskUsage
from api.types.image import ImageSummary
from worker.engine.builder.builder import Builder
from worker.engine.containers.engine import Containers
from worker.engine.files.root import Root
from worker.engine.files.sizes import tree_bytes
from worker.engine.images.service import ImageService
from worker.engine.volumes.store import VolumeStore


class Shared[T]:
    """Shares the result of running work among all callers who ask meanwhile."""

    def __init__(self, work: Callable[[], Awaitable[T]]) -> None:
        self._work = work
        self._result: asyncio.Future[T] | None = None

    async def __call__(self) -> T:
        if self._result is not None:
            return await asyncio.shield(self._result)
        result: asyncio.Future[T] = asyncio.get_running_loop().create_future()
        self._result = result
        try:
            result.set_result(await self._work())
        except Exception as error:  # noqa: BLE001 - raised right below, here and for all waiting callers
            result.set_exception(error)
        finally:
            self._result = None
            result.cancel()  # without result and error, this call was cancelled
        return result.result()


class Usage:
    """Satisfies `api.server.routers.disk.DiskBackend`."""

    def __init__(self, images: ImageService, containers: Containers, volumes: VolumeStore, builder: Builder) -> None:
        self._images = images
        self._containers = containers
        self._of_images = Shared(self._reckon_images)
        self._of_containers = Shared(self._reckon_containers)
        self._of_volumes = Shared(volumes.with_usage)
        self._of_builds = Shared(builder.records)

    async def of(self, kinds: Collection[str]) -> DiskUsage:
        """See `DiskBackend`."""
        layers = self._images.store.index.layers.values()
        builds = await self._of_builds() if "build-cache" in kinds else None
        return DiskUsage(
            layers_size=sum(layer.size for layer in layers) if "image" in kinds else 0,
            images=await self._of_images() if "image" in kinds else None,
            containers=await self._of_containers() if "container" in kinds else None,
            volumes=await self._of_volumes() if "volume" in kinds else None,
            builder_size=sum(record.size for record in builds or () if not record.shared),
            build_cache=builds,
        )

    async def _reckon_images(self) -> list[ImageSummary]:
        return list(self._images.list({}, shared=True))

    async def _reckon_containers(self) -> list[ContainerSummary]:
        index = self._images.store.index
        containers = await self._containers.list(all=True)
        written = await self._measure_sizes([self._containers.upper(container.id) for container in containers])
        images = {
            id: index.size(index.images[id])
            for id in {container.image_id for container in containers} & index.images.keys()
        }
        return [
            msgspec.structs.replace(container, size_rw=size, size_root_fs=size + images.get(container.image_id, 0))
            for container, size in zip(containers, written, strict=True)
        ]

    async def _measure_sizes(self, roots: Sequence[Root | Path]) -> list[int]:
        """A single thread for all: for many small directories quicker than a call for each."""
        return await self._images.store.disk.run(lambda: [tree_bytes([root]) for root in roots])
