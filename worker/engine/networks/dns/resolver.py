"""Keeps the DNS process up to date with the containers of this host and the services of the swarm."""

from contextlib import suppress
from pathlib import Path

from worker.engine.networks.config import NetworkConfig
from worker.engine.networks.dns.files import host_servers, upstreams_of
from worker.engine.networks.dns.protocol import SetContainer, SetService
from worker.engine.networks.dns.serverlink import DnsServers
from worker.engine.networks.model import SandboxRecord
from worker.engine.networks.overlay.overlays import Overlays
from worker.engine.networks.sandbox import plan as sandbox_plan
from worker.engine.networks.sandbox.store import SandboxStore
from worker.engine.networks.store import NetworkStore


class EmbeddedResolver:
    """One per controller."""

    def __init__(
        self, catalog: NetworkStore, sandboxes: SandboxStore, config: NetworkConfig, overlays: Overlays, run: Path
    ) -> None:
        self._catalog = catalog
        self._sandbox_store = sandboxes
        self._config = config
        self._overlays = overlays
        self._host_servers = host_servers(config)
        self._servers = DnsServers(run, run / "netns", self._update_all, self.refresh)
        overlays.on_services = lambda keys: self._servers.update(keys, self._service_update)
        sandboxes.on_change = lambda container_id: self._servers.update((container_id,), self._container_update)
        self.begin_handover = self._servers.begin_handover
        self.finish_handover = self._servers.finish_handover
        self.close = self._servers.close

    def expect(self) -> None:
        """A container will need the DNS process soon."""
        with suppress(OSError):  # the container's start reports it
            self._servers.start_process()

    async def serve(self, record: SandboxRecord) -> None:
        """Start a server in the sandbox's namespace, in place of an earlier server."""
        gateway = record.way_out.gateway if record.gateway_dns and record.way_out is not None else ""
        await self._servers.start(record.container_id, Path(record.netns), gateway)

    async def stop(self, record: SandboxRecord) -> None:
        """Idempotent."""
        if record.owned:
            await self._servers.stop(Path(record.netns))

    async def stop_server(self, record: SandboxRecord) -> None:
        """Stop the server of a container that runs on without a DNS server. Idempotent."""
        await self._servers.stop_server(Path(record.netns))

    def refresh(self) -> None:
        """Update the containers' upstream servers if those of the host have changed."""
        if (now := host_servers(self._config)) != self._host_servers:
            self._host_servers = now
            self._servers.update(self._sandbox_store.by_container(), self._container_update)

    def _update_all(self) -> None:
        self._servers.update(self._overlays.state.services, self._service_update)
        self._servers.update(self._sandbox_store.by_container(), self._container_update)

    def _service_update(self, key: str) -> SetService:
        return SetService(key, self._overlays.state.services.get(key))

    def _container_update(self, container_id: str) -> SetContainer:
        record = self._sandbox_store.get(container_id)
        if record is None:
            return SetContainer(container_id, None)
        servers = upstreams_of(record, self._config) if record.embedded_dns and record.way_out is not None else ()
        return SetContainer(container_id, record, sandbox_plan.needs_dns(record, self._catalog), tuple(servers))
