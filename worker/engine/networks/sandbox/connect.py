"""Changes of a container's networks while the container runs."""

from collections.abc import Callable

from api.types.endpoint import EndpointSettings
from worker.engine.database.records import Put
from worker.engine.networks import endpoints, model, validate
from worker.engine.networks.deps import Deps
from worker.engine.networks.model import SandboxRecord
from worker.engine.networks.ports import mapper as port_mapper
from worker.engine.networks.sandbox import plan as sandbox_plan
from worker.engine.networks.sandbox import views
from worker.engine.networks.sandbox.join import Joiner


class LiveEndpoints:
    """Connects and disconnects, under the controller's locks."""

    def __init__(self, deps: Deps, joiner: Joiner, moved: Callable[[SandboxRecord], None]) -> None:
        """`moved`: called with each container after a change of endpoints."""
        self._deps = deps
        self._joiner = joiner
        self._moved = moved

    async def rename(self, container_id: str, name: str) -> None:
        """See `interfaces.Networks.rename`."""
        async with self._deps.turns.of(container_id), self._deps.changes:
            record = self._deps.sandboxes.get(container_id)
            if record is None or record.container_name == name:
                return
            record = endpoints.rename_sandbox(record, name)
            await self._deps.records.write(Put(model.SANDBOXES, record.id, record), transient=True)
            self._deps.sandboxes.remember(record)

    async def connect(self, container_id: str, network: str, settings: EndpointSettings) -> EndpointSettings:
        """See `interfaces.Networks.connect`."""
        validate.check_settings(settings)
        async with self._deps.turns.of(container_id), self._deps.changes:
            before = self._deps.sandboxes.require_running(container_id)
            joined = self._deps.catalog.resolve(network)
            record = port_mapper.retarget_ports(sandbox_plan.with_network(before, joined, settings, self._deps.catalog))
            record = await self._joiner.join(record, before)
        self._moved(record)
        self._deps.emit("connect", joined, container_id)
        return views.endpoint_view(record.endpoints[len(before.endpoints)])

    async def disconnect(self, container_id: str, network: str, *, force: bool = False) -> None:
        """See `interfaces.Networks.disconnect`. Published ports of the removed endpoint lead to a remaining endpoint
        from then on, if possible. `force` makes no difference: the endpoint is removed in any case."""
        async with self._deps.turns.of(container_id), self._deps.changes:
            record = self._deps.sandboxes.require_running(container_id)
            left = self._deps.catalog.resolve(network)
            rest = sandbox_plan.without_network(record, left, self._deps.catalog)
            await self._joiner.leave(record, port_mapper.retarget_ports(rest))
        self._moved(record)
        self._deps.emit("disconnect", left, container_id)
