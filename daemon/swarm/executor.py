"""The engine as the swarm's executor sees it."""

from __future__ import annotations

import contextlib

from api.errors import Conflict, NotFound
from daemon.engine import Engine
from worker.engine.images.store import ImageStore
from worker.engine.interfaces import ImageView
from worker.engine.registry.registries import Registries
from worker.exec.adapter import EngineAdapter, Reach
from worker.exec.containerconfig import TASK_ID_LABEL


class EngineImages:
    """Satisfies `worker.exec.images.ImageApi`: the store finds images, registries have new ones."""

    def __init__(self, store: ImageStore, registries: Registries) -> None:
        self._store = store
        self.pull = registries.pull

    async def resolve(self, reference: str) -> ImageView:
        return await self._store.resolve(reference)


def task_engine(engine: Engine, reach: Reach, *, options: bool) -> EngineAdapter:
    """What runs this node's tasks. For `reach` and `options` see `EngineAdapter`."""
    images = EngineImages(engine.store, engine.registries)
    adapter = EngineAdapter(engine.containers, images, engine.volumes, engine.networks, reach, options=options)
    engine.containers.secret_mounts.source = adapter.files_of
    return adapter


async def remove_task_containers(engine: Engine) -> None:
    """Remove every container of a swarm task, and the swarm's networks: this node left its swarm."""
    for summary in await engine.containers.list(all=True, filters={"label": [TASK_ID_LABEL]}):
        with contextlib.suppress(NotFound):
            try:
                await engine.containers.remove(summary.id, force=True, volumes=True)
            except Conflict:  # somebody else is removing the container
                await engine.containers.waiter(summary.id, "removed")
    await engine.networks.forget_swarm()
