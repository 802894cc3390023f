"""The managers' state of overlay networks, and the names, peers and backends that follow from it. Pure.

Invariant: names, peers and backends depend only on the networks and services here. `apply` keeps them up to date.
"""

from __future__ import annotations

from collections.abc import Iterable, Mapping

import msgspec

from api.types.dataplane import Overlay, OverlayChange, OverlayService, OverlayTask

_SHORT_ID = 12


class Effect(msgspec.Struct):
    """The differences that a change has made."""

    networks: dict[str, Overlay] = msgspec.field(default_factory=dict)
    """Made or changed, by id."""
    removed: dict[str, Overlay] = msgspec.field(default_factory=dict)
    services: list[tuple[OverlayService | None, OverlayService | None]] = msgspec.field(default_factory=list)
    """(before, after)"""

    @property
    def touched(self) -> set[str]:
        """Ids of all changed networks, except the removed networks."""
        ids = set(self.networks)
        for before, after in self.services:
            ids |= {entry.network_id for entry in (before, after) if entry is not None}
        return ids - set(self.removed)

    def __bool__(self) -> bool:
        return bool(self.networks or self.removed or self.services)


class OverlayNames:
    """Addresses by name and names by address, for each network. Names are case-insensitive."""

    def __init__(self) -> None:
        self._forward: dict[tuple[str, str], dict[str, list[str]]] = {}
        """(network id, name) to addresses by the object that has them."""
        self._backward: dict[tuple[str, str], str] = {}

    def add(self, service: OverlayService) -> None:
        for name, addresses in _names(service):
            self._forward.setdefault((service.network_id, name), {})[service.id] = addresses
        for address, name in _reverse(service):
            self._backward[service.network_id, address] = name

    def remove(self, service: OverlayService) -> None:
        for name, _ in _names(service):
            found = self._forward.get((service.network_id, name), {})
            found.pop(service.id, None)
            if not found:
                self._forward.pop((service.network_id, name), None)
        for address, _ in _reverse(service):
            self._backward.pop((service.network_id, address), None)

    def lookup(self, network_id: str, name: str) -> list[str] | None:
        """Addresses of a name; [] if none of its tasks runs now; None for an unknown name."""
        found = self._forward.get((network_id, name.lower()))
        return None if found is None else [address for addresses in found.values() for address in addresses]

    def reverse(self, network_id: str, address: str) -> str | None:
        return self._backward.get((network_id, address))


def serving(service: OverlayService) -> list[str]:
    """IPv4 addresses of the tasks that accept new connections."""
    return [task.address for task in service.tasks if task.serving]


def balanced(service: OverlayService) -> Iterable[tuple[str, tuple[str, ...]]]:
    """The service's VIPs (at most one for IPv4 and one for IPv6), each with the addresses of the serving tasks."""
    if service.vip:
        yield service.vip, tuple(serving(service))
    if service.vip6:
        yield service.vip6, tuple(task.address6 for task in service.tasks if task.serving and task.address6)


def addresses_of(task: OverlayTask) -> list[str]:
    """The task's IPv4 address, and its IPv6 address if the task has one."""
    return [task.address, *([task.address6] if task.address6 else [])]


def _names(service: OverlayService) -> Iterable[tuple[str, list[str]]]:
    """Each name once, with its addresses."""
    if not service.name:
        return
    addresses = [address for task in service.tasks if task.serving for address in addresses_of(task)]
    own = [vip for vip, _ in balanced(service)] or addresses
    names = dict.fromkeys(name.lower() for name in (service.name, *service.aliases))
    for name in names:
        yield name, own
        yield f"tasks.{name}", addresses
    hosts: dict[str, list[str]] = {}
    for task in service.tasks:
        if task.serving and task.hostname and task.hostname.lower() not in names:
            hosts.setdefault(task.hostname.lower(), []).extend(addresses_of(task))
    yield from hosts.items()
    for task in service.tasks:
        if task.serving:
            yield task.name.lower(), addresses_of(task)
            if task.container_id:
                yield task.container_id[:_SHORT_ID], addresses_of(task)


def _reverse(service: OverlayService) -> Iterable[tuple[str, str]]:
    for vip, _ in balanced(service) if service.name else ():
        yield vip, service.name
    for task in service.tasks:
        for address in addresses_of(task):
            yield address, task.name


class OverlayState:
    """The networks, and the services on each."""

    def __init__(self) -> None:
        self.index = 0
        self.networks: dict[str, Overlay] = {}
        self.services: dict[str, OverlayService] = {}
        self.names = OverlayNames()
        self._by_network: dict[str, dict[str, OverlayService]] = {}

    def apply(self, change: OverlayChange) -> Effect:
        """Apply a change. Services of unknown networks are left out."""
        effect = Effect()
        remove, remove_services = set(change.remove), set(change.remove_services)
        if change.complete:
            remove |= set(self.networks) - {network.id for network in change.update}
            remove_services |= set(self.services) - {service.key for service in change.update_services}
        for network_id in remove:
            network = self.networks.pop(network_id, None)
            if network is not None:
                effect.removed[network_id] = network
            remove_services |= set(self._by_network.get(network_id, {}))
        for network in change.update:
            if self.networks.get(network.id) != network:
                self.networks[network.id] = effect.networks[network.id] = network
        for key in remove_services:
            self._replace(effect, key, None)
        for service in change.update_services:
            if service.network_id in self.networks:
                self._replace(effect, service.key, service)
        self.index = change.index if change.complete else max(self.index, change.index)
        return effect

    def _replace(self, effect: Effect, key: str, after: OverlayService | None) -> None:
        before = self.services.get(key)
        if before == after:
            return
        effect.services.append((before, after))
        if before is not None:
            self.names.remove(before)
            del self.services[key]
            here = self._by_network[before.network_id]
            del here[key]
            if not here:
                del self._by_network[before.network_id]
        if after is not None:
            self.names.add(after)
            self.services[key] = after
            self._by_network.setdefault(after.network_id, {})[key] = after

    def on(self, network_id: str) -> Iterable[OverlayService]:
        """The services of a network."""
        return self._by_network.get(network_id, {}).values()

    def peers(self, network_id: str) -> dict[str, str]:
        """The nodes of all addresses on the network that belong to other hosts. Nodes that this host can't reach, for
        they have IPv6 and this host IPv4 between nodes, or the reverse, are left out."""
        network = self.networks.get(network_id)
        if network is None:
            return {}
        peers = {
            address: task.node
            for service in self.on(network_id)
            for task in service.tasks
            if task.node and task.node != network.local
            for address in addresses_of(task)
        }
        peers |= {endpoint.address: endpoint.node for endpoint in network.ingress_endpoints}
        ipv6 = ":" in network.local
        return {address: node for address, node in peers.items() if (":" in node) == ipv6}

    def backends(self, network_ids: Iterable[str]) -> dict[str, tuple[str, ...]]:
        """Addresses of the serving tasks by VIP, for all of these networks."""
        return {
            vip: targets
            for network_id in network_ids
            for service in self.on(network_id)
            for vip, targets in balanced(service)
        }

    def assigned(self, network_id: str, name: str, address: str) -> OverlayTask | None:
        """The task of this host to which the managers have assigned this address."""
        network = self.networks.get(network_id)
        for service in self.on(network_id):
            for task in service.tasks:
                if network is not None and (task.name, task.address, task.node) == (name, address, network.local):
                    return task
        return None

    def ingress(self) -> Overlay | None:
        return next((network for network in self.networks.values() if network.ingress), None)


def changed_backends(
    effect: Effect, network_ids: Iterable[str]
) -> tuple[Mapping[str, tuple[str, ...]], Mapping[str, tuple[str, ...]]]:
    """(before, after) of the VIPs that have changed on these networks."""
    wanted = set(network_ids)
    before: dict[str, tuple[str, ...]] = {}
    after: dict[str, tuple[str, ...]] = {}
    for old, new in effect.services:
        if old is not None and old.network_id in wanted:
            before.update(balanced(old))
        if new is not None and new.network_id in wanted:
            after.update(balanced(new))
    return before, after


def ended_tasks(effect: Effect, network_ids: Iterable[str]) -> set[str]:
    """Addresses on these networks that belonged to a task before the change, and belong to no task now."""
    wanted = set(network_ids)

    def held(services: Iterable[OverlayService | None]) -> set[str]:
        tasks = (task for each in services if each and each.network_id in wanted for task in each.tasks)
        return {address for task in tasks for address in addresses_of(task)}

    return held(old for old, _ in effect.services) - held(new for _, new in effect.services)
