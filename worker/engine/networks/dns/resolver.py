"""The DNS servers of containers. Each answers with names of the swarm and of this host, on the container's networks
only."""

from __future__ import annotations

from collections.abc import Sequence
from pathlib import Path

from worker.engine.networks.config import NetworkConfig
from worker.engine.networks.dns.files import upstreams
from worker.engine.networks.dns.lookup import LookupRequest, LookupResponse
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
        self._servers = DnsServers(run)

    async def serve(self, record: SandboxRecord) -> None:
        """Start a server in the sandbox's namespace, in place of an earlier server."""
        container_id = record.container_id
        await self._servers.start(record.id, Path(record.netns), lambda request: self._respond(container_id, request))

    async def stop(self, record: SandboxRecord) -> None:
        """Idempotent."""
        await self._servers.stop(record.id)

    async def withdraw(self, record: SandboxRecord) -> None:
        """Stop the server of a container that runs on without a DNS server. Idempotent."""
        await self._servers.withdraw(record.id, Path(record.netns))

    async def close(self) -> None:
        await self._servers.close()

    def _respond(self, container_id: str, request: LookupRequest) -> LookupResponse:
        addresses = self._lookup(container_id, request.name) if request.name else None
        name = self._reverse(container_id, request.address) if request.address else None
        known = addresses is not None or name is not None
        return LookupResponse(request.number, addresses, name, [] if known else list(self._upstreams(container_id)))

    def _named(self, container_id: str) -> SandboxRecord | None:
        """The container's endpoint now; none on the default bridge, where containers have no names."""
        now = self._sandbox_store.get(container_id)
        return now if now is not None and sandbox_plan.needs_dns(now, self._catalog) else None

    def _lookup(self, container_id: str, name: str) -> list[str] | None:
        now = self._named(container_id)
        if now is None:
            return None
        # The managers' response counts first. This host alone knows a task that is just starting.
        found = self._overlays.lookup(now, name)
        return found or self._sandbox_store.names.lookup(now, name) or found

    def _reverse(self, container_id: str, address: str) -> str | None:
        now = self._named(container_id)
        if now is None:
            return None
        return self._overlays.reverse(now, address) or self._sandbox_store.names.reverse(now, address)

    def _upstreams(self, container_id: str) -> Sequence[str]:
        now = self._sandbox_store.get(container_id)
        if now is None or now.way_out is None:
            return ()
        return upstreams(now, self._config)
