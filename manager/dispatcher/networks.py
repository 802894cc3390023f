"""The nodes' knowledge of networks: derived from the store, and kept in step with it service by service. Pure.

`NetworkState` holds an `OverlayService` for each service and network. A node hears of its tasks' networks, and of the
ingress network once any port is published or it runs the HTTP proxy. Nodes share the values, so the difference between
a node's present and its requested state is a comparison of identities.

Invariant: after `refresh`, the result of `wanted` depends only on the objects named by `needs`.
"""

from collections.abc import Iterable, Sequence
from contextlib import suppress
from typing import NamedTuple

import msgspec

from api.errors import InvalidArgument
from api.rules.labels import httplabels, publishing
from api.rules.specs import templates
from api.types.dataplane import IngressEndpoint, Overlay, OverlayPool, OverlayPort, OverlayService, OverlayTask
from api.types.labels import DEPLOYED_BY, DNS, MESH, STACK_LABEL
from api.types.mountsharing import has_writable_data
from api.types.objects import (
    Attachment,
    NetworkAttachment,
    Node,
    NodeDescription,
    NodeState,
    Service,
    SwarmNetwork,
    Task,
    TaskState,
)
from api.types.stacks import ONE_OFF_LABEL
from api.types.wireguard import WireGuardPlan
from base.gotemplate import OPEN
from base.incremental import find_replaced_keys
from manager.assets.versions import number_versions
from manager.dispatcher.encryption import is_encrypted, keys_of, may_hear, with_keys
from manager.httpproxy.routes import listeners_of, route_of
from manager.labels.definitions import LOCAL, PROXY, SELF
from manager.spec import networks6, protection
from manager.spec.driveroptions import BETWEEN_HOSTS, PATH_MTU_MIN, inner_mtu
from manager.spec.underlay import underlay_address_of
from manager.startup.listening import is_held_until_listening
from manager.store.memory import Change
from manager.store.view import View
from manager.wireguard import plans as wireguard

MTU_MIN = 68
"""The least that the kernel gives a link with IPv4."""
IPV6_BYTES = 20
"""By so much the headers between nodes are longer with IPv6."""

DNS_NAME_MAX = 253
ROUTES_BYTES_MAX = 2_500_000
"""Of one service, with its certificates. The rest of a message is for its tasks and for `chunks.PART_BYTES`."""


class NodeNetworks(msgspec.Struct):
    """The knowledge for a node."""

    networks: dict[str, Overlay] = msgspec.field(default_factory=dict)
    services: dict[str, OverlayService] = msgspec.field(default_factory=dict)
    wireguard: WireGuardPlan = msgspec.field(default_factory=WireGuardPlan)


class NodeInputs(NamedTuple):
    """The sources of a node's networks: the network state's version, the node itself, the networks of its tasks."""

    version: int
    node: Node | None
    networks: frozenset[str]


class NetworkState:
    """All services on all networks, in the form for nodes."""

    def __init__(self) -> None:
        self.version = 0
        """Grows with every change of anything here."""
        self.failed: set[str] = set()
        """The ids for which `derive_service_state` has raised."""
        self._services: dict[str, OverlayService] = {}
        self._by_network: dict[str, dict[str, OverlayService]] = {}
        self._named: dict[str, set[str]] = {}
        """The labels of nodes that an entry's ports name, by the entry's key. Most entries have none."""
        self._routed: dict[str, OverlayService] = {}
        """The entries with an HTTP route, without it: for nodes that run no proxy."""
        self._known: dict[str, list[str]] = {}
        """Service id to the keys of its entries."""
        self._path_mtu = BETWEEN_HOSTS

    def refresh(self, view: View, changes: Iterable[Change] | None) -> None:
        """Take in the changes; None: anything may have changed."""
        if changes is None:
            dirty = {service.id for service in view.all(Service)} | {task.service_id for task in view.all(Task)}
            dirty |= {attachment.id for attachment in view.all(Attachment)}
            dirty |= set(self._known)
            self._derive_path_mtu(view)
            self.version += 1
        else:
            dirty = set()
            for change in changes:
                dirty |= self._find_affected_ids(view, change)
        for service_id in dirty:
            if service_id:
                with suppress(Exception):  # it is in `failed` then
                    self.derive_service_state(view, service_id)

    def _find_affected_ids(self, view: View, change: Change) -> set[str]:
        if change.table in ("services", "guests"):
            return {change.id}
        if change.table == "http_config":
            self.version += 1
            return {entry.id for entry in self._services.values() if entry.http is not None}
        if change.table == "http_certificates":
            return {entry.id for entry in self._services.values() if entry.http and change.id in entry.http.hosts}
        if change.table in ("secrets", "configs"):
            return {entry.id for entry in self._services.values() if entry.http and entry.http.routes}
        if change.table == "tasks":
            old, new = change.old, change.new
            if not any(task is not None and task.networks for task in (old, new)):
                return set()
            if old is not None and new is not None and _network_relevant_state(old) == _network_relevant_state(new):
                return set()
            return {(new or old).service_id}
        if change.table == "wireguard":
            self.version += 1
        if change.table == "nodes" and wireguard.peer_relevant_state(change.old) != wireguard.peer_relevant_state(
            change.new
        ):
            self.version += 1
        if change.table == "nodes" and _reported_mtu(change.old) != _reported_mtu(change.new):
            self._derive_path_mtu(view)
        if change.table == "nodes" and _stale_addresses(change.old) != _stale_addresses(change.new):
            self.version += 1
        if change.table == "networks" or (change.table == "nodes" and self._moves_ingress_endpoint(change)):
            self.version += 1  # every node derives its own value from these
        elif change.table == "nodes" and keys_of(change.old) != keys_of(change.new):
            self.version += any(map(is_encrypted, view.all(SwarmNetwork)))
        if change.table == "nodes" and _node_as_seen(change.old) != _node_as_seen(change.new):
            attachments = {attachment.id for attachment in view.attachments_on_node(change.id)}
            return attachments | {task.service_id for task in view.tasks_on_node(change.id)}
        return set()

    def _derive_path_mtu(self, view: View) -> None:
        """The smallest MTU that a node reports."""
        smallest = min(filter(None, map(_reported_mtu, view.all(Node))), default=BETWEEN_HOSTS)
        mtu = min(max(smallest, PATH_MTU_MIN), BETWEEN_HOSTS)
        self.version += mtu != self._path_mtu
        self._path_mtu = mtu

    def _moves_ingress_endpoint(self, change: Change) -> bool:
        """Whether other nodes hear of the change. Without published ports nobody hears of ingress sandboxes, and a
        thousand nodes join without waking each other."""
        before, after = _ingress_endpoints_of(change.old), _ingress_endpoints_of(change.new)
        return before != after and any(self._by_network.get(attachment.network_id) for _, attachment in before + after)

    def derive_service_state(self, view: View, service_id: str) -> None:
        """After an error, which it raises, the service is withdrawn: its old addresses may be another's soon."""
        attachment = view.get(Attachment, service_id)
        try:
            self._set_entries(
                service_id, entries_of(view, service_id) if attachment is None else entry_of(view, attachment)
            )
        except Exception:
            self.failed.add(service_id)
            self._set_entries(service_id, {})
            raise
        self.failed.discard(service_id)

    def _set_entries(self, service_id: str, entries: dict[str, OverlayService]) -> None:
        before = self._known.get(service_id, [])
        for key in before:
            if key not in entries:
                self._by_network[self._services.pop(key).network_id].pop(key)
                self._named.pop(key, None)
                self._routed.pop(key, None)
                self.version += 1
        for key, entry in entries.items():
            if self._services.get(key) != entry:
                self._services[key] = entry
                self._by_network.setdefault(entry.network_id, {})[key] = entry
                self._named.pop(key, None)
                self._routed.pop(key, None)
                if entry.http is not None:
                    self._routed[key] = msgspec.structs.replace(entry, http=None)
                if named := {name for port in entry.placed for name in publishing.node_labels(port.at)}:
                    self._named[key] = named
                self.version += 1
        if entries:
            self._known[service_id] = list(entries)
        else:
            self._known.pop(service_id, None)

    def needs(self, view: View, node_id: str, task_networks: Iterable[str] | None = None) -> NodeInputs:
        """The sources of the result of `wanted`: equal needs mean an equal result. `task_networks`: `networks_of` the
        node's tasks, if the caller knows them."""
        if task_networks is None:
            task_networks = (network_id for task in view.tasks_on_node(node_id) for network_id in networks_of(task))
        networks = set(task_networks)
        return NodeInputs(
            version=self.version,
            node=view.get(Node, node_id),
            networks=frozenset(networks | {attachment.network_id for attachment in view.attachments_on_node(node_id)}),
        )

    def build_node_networks(self, view: View, needs: NodeInputs) -> NodeNetworks:
        """The present knowledge for a node."""
        result = NodeNetworks()
        node = needs.node
        if node is None or not underlay_address_of(node):
            return result
        result.wireguard = wireguard.plan_of(view, node)
        for network in view.all(SwarmNetwork):
            services = self._by_network.get(network.id, {})
            published = network.spec.ingress and any(map(_is_published, services.values()))
            routed = network.spec.ingress and any(key in services for key in self._routed)
            listeners = listeners_of(view, node) if routed else None
            if network.id not in needs.networks and not published and listeners is None:
                continue
            cluster = view.cluster()
            port = cluster.wire.port if cluster is not None else 0
            overlay_state = build_overlay(network, node, view.all(Node), port, self._path_mtu)
            if listeners is not None:
                overlay_state = msgspec.structs.replace(overlay_state, http_listeners=listeners)
            elif routed:
                services = services | {
                    key: routed_service for key, routed_service in self._routed.items() if key in services
                }
            if network.spec.ingress and self._named:
                named = set[str]().union(*self._named.values())
                labels = {name: value for name, value in node.spec.labels.items() if name in named}
                overlay_state = msgspec.structs.replace(overlay_state, node_labels=labels)
            if is_encrypted(network):
                if not may_hear(node):
                    continue
                addresses = {task.node for service in services.values() for task in service.tasks}
                addresses |= {endpoint.node for endpoint in overlay_state.ingress_endpoints}
                overlay_state = with_keys(
                    overlay_state, node, [(underlay_address_of(other), other) for other in view.all(Node)], addresses
                )
            result.networks[network.id] = overlay_state
            result.services |= services
        return result


def is_on_node(task: Task) -> bool:
    """Whether a task's container may exist on its node: from assignment until its end."""
    return task.status.state >= TaskState.ASSIGNED and not task.status.state.terminal


def networks_of(task: Task) -> list[str]:
    """The networks that a task needs on its node."""
    return [attachment.network_id for attachment in task.networks] if is_on_node(task) else []


def _reported_mtu(node: Node | None) -> int | None:
    return node.description.data_path_mtu if node is not None and node.description is not None else None


def _stale_addresses(node: Node | None) -> object:
    return (underlay_address_of(node), node.stale_addresses) if node is not None and node.stale_addresses else None


def _is_published(service: OverlayService) -> bool:
    return bool(service.ports or service.proxied or service.placed)


def _network_relevant_state(task: Task) -> object:
    return (
        task.node_id,
        is_on_node(task),
        _is_running(task),
        _is_starting(task),
        bool(task.status.port_check),
        task.yields_to,
        max(task.desired_state, TaskState.RUNNING),
        task.networks,
        task.status.container_id,
        task.service_id,
    )


def _node_as_seen(node: Node | None) -> object:
    return None if node is None else (underlay_address_of(node), node.status.state is NodeState.DOWN, _is_drained(node))


def _is_drained(node: Node) -> bool:
    return node.spec.availability == "drain"


def _ingress_endpoints_of(node: Node | None) -> list[tuple[str, NetworkAttachment]]:
    """The other nodes' knowledge of a node: its places on networks."""
    return [(underlay_address_of(node), attachment) for attachment in node.attachments] if node is not None else []


def _is_running(task: Task) -> bool:
    return task.status.state is TaskState.RUNNING and task.desired_state <= TaskState.RUNNING


def _is_starting(task: Task) -> bool:
    return task.status.state is TaskState.STARTING and task.wanted


def _is_named_single(view: View, task: Task) -> bool:
    """Whether it is the only replica of a Compose service with a `hostname`, which is one of the service's names."""
    service = view.get(Service, task.service_id)
    if service is None or service.spec.mode.replicated is None or DEPLOYED_BY not in service.spec.labels:
        return False
    hostname = task.spec.container_spec.hostname
    return service.spec.mode.replicated.replicas == 1 and bool(hostname) and OPEN not in hostname


def _choose_serving(view: View, tasks: Sequence[Task], network_id: str) -> set[str]:
    """Returns the IDs of the tasks that get new connections. `tasks`: those on nodes that are up."""
    running = {task.id for task in tasks if _is_running(task)}
    if running:
        return {task.id for task in tasks if task.id in running and task.yields_to not in running}
    # Some programs open their routed port, or become healthy, only after their peers have reached them. No request is
    # lost to such a task, because no other one could take it.
    network = view.get(SwarmNetwork, network_id)
    if network is None or network.spec.ingress:
        return set()
    starting = filter(_is_starting, tasks)
    return {task.id for task in starting if task.status.port_check or _is_named_single(view, task)}


def entries_of(view: View, service_id: str) -> dict[str, OverlayService]:
    """A service as seen by each of its networks. A removed service stays while its tasks are on nodes, without address,
    ports and names: packets of open connections still find their way."""
    service = view.get(Service, service_id)
    tasks = [task for task in view.tasks_of_service(service_id) if task.networks and is_on_node(task)]
    vips: dict[str, str] = {}
    aliases: dict[str, list[str]] = {}
    if service is not None and service.endpoint is not None:
        vips = {vip.network_id: vip.addr.partition("/")[0] for vip in service.endpoint.virtual_ips}
        for attachment in service.spec.task_template.networks:
            aliases[attachment.target] = list(attachment.aliases)
    network_ids = {
        *vips,
        *aliases,
        *(network_attachment.network_id for task in tasks for network_attachment in task.networks),
    }
    # A service without a virtual IP keeps its route, and its maintenance page, while it has no tasks.
    if (
        service is not None
        and httplabels.parse_main_route(service.spec.labels)
        and (ingress := view.ingress()) is not None
    ):
        network_ids.add(ingress.id)
    mesh = service.spec.labels.get(MESH) if service is not None else None
    entries: dict[str, OverlayService] = {}
    for network_id in sorted(network_ids):
        network = view.get(SwarmNetwork, network_id)
        if network is None:
            continue
        ports = _list_overlay_ports(service) if service is not None and network.spec.ingress else []
        addresses = protection.published_addresses(service, tasks) if service is not None and ports else {}
        placed = [
            msgspec.structs.replace(
                port, at=addresses[port.published], proxied=mesh == PROXY and port.protocol == "tcp"
            )
            for port in ports
            if port.published in addresses
        ]
        route = route_of(view, service, tasks) if service is not None and network.spec.ingress else None
        for_proxy = network.spec.ingress and (
            route is not None or any(httplabels.parse_main_route(task.labels) for task in tasks)
        )
        # Nodes of 0.9.0 keep other stacks away only from these services.
        is_private = all(
            port.published in addresses and publishing.is_loopback(addresses[port.published]) for port in ports
        )
        isolated = is_private and (for_proxy or bool(ports))
        ports = [port for port in ports if port.published not in addresses]
        proxied = [port for port in ports if mesh == PROXY and port.protocol == "tcp"]
        entry = OverlayService(
            network_id=network_id,
            id=service_id,
            name=service.spec.name if service is not None else "",
            vip=vips.get(network_id, ""),
            vip6=_ipv6_address_of(networks6.paired_ipv6_addresses(network, vips[network_id]))
            if network_id in vips
            else "",
            aliases=aliases.get(network_id, []),
            tasks=_list_overlay_tasks(view, tasks, network_id, gone=service is None, is_routed=route is not None),
            ports=[port for port in ports if mesh != PROXY or port.protocol != "tcp"],
            proxied=proxied,
            placed=placed,
            local_only=mesh == LOCAL,
            http=route,
            isolated=isolated,
            resolves_self=service is not None and service.spec.labels.get(DNS) == SELF,
            stack=_stack_of(service) if service is not None else "",
        )
        # Such a message would end the sessions of all nodes.
        if (route or placed) and len(msgspec.msgpack.encode((route, placed))) > ROUTES_BYTES_MAX:
            raise InvalidArgument(f"the routes and published addresses of service {entry.name} are too large")
        entries[entry.key] = entry
    return entries


def _stack_of(service: Service) -> str:
    """See `OverlayService.stack`. A migration with `shoal run` must find its own database too."""
    labels = service.spec.labels
    return labels.get(STACK_LABEL, "") if DEPLOYED_BY in labels or ONE_OFF_LABEL in labels else ""


def entry_of(view: View, attachment: Attachment) -> dict[str, OverlayService]:
    """A standalone container as seen by its network."""
    node, network = view.get(Node, attachment.node_id), view.get(SwarmNetwork, attachment.network_id)
    if node is None:
        return {}
    network_attachment = OverlayTask(
        id=attachment.id,
        name=attachment.name,
        address=attachment.address.partition("/")[0],
        node=underlay_address_of(node),
        serving=node.status.state is not NodeState.DOWN,
        node_down=node.status.state is NodeState.DOWN,
        container_id=attachment.container_id,
        address6=_ipv6_address_of(networks6.paired_ipv6_addresses(network, attachment.address))
        if network is not None
        else "",
    )
    entry = OverlayService(
        network_id=attachment.network_id,
        id=attachment.id,
        name=attachment.name,
        aliases=attachment.aliases,
        tasks=[network_attachment],
        standalone=True,
    )
    return {entry.key: entry}


def _list_overlay_tasks(
    view: View, tasks: Sequence[Task], network_id: str, *, gone: bool, is_routed: bool
) -> list[OverlayTask]:
    overlay_tasks: list[OverlayTask] = []
    nodes = {
        node_id: node for node_id in {task.node_id for task in tasks} if (node := view.get(Node, node_id)) is not None
    }
    addresses = {node_id: underlay_address_of(node) for node_id, node in nodes.items()}
    up = {node_id for node_id, node in nodes.items() if node.status.state is not NodeState.DOWN and not gone}
    serving = _choose_serving(view, [task for task in tasks if task.node_id in up], network_id)
    served = {task.slot for task in tasks if task.slot and task.id in serving}
    versions = (
        number_versions([task for task in tasks if task.node_id in up and _is_running(task)]) if is_routed else {}
    )
    for task in tasks:
        node = nodes.get(task.node_id)
        if node is None:
            continue
        awaits_replacement = not gone and task.slot not in served and _runs_on_lost_node(task, node)
        starting = task.id not in serving and task.node_id in up and task.desired_state <= TaskState.RUNNING
        for attachment in task.networks:
            if attachment.network_id == network_id and attachment.addresses:
                overlay_tasks.append(
                    OverlayTask(
                        id=task.id,
                        name=task.name,
                        address=attachment.addresses[0].partition("/")[0],
                        node=addresses[task.node_id],
                        serving=task.id in serving,
                        awaits_listener=is_held_until_listening(task),
                        pending=starting,
                        node_down=awaits_replacement,
                        lost=node.status.state is NodeState.DOWN,
                        container_id=task.status.container_id,
                        address6=_ipv6_address_of(attachment.addresses[1:]),
                        hostname=_container_hostname(task, node),
                        version=versions.get(task.id, 0),
                        standby=task.id in versions and task.id not in serving,
                        has_data=is_routed and has_writable_data(task.spec.container_spec.mounts),
                    )
                )
    return sorted(overlay_tasks, key=lambda task: task.address)


def _runs_on_lost_node(task: Task, node: Node) -> bool:
    """Whether the task may still serve although its node is down, and the user has not asked for its removal."""
    removed = task.desired_state > TaskState.SHUTDOWN or (not task.slot and _is_drained(node))
    return node.status.state is NodeState.DOWN and task.status.state is TaskState.RUNNING and not removed


def _container_hostname(task: Task, node: Node) -> str:
    """As the node names the container; empty for its ID, and if the user chose an impossible name."""
    text, host = task.spec.container_spec.hostname or task.hostname, node.description or NodeDescription()
    if OPEN in text:
        known = templates.context_of_task(task, hostname=host.hostname, architecture=host.architecture, os=host.os)
        try:
            text = templates.expand(text, known, "ContainerSpec.Hostname")
        except InvalidArgument:
            return ""
    # A message that cannot be encoded, or is too large, would end the sessions of all nodes on the network.
    return text if text.isprintable() and len(text) <= DNS_NAME_MAX else ""


def _ipv6_address_of(pair: Sequence[str]) -> str:
    return pair[0].partition("/")[0] if pair else ""


def _list_overlay_ports(service: Service) -> list[OverlayPort]:
    if service.endpoint is None:
        return []
    return [
        OverlayPort(protocol=port.protocol, published=port.published_port, target=port.target_port)
        for port in service.endpoint.ports
        if port.published_port and not port.on_host
    ]


def build_overlay(
    network: SwarmNetwork, node: Node, nodes: Sequence[Node], port: int = 0, path_mtu: int = BETWEEN_HOSTS
) -> Overlay:
    """A network as seen by this node. `port`, `path_mtu`: between nodes."""
    options = network.spec.driver_configuration.options
    six = network.pool6
    return Overlay(
        id=network.id,
        name=network.spec.name,
        vni=network.vni,
        pools=[OverlayPool(subnet=pool.subnet, gateway=pool.gateway) for pool in network.pools],
        local=underlay_address_of(node),
        mtu=max(
            inner_mtu(network.spec, path_mtu) - (IPV6_BYTES if ":" in underlay_address_of(node) else 0),
            networks6.MTU_MIN if six is not None else MTU_MIN,
        ),
        internal=network.spec.internal,
        attachable=network.spec.attachable,
        ingress=network.spec.ingress,
        gate=_ingress_endpoint(network, node),
        ingress_endpoints=[
            IngressEndpoint(address=address.partition("/")[0], node=underlay_address_of(other))
            for other in sorted(nodes, key=lambda other: other.id)
            if other.id != node.id and underlay_address_of(other) and (address := _ingress_endpoint(network, other))
        ],
        stale_addresses={
            underlay_address_of(other): other.stale_addresses[network.id]
            for other in nodes
            if network.id in other.stale_addresses and other.id != node.id
        },
        options=options,
        labels=network.spec.labels,
        created_ns=network.meta.created_at,
        checks_gateway=network.checks_gateway,
        port=port,
        pool6=OverlayPool(subnet=six.subnet, gateway=six.gateway, range=six.range) if six is not None else None,
    )


def _ingress_endpoint(network: SwarmNetwork, node: Node) -> str:
    return next((attachment.addresses[0] for attachment in node.attachments if attachment.network_id == network.id), "")


def network_difference(
    sent: NodeNetworks, now: NodeNetworks
) -> tuple[list[Overlay], list[str], list[OverlayService], list[str]]:
    """(networks to update, ids to remove, services to update, keys to remove)."""
    if sent is now:
        return [], [], [], []
    update = [network for key, network in now.networks.items() if sent.networks.get(key) != network]
    remove = [key for key in sent.networks if key not in now.networks]
    changed = find_replaced_keys(sent.services, now.services)
    update_services = [now.services[key] for key in changed if sent.services.get(key) != now.services[key]]
    common = len(now.services) - sum(key not in sent.services for key in changed)
    gone = sorted(sent.services.keys() - now.services.keys()) if common < len(sent.services) else []
    remove_services = [key for key in gone if sent.services[key].network_id not in remove]
    return update, remove, update_services, remove_services
