"""The managers' state of overlay networks, and the peers and backends that follow from it. Pure.

Invariant: `services` is the managers' state with `routing.choose_serving_tasks` applied.
"""

from collections.abc import Collection, Iterable, Mapping

import msgspec

from api.types.dataplane import Overlay, OverlayChange, OverlayService, OverlayTask
from worker.engine.networks.overlay.routing import LOST, Reachability, choose_serving_tasks, find_abandoned_tasks


class Effect(msgspec.Struct):
    """The differences that a change has made."""

    networks: dict[str, Overlay] = msgspec.field(default_factory=dict)
    """Made or changed, by id."""
    removed: dict[str, Overlay] = msgspec.field(default_factory=dict)
    services: list[tuple[OverlayService | None, OverlayService | None]] = msgspec.field(default_factory=list)
    """(before, after)"""
    assigned: dict[str, OverlayService | None] = msgspec.field(default_factory=dict)
    """The managers' own changes of services, by key; None: removed."""
    abandoned: dict[str, set[str]] = msgspec.field(default_factory=dict)
    """By network: the addresses of the tasks that have just become `routing.find_abandoned_tasks`, or have ended on a
    node that does not respond."""

    @property
    def touched(self) -> set[str]:
        """Ids of all changed networks, except the removed networks."""
        ids = set(self.networks)
        for before, after in self.services:
            ids |= {entry.network_id for entry in (before, after) if entry is not None}
        return ids - set(self.removed)

    def changes_on(self, network_id: str) -> tuple[list[OverlayService], list[OverlayService]]:
        """The changed services of a network: as they were, and as they are."""
        old = [service for service, _ in self.services if service is not None and service.network_id == network_id]
        return old, [
            service for _, service in self.services if service is not None and service.network_id == network_id
        ]

    def __bool__(self) -> bool:
        return bool(self.networks or self.removed or self.services or self.assigned)


def serving_addresses(service: OverlayService) -> list[str]:
    """IPv4 addresses of the tasks that accept new connections."""
    return [task.address for task in service.tasks if task.serving]


def backends_by_vip(service: OverlayService) -> Iterable[tuple[str, tuple[str, ...]]]:
    """The service's VIPs (at most one for IPv4 and one for IPv6), each with the addresses of the serving tasks."""
    if service.vip:
        yield service.vip, tuple(serving_addresses(service))
    if service.vip6:
        yield service.vip6, tuple(task.address6 for task in service.tasks if task.serving and task.address6)


def addresses_of(task: OverlayTask) -> list[str]:
    """The task's IPv4 address, and its IPv6 address if the task has one."""
    return [task.address, *([task.address6] if task.address6 else [])]


class OverlayState:
    """The networks, and the services on each."""

    def __init__(self) -> None:
        self.index = 0
        self.networks: dict[str, Overlay] = {}
        self.services: dict[str, OverlayService] = {}
        self.standalone: dict[str, OverlayService] = {}
        """The entries of `services` that are users' own containers."""
        self._assigned: dict[str, OverlayService] = {}
        self._nodes: Mapping[str, Reachability] = {}
        self._by_network: dict[str, dict[str, OverlayService]] = {}
        self._abandoned: dict[str, set[str]] = {}
        """Addresses by service key."""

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
            self._assign_service(effect, key, None)
        for service in change.update_services:
            if service.network_id in self.networks:
                self._assign_service(effect, service.key, service)
        self.index = change.index if change.complete else max(self.index, change.index)
        return effect

    def set_reachability(self, nodes: Mapping[str, Reachability]) -> Effect:
        """Apply the results of probes, by underlay address."""
        effect = Effect()
        self._nodes = nodes
        for key, service in self._assigned.items():
            self._update_routing(effect, key, service)
        return effect

    def _assign_service(self, effect: Effect, key: str, service: OverlayService | None) -> None:
        if self._assigned.get(key) == service:
            return
        effect.assigned[key] = service
        if (before := self._assigned.get(key)) is not None and self._nodes:
            staying = {task.id for task in service.tasks} if service is not None else set()
            for task in before.tasks:
                if task.id not in staying and self._nodes.get(task.node) in LOST:  # its last packets did not arrive
                    effect.abandoned.setdefault(before.network_id, set()).update(addresses_of(task))
        if service is None:
            del self._assigned[key]
        else:
            self._assigned[key] = service
        self._update_routing(effect, key, service)

    def _update_routing(self, effect: Effect, key: str, service: OverlayService | None) -> None:
        self._replace_service(effect, key, service and choose_serving_tasks(service, self._nodes))
        before = self._abandoned.pop(key, set())
        if service is not None and (tasks := find_abandoned_tasks(service, self._nodes)):
            self._abandoned[key] = {address for task in tasks for address in addresses_of(task)}
            if new := self._abandoned[key] - before:
                effect.abandoned.setdefault(service.network_id, set()).update(new)

    def _replace_service(self, effect: Effect, key: str, after: OverlayService | None) -> None:
        before = self.services.get(key)
        if before is after or before == after:
            return
        effect.services.append((before, after))
        if before is not None:
            del self.services[key]
            self.standalone.pop(key, None)
            here = self._by_network[before.network_id]
            del here[key]
            if not here:
                del self._by_network[before.network_id]
        if after is not None:
            self.services[key] = after
            if after.standalone:
                self.standalone[key] = after
            self._by_network.setdefault(after.network_id, {})[key] = after

    def services_on(self, network_id: str) -> Collection[OverlayService]:
        """The services of a network."""
        return self._by_network.get(network_id, {}).values()

    def services_by_key(self, network_id: str) -> Mapping[str, OverlayService]:
        return self._by_network.get(network_id, {})

    def services_assigned_on(self, network_id: str) -> Iterable[OverlayService]:
        """The services of a network as the managers have sent them."""
        return (self._assigned[key] for key in self._by_network.get(network_id, {}))

    def peers(self, network_id: str, services: Iterable[OverlayService] | None = None) -> dict[str, str]:
        """The nodes of all addresses on the network that belong to other hosts, or only of the addresses of `services`.
        Nodes that use the other IP version between nodes can't be reached, and are left out."""
        network = self.networks.get(network_id)
        if network is None:
            return {}
        peers = {
            address: task.node
            for service in (self.services_on(network_id) if services is None else services)
            for task in service.tasks
            if task.node and task.node != network.local
            for address in addresses_of(task)
        }
        if services is None:
            peers |= {endpoint.address: endpoint.node for endpoint in network.ingress_endpoints}
        ipv6 = ":" in network.local
        return {address: node for address, node in peers.items() if (":" in node) == ipv6}

    def backends_of(self, network_ids: Iterable[str]) -> dict[str, tuple[str, ...]]:
        """Addresses of the serving tasks by VIP, for all of these networks."""
        return {
            vip: targets
            for network_id in network_ids
            for service in self.services_on(network_id)
            for vip, targets in backends_by_vip(service)
        }

    def find_assigned_task(self, network_id: str, name: str, address: str) -> OverlayTask | None:
        """The task of this host to which the managers have assigned this address."""
        network = self.networks.get(network_id)
        for service in reversed(self._by_network.get(network_id, {}).values()):  # the last changed comes first
            for task in service.tasks:
                if task.address == address and network is not None and (task.name, task.node) == (name, network.local):
                    return task
        return None

    def local_tasks(self) -> set[str]:
        """The names of this host's tasks that run, as far as the managers know."""
        return {
            task.name
            for network in self.networks.values()
            for service in self.services_assigned_on(network.id)
            for task in service.tasks
            if task.node == network.local and (task.serving or task.node_down) and not service.standalone
        }

    def is_cut_off(self, ingress: Overlay) -> bool:
        """Whether the swarm has other nodes, and the probes have lost all of them."""
        others = ingress.ingress_endpoints
        return bool(others) and all(self._nodes.get(endpoint.node) in LOST for endpoint in others)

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
            before.update(backends_by_vip(old))
        if new is not None and new.network_id in wanted:
            after.update(backends_by_vip(new))
    return before, after


def ended_tasks(effect: Effect, network_ids: Iterable[str]) -> set[str]:
    """Addresses on these networks that belonged to a task before the change, and belong to no task now."""
    wanted = set(network_ids)

    def held_addresses(services: Iterable[OverlayService | None]) -> set[str]:
        tasks = (task for service in services if service and service.network_id in wanted for task in service.tasks)
        return {address for task in tasks for address in addresses_of(task)}

    return held_addresses(old for old, _ in effect.services) - held_addresses(new for _, new in effect.services)


def addresses_on_silent_nodes(services: Iterable[OverlayService | None], left: Collection[str]) -> set[str]:
    """Of the addresses that have just stopped serving, those whose node is silent: only these become pending again."""
    tasks = (task for service in services if service is not None for task in service.tasks if task.pending)
    return {address for task in tasks for address in addresses_of(task) if address in left}
