"""The allocator's shell: networks get their pools, nodes their ingress endpoint, services their endpoint; and NEW tasks
of an allocated service get their addresses and become PENDING."""

import logging
from collections.abc import Collection
from ipaddress import IPv4Address

import msgspec

from api.errors import ShoalError
from api.rules.labels.httplabels import is_on_ingress
from api.rules.network.pools import address_pools
from api.types.objects import Attachment, NetworkAttachment, Node, NodeNetwork, Service, SwarmNetwork, Task, TaskState
from base.ids import swarm_id
from manager.allocator import networks as nets
from manager.allocator import ports
from manager.allocator.networks import Addresses
from manager.allocator.reuse import NodeProgress, Reuse
from manager.store.memory import Change
from manager.store.store import Batch, Store
from manager.store.transitions import Component
from manager.throttle import Throttle

log = logging.getLogger(__name__)

PENDING = "pending task scheduling"
RETRY_S = 0.2
"""While an allocation waits for acknowledgements of nodes, which are no changes of the store."""


class Allocator:
    """Leader only. Owns NEW → PENDING, `service.endpoint`, `task.networks`, `node.attachments` and a network's
    additions to its spec."""

    def __init__(self, store: Store, progress: NodeProgress | None = None) -> None:
        """`progress`: see `Reuse`."""
        self._store = store
        self._progress = progress
        self._throttle = Throttle()
        self._waiting = False
        uses = sorted(store.view().address_uses.values(), key=lambda use: use.since)
        self._last = {use.network_id: int(IPv4Address(use.address)) for use in uses}
        """Last given address, by network."""
        self._last_vni = 0
        self._starved = False
        """An allocation has failed: the next freed address or port may help."""
        self._lacking: dict[str, str] = {}
        """By service: the reason for its incomplete endpoint."""
        self._of_nodes: dict[str, SwarmNetwork] = {}
        """The networks that each node makes for itself."""
        self._held = nets.HeldAddresses()
        self._unchecked: dict[str, None] = {}
        """The services whose endpoint has not been seen complete since their last change, oldest first."""
        self._checked_with: tuple[str, bool, set[str]] | None = None
        """The facts of the swarm on which that depends."""

    async def run(self) -> None:
        """Runs until cancelled."""
        tables = ("services", "tasks", "networks", "nodes", "clusters", "guests")
        async with self._store.watch(tables) as watch:
            await self.allocate()
            while True:
                batch = await watch.next(RETRY_S if self._waiting else None)
                if self._waiting or batch.rescan or any(map(self._is_relevant_change, batch.changes)):
                    await self.allocate()

    def _is_relevant_change(self, change: Change) -> bool:
        if change.table == "tasks":
            if change.new is not None and change.new.status.state is TaskState.NEW:
                return change.old is None or self._starved
            return self._starved and (change.new is None or change.new.status.state.terminal)
        if change.table == "guests":
            return self._starved and change.new is None
        if change.table == "nodes":
            return change.old is None or (self._starved and change.new is None)
        if change.table == "services" and change.old is not None and change.new is not None:
            return self._starved or _allocation_inputs_of(change.old) != _allocation_inputs_of(change.new)
        return True

    async def allocate(self) -> None:
        """Make all allocations possible now."""

        def step(batch: Batch) -> bool:
            with self._throttle.work():
                return self._allocate_batch(batch)

        is_full = True
        while is_full:
            is_full = await self._store.update(Component.ALLOCATOR, step)
            await self._throttle.rest()

    def _allocate_batch(self, batch: Batch) -> bool:
        self._starved = False
        self._lacking.clear()
        networks = self._allocate_networks(batch)
        self._of_nodes = nets.node_local_networks(networks)
        view = batch.view
        self._unchecked |= dict.fromkeys(self._held.update(view.by_id(Service), view.by_id(Task)))
        reuse = Reuse(view, self._progress)
        addresses = Addresses(networks, (), (), view.all(Node), self._last, view.all(Attachment), self._held, reuse)
        ingress = next((network for network in networks if network.spec.ingress), None)
        if ingress is None or ingress.allocated:
            written = len(batch.actions)
            self._ingress_endpoints(batch, ingress, addresses)
            if len(batch.actions) > written:
                return True  # `reuse.record` may write the same nodes
        ingress_id = ingress.id if ingress is not None else ""
        services = self._allocate_services(batch, ingress_id, addresses)
        ready = [task for task in view.tasks_in_state(TaskState.NEW) if task.service_id in services]
        reasons: dict[tuple[str, int], str] = {}  # the tasks of one version wait for the same network
        for task in ready:
            if batch.full:
                break
            version = task.service_id, task.spec_version
            if task.desired_state <= TaskState.RUNNING and (why := reasons.get(version)):
                _record_wait_reason(batch, task, why)
                continue
            with batch.isolate_errors(task.service_id):
                if why := self._allocate_task(batch, task, services[task.service_id], ingress_id, addresses):
                    reasons[version] = why
        for service_id, why in self._lacking.items():
            for task in view.tasks_of_service(service_id):
                if task.status.state is TaskState.NEW and task.desired_state <= TaskState.RUNNING and not batch.full:
                    _record_wait_reason(batch, task, why)
        reuse.record(batch)
        self._waiting = addresses.waiting
        return batch.full

    # --- networks and nodes -------------------------------------------------------------------------------------

    def _allocate_networks(self, batch: Batch) -> list[SwarmNetwork]:
        """All networks, with networks allocated in this transaction. The ingress network is made with the swarm, and
        not again after its removal by a user."""
        known = {network.id: network for network in batch.view.all(SwarmNetwork)}
        cluster = batch.view.cluster()
        pools = address_pools(cluster.wire) if cluster is not None else nets.DEFAULT_POOLS
        missing = not any(network.spec.ingress for network in known.values())
        if missing and cluster is not None and not cluster.ingress_removed:
            ingress = SwarmNetwork(id=swarm_id(), spec=nets.make_ingress_spec(cluster.wire))
            known[ingress.id] = ingress
        removed_ingress = cluster.ingress_removed if cluster is not None else 0
        self._last_vni = max(self._last_vni, removed_ingress, batch.view.highest_vni)
        for network in list(known.values()):
            if network.allocated:
                continue
            others = [other for other in known.values() if other.id != network.id]
            # An ingress network that a user creates gets the ordinary size, as in Docker.
            source = nets.find_ingress_pools(pools) if network.spec.ingress and not removed_ingress else pools
            with batch.isolate_errors(network.id) as attempt:
                outcome = nets.allocate_network(network, others, batch.view.all(Node), self._last_vni, source)
            if attempt.failed:
                continue
            if isinstance(outcome, ShoalError):
                log.error("no pool for network=%s error=%s", network.spec.name, outcome.message)
                self._starved = True
                continue
            known[network.id] = outcome
            self._last_vni = max(self._last_vni, outcome.vni)
            batch.put(outcome)
        return list(known.values())

    def _ingress_endpoints(self, batch: Batch, ingress: SwarmNetwork | None, addresses: Addresses) -> None:
        """Give each node its place on the present ingress network, and take away its place on an earlier ingress
        network."""
        wanted = [ingress.id] if ingress is not None else []
        for node in batch.view.all(Node):
            if [attachment.network_id for attachment in node.attachments] == wanted:
                continue
            if batch.full:
                return
            ingress_endpoints: list[NetworkAttachment] = []
            for network_id in wanted:
                address = addresses.allocate(network_id, for_node=True)
                if isinstance(address, nets.Exhausted):
                    log.error("no ingress address is available node=%s", node.id)
                    self._starved = True
                    return
                ingress_endpoints.append(NetworkAttachment(network_id=network_id, addresses=[address]))
            batch.put(msgspec.structs.replace(node, attachments=ingress_endpoints))

    # --- services and tasks -------------------------------------------------------------------------------------

    def _allocate_services(self, batch: Batch, ingress_id: str, addresses: Addresses) -> dict[str, Service]:
        """The services with a complete endpoint, also those completed in this transaction. Only those that have changed
        or have NEW tasks are read."""
        known = dict(batch.view.by_id(Service))
        done: dict[str, Service] = {}
        without_mesh = batch.view.is_without_mesh
        if self._checked_with != (facts := (ingress_id, without_mesh, set(self._of_nodes))):
            self._checked_with, self._unchecked = facts, dict.fromkeys(known)
        waiting = dict.fromkeys(task.service_id for task in batch.view.tasks_in_state(TaskState.NEW))
        for service_id in self._unchecked | waiting:
            if batch.full:
                break
            if (service := known.get(service_id)) is None:
                self._unchecked.pop(service_id, None)
                continue
            with batch.isolate_errors(service_id):
                if without_mesh and is_on_ingress(service.spec):
                    self._lacking[service.id] = "no ingress network for its published ports"
                    continue  # a failed update may bring published ports back: its tasks wait for an ingress network
                wanted = nets.wanted_networks(service, ingress_id, self._of_nodes)
                if not ports.is_allocated(service) or not nets.has_virtual_ips(service, wanted):
                    allocated = self._allocate_endpoint(service, known, wanted, addresses)
                    if allocated is None:
                        continue
                    known[service.id] = service = allocated
                    batch.put(service)
                else:
                    self._unchecked.pop(service_id, None)
                if addresses.ready(wanted):
                    done[service.id] = service
        return done

    def _allocate_endpoint(
        self, service: Service, known: dict[str, Service], wanted: Collection[str], addresses: Addresses
    ) -> Service | None:
        """The service with its endpoint; None if any part of the endpoint cannot be allocated."""
        others = known.values() if ports.needs_numbers(service) else ()
        endpoint = ports.allocate(service, ports.ports_of(others, but=service.id))
        if isinstance(endpoint, ports.Exhausted):
            log.error("no published port left service=%s protocol=%s", service.id, endpoint.protocol)
            low, high = ports.DYNAMIC_MIN, ports.DYNAMIC_MAX
            self._lacking[service.id] = f"no port is left to publish for {endpoint.protocol}, from {low} to {high}"
            return None
        if not addresses.ready(wanted):
            self._lacking[service.id] = "one of its networks has no subnet"
            self._starved = True
            return None
        with_vips = nets.with_virtual_ips(endpoint, wanted, addresses)
        if isinstance(with_vips, nets.Exhausted):
            log.error("no virtual address left service=%s network=%s", service.id, with_vips.network)
            self._lacking[service.id] = with_vips.message
            self._starved = True
            return None
        return msgspec.structs.replace(service, endpoint=with_vips)

    def _allocate_task(self, batch: Batch, task: Task, service: Service, ingress_id: str, addresses: Addresses) -> str:
        """Returns why the task has to wait; empty if it does not."""
        promoted = service.canary.promoted_spec if service.canary is not None else None
        if promoted is not None and task.spec.networks == promoted.task_template.networks:  # not a canary task
            spec = msgspec.structs.replace(service.spec, task_template=promoted.task_template)
            service = msgspec.structs.replace(service, spec=spec)
        if task.desired_state > TaskState.RUNNING:
            attachments: list[NetworkAttachment] | nets.Exhausted = []  # the task will never run
        else:
            attachments = nets.attach(nets.wanted_networks(service, ingress_id, self._of_nodes), addresses)
        if isinstance(attachments, nets.Exhausted):
            self._starved = True
            _record_wait_reason(batch, task, attachments.message)
            return attachments.message
        status = msgspec.structs.replace(
            task.status, state=TaskState.PENDING, timestamp=batch.now, message=PENDING, err=""
        )
        requested = dict.fromkeys(attachment.target for attachment in service.spec.task_template.networks)
        node_networks = [
            NodeNetwork(id=network_id, spec=self._of_nodes[network_id].spec)
            for network_id in requested
            if network_id in self._of_nodes
        ]
        task = msgspec.structs.replace(task, networks=attachments, node_networks=node_networks)
        batch.put(msgspec.structs.replace(task, status=status, endpoint=service.endpoint))
        return ""


def _record_wait_reason(batch: Batch, task: Task, why: str) -> None:
    """Write the reason for a task's stay at NEW into its status."""
    if task.status.err != why:
        status = msgspec.structs.replace(task.status, timestamp=batch.now, err=why)
        batch.put(msgspec.structs.replace(task, status=status))


def _allocation_inputs_of(service: Service) -> object:
    """The parts of a service served by this allocator."""
    return service.spec.endpoint_spec, service.spec.task_template.networks, is_on_ingress(service.spec)
