"""The engine as the swarm's executor sees it."""

import contextlib

from api.errors import Conflict, NotFound
from api.types.container import TASK_ID_LABEL
from daemon.engine import Engine
from worker.exec.adapter import EngineAdapter, Reach
from worker.exec.filledpaths import FilledPaths
from worker.exec.images import ImageApi


def task_engine(engine: Engine, images: ImageApi, reach: Reach, *, options: bool) -> EngineAdapter:
    """What runs this node's tasks. For `reach` and `options` see `EngineAdapter`."""
    filled_paths = FilledPaths(engine.volumes.root.with_name("filled-paths"))
    adapter = EngineAdapter(
        engine.containers, images, engine.volumes, engine.networks, reach, filled_paths=filled_paths, options=options
    )
    engine.containers.secret_mounts.source = adapter.files_of
    engine.containers.secret_env.source = adapter.variables_of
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
