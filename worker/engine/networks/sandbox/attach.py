"""Attaches a container to its networks when it starts, and detaches it when it exits."""

from collections.abc import Callable, Sequence
from functools import partial
from pathlib import Path

from msgspec.structs import replace

from api.errors import Conflict
from base.histogram import DurationHistogram
from worker.engine.interfaces import NetworkRequest, Sandbox
from worker.engine.networks import validate
from worker.engine.networks.deps import Deps
from worker.engine.networks.dns.files import has_host_only_servers
from worker.engine.networks.model import NetworkRecord, SandboxRecord
from worker.engine.networks.overlay.attachments import Attachments
from worker.engine.networks.sandbox import plan as sandbox_plan
from worker.engine.networks.sandbox import views
from worker.engine.networks.sandbox.join import Joiner
from worker.engine.networks.sandbox.release import Releaser
from worker.engine.networks.service import NetworkService


class Attacher:
    """One per controller."""

    def __init__(
        self,
        deps: Deps,
        namespaces: Path,
        administration: NetworkService,
        attachments: Attachments,
        leaving: Releaser,
        joiner: Joiner,
        moved: Callable[[SandboxRecord], None],
    ) -> None:
        """
        Args:
            namespaces: the directory for the containers' network namespaces.
            moved: called with each container that has come or gone.
        """
        self.attached, self.detached = DurationHistogram(), DurationHistogram()
        self._deps = deps
        self._namespaces = namespaces
        self._administration = administration
        self._attachments = attachments
        self._leaving = leaving
        self._joiner = joiner
        self._moved = moved

    async def attach(self, request: NetworkRequest, placed: Callable[[Sandbox], None] = lambda _: None) -> Sandbox:
        """See `interfaces.Networks.attach`."""
        async with self._deps.turns.of(request.container_id):
            await self._detach(request.container_id)
            # A container that starts again has its address again: others may have looked it up only once.
            await self._leaving.over(request.container_id)
            try:
                with self.attached.measure():
                    return await self._attach(await self._attachments.attach(request), placed)
            finally:
                self._attachments.finish_start(request.container_id)

    async def _attach(self, request: NetworkRequest, placed: Callable[[Sandbox], None]) -> Sandbox:
        record = await self._allocate_or_wait(request)
        if has_host_only_servers(record, self._deps.config):
            record = replace(record, embedded_dns=True)
        record = await self._joiner.join(
            record, userns=request.userns, placed=lambda endpoint: placed(views.to_view(endpoint))
        )
        self._moved(record)
        self._emit_disconnects("connect", record)
        return views.to_view(record)

    async def _allocate_or_wait(self, request: NetworkRequest) -> SandboxRecord:
        """Allocate the addresses. Wait for an address if its last container is just leaving."""
        check = partial(validate.check, request, self._deps.catalog, self._deps.config, stored=True)
        networks = check()
        if await self._administration.make_gateway(networks):
            networks = check()  # with the new bridge
        try:
            return self._allocate_addresses(request, networks)
        except Conflict:
            if not self._leaving.has_pending:
                raise
            await self._leaving.over()
            return self._allocate_addresses(request, networks)

    def _allocate_addresses(self, request: NetworkRequest, networks: Sequence[NetworkRecord]) -> SandboxRecord:
        files_of = ""
        if request.mode.startswith("container:"):
            other = self._deps.sandboxes.find(request.mode.partition(":")[2])
            files_of = (other.files_of or other.directory) if other else ""
        return sandbox_plan.plan_sandbox(request, networks, self._deps.catalog, self._namespaces, files_of)

    async def detach(self, container_id: str) -> None:
        """See `interfaces.Networks.detach`. Ports and namespace are gone on return."""
        async with self._deps.turns.of(container_id):
            with self.detached.measure():
                await self._detach(container_id)

    async def _detach(self, container_id: str) -> None:
        record = self._deps.sandboxes.get(container_id)
        if record is None:
            return
        await self._joiner.leave(record, wait=False)
        self._attachments.tidy()
        self._moved(record)
        self._emit_disconnects("disconnect", record)

    def _emit_disconnects(self, action: str, record: SandboxRecord) -> None:
        """Publish an event for each endpoint. An overlay has no name to report once the managers have taken the overlay
        away."""
        for endpoint in record.endpoints:
            if (network := self._deps.catalog.networks.get(endpoint.network_id)) is not None:
                self._deps.emit(action, network, record.container_id)
