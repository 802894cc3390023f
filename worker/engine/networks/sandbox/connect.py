"""Changes of a container's networks while the container runs."""

from __future__ import annotations

from collections.abc import Callable

from api.types.endpoint import EndpointSettings
from worker.engine.database.records import Put
from worker.engine.networks import endpoints, model, validate
from worker.engine.networks.deps import Kit
from worker.engine.networks.model import SandboxRecord
from worker.engine.networks.ports import mapper as port_mapper
from worker.engine.networks.sandbox import plan as sandbox_plan
from worker.engine.networks.sandbox import views
from worker.engine.networks.sandbox.join import Places


class LiveEndpoints:
    """Connects and disconnects, under the controller's locks."""

    def __init__(self, kit: Kit, places: Places, moved: Callable[[SandboxRecord], None]) -> None:
        """`moved`: called with each container after a change of endpoints."""
        self._kit = kit
        self._places = places
        self._moved = moved

    async def rename(self, container_id: str, name: str) -> None:
        """See `parts.Networks.rename`."""
        async with self._kit.turns.of(container_id), self._kit.changes:
            record = self._kit.book.get(container_id)
            if record is None or record.container_name == name:
                return
            record = endpoints.renamed(record, name)
            await self._kit.records.write(Put(model.SANDBOXES, record.id, record), fleeting=True)
            self._kit.book.remember(record)

    async def connect(self, container_id: str, network: str, settings: EndpointSettings) -> EndpointSettings:
        """See `parts.Networks.connect`."""
        validate.check_settings(settings)
        async with self._kit.turns.of(container_id), self._kit.changes:
            before = self._kit.book.running(container_id)
            joined = self._kit.catalog.resolve(network)
            record = port_mapper.led_on(sandbox_plan.connected(before, joined, settings, self._kit.catalog))
            record = await self._places.join(record, before)
        self._moved(record)
        self._kit.tell("connect", joined, container_id)
        return views.endpoint_view(record.endpoints[len(before.endpoints)])

    async def disconnect(self, container_id: str, network: str, *, force: bool = False) -> None:
        """See `parts.Networks.disconnect`. Published ports of the removed endpoint lead to a remaining endpoint from
        then on, if possible. `force` makes no difference: the endpoint is removed in any case."""
        async with self._kit.turns.of(container_id), self._kit.changes:
            record = self._kit.book.running(container_id)
            left = self._kit.catalog.resolve(network)
            rest = sandbox_plan.disconnected(record, left, self._kit.catalog)
            await self._places.leave(record, port_mapper.led_on(rest))
        self._moved(record)
        self._kit.tell("disconnect", left, container_id)
