"""Where the published ports of this host lead, derived service by service. Pure."""

from collections.abc import Callable, Collection, Mapping, Sequence
from functools import partial

from api.types.dataplane import Overlay, OverlayPort, OverlayService
from base.incremental import Merged, Seen
from worker.engine.networks import model
from worker.engine.networks.firewall.gaterules import HostPort
from worker.engine.networks.firewall.rules import ANY
from worker.engine.networks.listenaddresses import HostAddresses, listen_address, listener_number, resolve_addresses
from worker.engine.networks.model import SandboxRecord
from worker.engine.networks.overlay.loadbalancer import Entrance, Publications, Target
from worker.engine.networks.overlay.state import serving_addresses
from worker.engine.networks.proxy.table import Entry

ListenAddresses = Callable[[OverlayPort], Sequence[str]]
"""The addresses of this host at which a port answers (`listenaddresses.resolve_addresses`)."""


def _any_address(port: OverlayPort) -> Sequence[str]:
    return (ANY,)


def ingress_targets(services: Collection[OverlayService]) -> dict[Entrance, list[Target]]:
    """The ingress sandbox's targets for each port: all serving tasks on all nodes. This includes proxied ports: when a
    port becomes proxied, some connections may still be on their way to the ingress sandbox."""
    return {
        (port.protocol, port.published): [(address, port.target) for address in serving_addresses(service)]
        for service in services
        for port in service.entrances
        if not service.local_only
    }


def host_targets(
    services: Collection[OverlayService],
    local: Mapping[str, str],
    ingress_sandbox: str,
    addresses: ListenAddresses = _any_address,
) -> dict[Entrance, list[Target]]:
    """The host's targets for each port.

    Args:
        local: addresses on this host's gateway bridge by task name.
        ingress_sandbox: the ingress sandbox's address on that bridge; empty without an ingress sandbox.
    """
    by_entrance: dict[Entrance, list[Target]] = {}
    for service in services:
        here = [local[task.name] for task in service.tasks if task.serving and task.name in local]
        reachable = bool(ingress_sandbox and serving_addresses(service))
        for port in service.entrances:
            targets: list[Target] = [(address, port.target) for address in here]
            if not targets and reachable and not service.local_only:
                targets = [(ingress_sandbox, port.published)]
            if port.proxied:
                if reachable:
                    continue
                targets = []
            for address in addresses(port):
                if address == ANY:
                    by_entrance[port.protocol, port.published] = targets
                elif ":" not in address:
                    by_entrance[port.protocol, port.published, address] = targets
    return by_entrance


def host_port_of(entrance: Entrance) -> HostPort:
    return HostPort(entrance[0], ANY if len(entrance) == 2 else entrance[2], entrance[1])


def proxy_entries(
    services: Collection[OverlayService], local: str, addresses: ListenAddresses = _any_address
) -> dict[int, Entry]:
    """The proxy's targets, by the number of the listening socket. `local`: this node's underlay address.

    Services whose tasks are to see each client's own address get no IPv6 connections: the proxy can't keep the
    address."""
    entries: dict[int, Entry] = {}
    for service in services:
        entrances = [
            (address, port)
            for port in service.entrances
            if port.protocol == "tcp"
            for address in addresses(port)
            if port.proxied or (":" in address and not service.local_only)
        ]
        if not entrances:
            continue
        near = tuple(task.address for task in service.tasks if task.serving and task.node == local)
        far = tuple(task.address for task in service.tasks if task.serving and task.node != local)
        for address, port in entrances:
            entries[listener_number((address, port.published))] = Entry(port.target, near, far, plain=not port.proxied)
    return entries


def udp_gone(before: Publications, after: Publications) -> set[str]:
    """Addresses that a UDP port led to before, but no longer."""
    return {
        address
        for entrance, targets in before.items()
        if entrance[0] == "udp"
        for address, port in targets
        if (address, port) not in after.get(entrance, ())
    }


def udp_opened(before: Publications, after: Publications) -> set[int]:
    """UDP ports that have targets now, and had none before. The kernel may track flows that end at the port itself."""
    return {
        entrance[1]
        for entrance, targets in after.items()
        if entrance[0] == "udp" and targets and not before.get(entrance)
    }


def gateway_bridge_address(sandbox: SandboxRecord) -> str:
    """The address on the gateway bridge, if any."""
    return next(
        (endpoint.address for endpoint in sandbox.endpoints if endpoint.network_name == model.GATEWAY_NETWORK), ""
    )


class MeshPlan:
    """The results of the functions above for all services. An update takes time only for what has changed."""

    def __init__(self) -> None:
        self.published: dict[str, OverlayService] = {}
        """The services with ports, by key."""
        self.routed: dict[str, OverlayService] = {}
        """The services with HTTP routes."""
        self.tasks: Merged[str, None] = Merged()
        """Addresses of all tasks behind published ports, serving or not."""
        self.sandbox: Merged[Entrance, list[Target]] = Merged()
        self.host: Merged[Entrance, list[Target]] = Merged()
        self.proxied: Merged[int, Entry] = Merged()
        self.reserved: Merged[tuple[str, str, int], None] = Merged()
        """(protocol, address, port)"""
        self._services: Seen[OverlayService] = Seen()
        self._sandboxes: Seen[SandboxRecord] = Seen()
        self._local: Merged[str, str] = Merged()
        self._service_of_task: Merged[str, str] = Merged()
        self._context: tuple[Overlay, HostAddresses, str] | None = None
        self._outdated: set[str] = set()
        """Services that `update_host` has to derive again."""

    def update_services(self, services: Mapping[str, OverlayService]) -> None:
        """Update what depends only on the services of the ingress network."""
        for key, service in self._services.changes(services).items():
            published = [service] if service is not None and service.entrances else []
            if published:
                self.published[key] = published[0]
            else:
                self.published.pop(key, None)
            if service is not None and service.http:
                self.routed[key] = service
            else:
                self.routed.pop(key, None)
            tasks = [task for published_port in published for task in published_port.tasks]
            self.tasks.put(key, {task.address: None for task in tasks})
            self._service_of_task.put(key, {task.name: key for task in tasks})
            self.sandbox.put(key, ingress_targets(published))
            self._outdated.add(key)

    def update_host(
        self, ingress: Overlay, host: HostAddresses, sandboxes: Mapping[str, SandboxRecord], ingress_sandbox: str
    ) -> None:
        """Update `host`, `proxied` and `reserved`. `ingress_sandbox`: as for `host_targets`."""
        if self._context != (context := (ingress, host, ingress_sandbox)):
            self._context = context
            self._outdated |= self.published.keys()
        for container_id, sandbox in self._sandboxes.changes(sandboxes).items():
            address = (
                gateway_bridge_address(sandbox) if sandbox is not None and container_id != model.INGRESS_SANDBOX else ""
            )
            self._local.put(container_id, {sandbox.container_name: address} if sandbox is not None and address else {})
        owners = self._service_of_task.values
        self._outdated |= {owners[name] for name in self._local.take_changed() if name in owners}
        listen_addresses = partial(resolve_addresses, ingress=ingress, host=host)
        while self._outdated:
            key = self._outdated.pop()
            published = [self.published[key]] if key in self.published else []
            targets = host_targets(published, self._local.values, ingress_sandbox, listen_addresses)
            proxied = proxy_entries(published, ingress.local, listen_addresses)
            reserved = map(host_port_of, targets)
            self.host.put(key, targets)
            self.proxied.put(key, proxied)
            self.reserved.put(
                key, dict.fromkeys([*reserved, *(("tcp", *listen_address(proxy_key)) for proxy_key in proxied)])
            )
        for unused in (self._service_of_task, self.proxied, self.reserved):
            unused.take_changed()
