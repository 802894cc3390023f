"""The sandboxes of this host, in memory.

Invariant: the names that DNS answers always match the sandboxes.
"""

from collections.abc import Callable, Collection, Mapping
from ipaddress import IPv4Address, IPv6Address

from api.errors import NotFound
from base.ids import with_prefix
from worker.engine.interfaces import Sandbox
from worker.engine.networks.dns.table import NameTable
from worker.engine.networks.model import SandboxRecord
from worker.engine.networks.sandbox import views
from worker.engine.networks.store import NetworkStore


class SandboxStore:
    """The sandboxes by container. A container has at most one."""

    def __init__(self, catalog: NetworkStore) -> None:
        self._catalog = catalog
        self._by_container: dict[str, SandboxRecord] = {}
        self._views: dict[str, tuple[SandboxRecord, Sandbox]] = {}
        self.names = NameTable()
        self.on_change: Callable[[str], None] = lambda container_id: None

    def all(self) -> Collection[SandboxRecord]:
        return self._by_container.values()

    def by_container(self) -> Mapping[str, SandboxRecord]:
        """Sandboxes by container id: a live view."""
        return self._by_container

    def get(self, container_id: str) -> SandboxRecord | None:
        return self._by_container.get(container_id)

    def view_of(self, container_id: str) -> Sandbox | None:
        """What the container sees of its sandbox: the same object until the sandbox changes."""
        record = self._by_container.get(container_id)
        if record is None:
            return None
        known = self._views.get(container_id)
        if known is None or known[0] is not record:
            known = self._views[container_id] = record, views.to_view(record)
        return known[1]

    def require_running(self, container_id: str) -> SandboxRecord:
        """Raises NotFound if the container has none."""
        record = self._by_container.get(container_id)
        if record is None:
            raise NotFound(f"no network sandbox of container {container_id}")
        return record

    def find(self, ref: str) -> SandboxRecord | None:
        """The sandbox of a container, by the container's id, name or unique id prefix."""
        known = self._by_container
        named = (record.container_id for record in known.values() if record.container_name == ref.lstrip("/"))
        container_id = ref if ref in known else next(named, None) or next(iter(with_prefix(ref, known)), None)
        return known[container_id] if container_id else None

    def remember(self, record: SandboxRecord) -> None:
        """Add a sandbox, or replace the container's earlier sandbox."""
        old = self._by_container.get(record.container_id)
        if old:
            for endpoint in old.endpoints:
                self.names.remove(endpoint)
        self._by_container[record.container_id] = record
        for endpoint in record.endpoints:
            self.names.add(endpoint)
        self.on_change(record.container_id)

    def forget(self, record: SandboxRecord) -> None:
        """Remove a sandbox. Idempotent; a later sandbox of the same container stays."""
        if self._by_container.get(record.container_id) is record:
            del self._by_container[record.container_id]
            self._views.pop(record.container_id, None)
        for endpoint in record.endpoints:
            self.names.remove(endpoint)
        self.on_change(record.container_id)

    def add_restored(self, sandbox: SandboxRecord) -> None:
        """Add a sandbox of the daemon's last run, and allocate its addresses."""
        self.remember(sandbox)
        for endpoint in sandbox.endpoints:
            if endpoint.mac and not endpoint.overlay:
                self._catalog.macs.add((endpoint.network_id, endpoint.mac))
            if endpoint.address and endpoint.network_id in self._catalog.subnets:
                self._catalog.subnets[endpoint.network_id].used.add(IPv4Address(endpoint.address))
            if endpoint.address6 and endpoint.network_id in self._catalog.subnets6:
                self._catalog.subnets6[endpoint.network_id].used.add(IPv6Address(endpoint.address6))
