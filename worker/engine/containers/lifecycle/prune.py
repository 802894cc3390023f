"""POST /containers/prune: removes every stopped container, unless a filter spares it."""

from collections.abc import Mapping, Sequence

from api.errors import Conflict, NotFound
from api.types.container import PruneReport
from api.wire.pruning import Pruning
from worker.engine.containers.deps import Deps
from worker.engine.containers.lifecycle.remove import Remover
from worker.engine.containers.rootfs.sizes import Sizes


class Pruner:
    def __init__(self, deps: Deps, remover: Remover, sizes: Sizes) -> None:
        self._deps = deps
        self._remover = remover
        self._sizes = sizes
        self._busy = False

    async def prune(self, filters: Mapping[str, Sequence[str]]) -> PruneReport:
        """The removed containers, and their written bytes. Raises InvalidArgument for an impossible filter, Conflict
        during another prune."""
        wanted = Pruning.parse(filters, self._deps.clock.now_ns())
        if self._busy:
            raise Conflict("a prune operation is already running")
        self._busy = True
        try:
            return await self._prune(wanted)
        finally:
            self._busy = False

    async def _prune(self, wanted: Pruning) -> PruneReport:
        gone: list[str] = []
        freed = 0
        for container in self._deps.store.all():
            record = container.record
            if container.live or record.hidden or not wanted.takes(record.created_ns, record.config.labels or {}):
                continue
            if record.is_prepared_task:  # its task would fail, and roll back an update
                continue
            size = await self._sizes.written(record)
            try:
                await self._remover.remove(record.id)
            except Conflict, NotFound:
                continue  # the container was started or removed meanwhile
            gone.append(record.id)
            freed += size
        self._deps.events.publish("container", "prune", "", {"reclaimed": str(freed)})
        return PruneReport(containers_deleted=gone or None, space_reclaimed=freed)
