"""Network ids, pools and addresses of the swarm. Pure.

No list of used addresses is stored: they are read from their holders. A network holds its pools, a service its VIPs, a
task its addresses while it may run, a node its ingress endpoint's. So an address is free again together with its
holder's end, and none can leak. `reuse.py` says when a free address may be given out again.
"""

from collections.abc import Container, Iterable, Iterator, Mapping, Sequence
from contextlib import suppress
from ipaddress import IPv4Address, IPv4Network
from itertools import chain

import msgspec

from api.errors import Conflict, InvalidArgument, ShoalError, Unavailable
from api.rules.labels.httplabels import is_on_ingress
from api.rules.network.ipam import AddressPools, SubnetIndex, find_free_subnets, make_subnet, parse_address, take_subnet
from api.rules.network.pools import CLOUD_POOL, address_pools
from api.types.objects import (
    Attachment,
    Endpoint,
    NetworkAttachment,
    Node,
    Service,
    SwarmNetwork,
    Task,
    VirtualIP,
    Wire,
)
from api.types.swarm import INTERNAL, NODE_NETWORKS, Driver, IPAMOptions, IPAMPool, NetworkAttachmentConfig, NetworkSpec
from base.incremental import Merged, Seen
from manager.allocator.reuse import Reserved, Reuse
from manager.spec import networks6
from manager.spec.driveroptions import VNI_MAX, chosen_vni

DEFAULT_POOLS = address_pools(Wire())
VNI_MIN = 256
INGRESS = NetworkSpec(
    name="ingress",
    labels={INTERNAL: "true"},
    driver_configuration=Driver(name="overlay"),
    ingress=True,
    ipam_options=IPAMOptions(configs=[IPAMPool(subnet="10.255.0.0/16", gateway="10.255.0.1")]),
)


def make_ingress_spec(wire: Wire) -> NetworkSpec:
    """The ingress network of a new swarm, with a subnet from the user's address pools, if any."""
    if wire.pools in ([], [CLOUD_POOL]):  # a /24 would be too small for many nodes and their tasks
        return INGRESS
    return msgspec.structs.replace(INGRESS, ipam_options=IPAMOptions())


def find_ingress_pools(pools: AddressPools) -> AddressPools:
    """Where a new swarm's ingress network gets its subnet. Every site needs addresses in it, so it takes a sixteenth of
    a pool, up to the size of the usual one. The ordinary size is the last resort."""
    large = [(base, min(max(base.prefixlen + 4, 16), size)) for base, size in pools.bases]
    return AddressPools((*sorted(large, key=lambda entry: entry[1]), *pools.bases))


class Exhausted(msgspec.Struct, frozen=True):
    """No address is left on this network."""

    network: str
    reserved: str = ""
    """Why its unused addresses cannot be reused yet; empty if it has none."""

    @property
    def message(self) -> str:
        return f"no available IPv4 addresses on network {self.network}" + (self.reserved and f": {self.reserved}")


def allocate_network(
    network: SwarmNetwork,
    others: Iterable[SwarmNetwork],
    nodes: Iterable[Node],
    last_vni: int = 0,
    pools_from: AddressPools = DEFAULT_POOLS,
) -> SwarmNetwork | ShoalError:
    """The network with its VXLAN id and its pools, or the reason for a failure.

    Args:
        nodes: automatic pools keep clear of the nodes' own addresses and routes.
        last_vni: the last given id. The next id is higher while there are any: hosts may still be taking down the
            network
            of a lower id.
        pools_from: the source for networks without a subnet.
    """
    others, nodes = list(others), list(nodes)
    taken = [IPv4Network(pool.subnet) for other in others for pool in other.pools]
    # A restore stores many networks at once. Those that wait for their turn keep the subnets that their users chose.
    waiting = [pool for other in others if not other.allocated for pool in networks6.ipv4_pools_of(other.spec)]
    taken += [IPv4Network(pool.subnet) for pool in waiting if pool.subnet]
    reserved = [IPv4Network(f"{node.status.addr}/24", strict=False) for node in nodes if _is_ipv4(node.status.addr)]
    requested_pools = networks6.ipv4_pools_of(network.spec) or [IPAMPool()]
    named = (IPv4Network(pool.subnet) for pool in requested_pools if pool.subnet)
    free = _find_free_subnets(pools_from, chain(taken, reserved, named), nodes)
    pools: list[IPAMPool] = []
    try:
        for requested_pool in requested_pools:
            chosen = requested_pool.subnet or str(take_subnet(free))
            subnet = make_subnet(chosen, requested_pool.gateway, requested_pool.range, requested_pool.auxiliary)
            pools.append(
                msgspec.structs.replace(requested_pool, subnet=str(subnet.network), gateway=str(subnet.gateway))
            )
        pool6 = networks6.allocate(network, others)
        requested = chosen_vni(network.spec)
    except ShoalError as error:
        return error
    used = {0, *(other.vni for other in others)}
    numbers = chain([requested], range(max(VNI_MIN, last_vni + 1), VNI_MAX), range(VNI_MIN, last_vni + 1))
    vni = next(number for number in numbers if number not in used)
    return msgspec.structs.replace(network, vni=vni, pools=pools, pool6=pool6)


def _find_free_subnets(
    pools: AddressPools, taken: Iterable[IPv4Network], nodes: Iterable[Node]
) -> Iterator[IPv4Network]:
    """A network that overlaps a route hides what is behind it from its tasks. But a route may cover all pools, such as
    one to 10.0.0.0/8, and networks must still be possible then."""
    routes = []
    for route in {route for node in nodes if node.description is not None for route in node.description.routes}:
        with suppress(ValueError):  # it comes from another node
            routes.append(IPv4Network(route))
    narrow = SubnetIndex(route for route in routes if not any(base.subnet_of(route) for base, _ in pools.bases))
    last_resort = []
    for subnet in find_free_subnets(pools, taken):
        if narrow.overlaps(subnet):
            last_resort.append(subnet)
        else:
            yield subnet
    yield from last_resort


def _is_ipv4(text: str) -> bool:
    try:
        IPv4Address(text)
    except ValueError:
        return False
    return True


def holds_addresses(task: Task) -> bool:
    """Whether a task holds its addresses: from allocation until its end."""
    return bool(task.networks) and not task.status.state.terminal


class HeldAddresses:
    """The addresses of services and tasks, as (network id, address). An update reads only the changed objects."""

    def __init__(self) -> None:
        self._held: Merged[tuple[str, str], None] = Merged()
        self._services: Seen[Service] = Seen()
        self._tasks: Seen[Task] = Seen()

    def __contains__(self, item: object) -> bool:
        return item in self._held.values

    def update(self, services: Mapping[str, Service], tasks: Mapping[str, Task]) -> list[str]:
        """Returns the ids of the new, changed and removed services."""
        changed = self._services.changes(services)
        for service_id, service in changed.items():
            vips = service.endpoint.virtual_ips if service is not None and service.endpoint is not None else ()
            self._record_addresses(f"service {service_id}", ((vip.network_id, vip.addr) for vip in vips))
        for task_id, task in self._tasks.changes(tasks).items():
            attachments = task.networks if task is not None and holds_addresses(task) else ()
            self._record_addresses(
                f"task {task_id}",
                ((attachment.network_id, one) for attachment in attachments for one in attachment.addresses),
            )
        self._held.take_changed()
        return list(changed)

    def _record_addresses(self, holder: str, addresses: Iterable[tuple[str, str]]) -> None:
        self._held.put(holder, {(network_id, address.partition("/")[0]): None for network_id, address in addresses})


class Addresses:
    """Used addresses of each network, at a single state of the store. Grows with every address taken here."""

    def __init__(
        self,
        networks: Iterable[SwarmNetwork],
        services: Iterable[Service],
        tasks: Iterable[Task],
        nodes: Iterable[Node],
        last: dict[str, int] | None = None,
        attachments: Iterable[Attachment] = (),
        held: Container[tuple[str, str]] = (),
        reuse: Reuse | None = None,
    ) -> None:
        """`last`: for each network the last taken address, as a number. The next search begins behind it, so an address
        rests while others are free. The map is the caller's, and is changed here. `held`: more used addresses."""
        self._held = held
        self._reuse = reuse
        self._exhausted: dict[str, Exhausted] = {}
        """By network. No address becomes free here, so the waiting tasks need not each search for one."""
        self.waiting = False
        """Whether an allocation has failed only because nodes are behind."""
        self._networks = {network.id: network for network in networks if network.allocated}
        self._last = last if last is not None else {}
        self._used: dict[str, set[str]] = {network_id: set() for network_id in self._networks}
        for network in self._networks.values():
            for pool in network.pools:
                self._used[network.id] |= {pool.gateway, *pool.auxiliary.values()}
            self._used[network.id] |= networks6.reserved_addresses(network)
        for service in services:
            if service.endpoint is not None:
                for vip in service.endpoint.virtual_ips:
                    self._mark_used(vip.network_id, vip.addr)
        for task in tasks:
            if holds_addresses(task):
                self._use_all(task.networks)
        for node in nodes:
            self._use_all(node.attachments)
        for attachment in attachments:
            self._mark_used(attachment.network_id, attachment.address)

    def _mark_used(self, network_id: str, address: str) -> None:
        self._used.setdefault(network_id, set()).add(address.partition("/")[0])

    def _use_all(self, attachments: Iterable[NetworkAttachment]) -> None:
        for attachment in attachments:
            for address in attachment.addresses:
                self._mark_used(attachment.network_id, address)

    def ready(self, network_ids: Iterable[str]) -> bool:
        """Whether all of the networks have their pools."""
        return all(network_id in self._networks for network_id in network_ids)

    def with_pair(self, network_id: str, address: str) -> list[str]:
        """A taken address, and on a network with IPv6 its IPv6 address."""
        return [address, *networks6.paired_ipv6_addresses(self._networks[network_id], address)]

    def take_this(self, network_id: str, address: str) -> str:
        """The requested address, with its prefix length. Raises InvalidArgument, Conflict, Unavailable."""
        network = self._networks[network_id]
        requested = parse_address("IPv4Address", address)
        own = next((pool for pool in map(IPv4Network, _subnets_of(network)) if requested in pool), None)
        if own is None or requested in (own.network_address, own.broadcast_address):
            raise InvalidArgument(f"address {address} is in no subnet of network {network.spec.name}")
        if address in self._used[network_id] or (network_id, address) in self._held:
            raise Conflict("Address already in use")
        if self._reuse is not None and not self._reuse.is_safe(network_id, address):
            reclaimed = self._reuse.reclaim(network_id, [address])
            if isinstance(reclaimed, Reserved):
                raise Unavailable(f"address {address} cannot be reused yet: {reclaimed.reason}")
        self._used[network_id].add(address)
        return f"{address}/{own.prefixlen}"

    def allocate(self, network_id: str, *, for_node: bool = False) -> str | Exhausted:
        """A free address with its prefix length; in use from now on. A node's ingress endpoint may get any free
        address, because it accepts no connections from other nodes."""
        if network_id in self._exhausted and not for_node:
            return self._exhausted[network_id]
        address = self._take_free(network_id, for_node=for_node)
        if isinstance(address, Exhausted):
            self._exhausted[network_id] = address
        return address

    def _take_free(self, network_id: str, *, for_node: bool) -> str | Exhausted:
        network = self._networks[network_id]
        used = self._used[network_id]
        unsafe: dict[str, int] = {}
        for number, prefix in _iter_address_numbers(network.pools, self._last.get(network_id, 0)):
            address = str(IPv4Address(number))
            if address in used or (network_id, address) in self._held:
                continue
            if self._reuse is None or self._reuse.is_safe(network_id, address):
                used.add(address)
                self._last[network_id] = number
                return f"{address}/{prefix}"
            unsafe[address] = prefix
        if self._reuse is None or not unsafe:
            return Exhausted(network.spec.name)
        reclaimed = next(iter(unsafe)) if for_node else self._reuse.reclaim(network_id, list(unsafe))
        if isinstance(reclaimed, Reserved):
            self.waiting = True
            return Exhausted(network.spec.name, reclaimed.reason)
        used.add(reclaimed)
        return f"{reclaimed}/{unsafe[reclaimed]}"


def _subnets_of(network: SwarmNetwork) -> list[str]:
    return [pool.subnet for pool in network.pools]


def _iter_address_numbers(pools: Sequence[IPAMPool], last: int) -> Iterator[tuple[int, int]]:
    """(address, prefix length) of all possible addresses, beginning behind `last`."""
    spans: list[tuple[int, int, int]] = []
    for pool in pools:
        network = IPv4Network(pool.subnet)
        within = IPv4Network(pool.range) if pool.range else network
        first = max(int(within.network_address), int(network.network_address) + 1)
        final = min(int(within.broadcast_address), int(network.broadcast_address) - 1)
        spans.append((first, final, network.prefixlen))
    for first, final, prefix in spans:
        for number in range(max(first, last + 1), final + 1):
            yield number, prefix
    for first, final, prefix in spans:
        for number in range(first, min(final, last) + 1):
            yield number, prefix


def node_local_networks(networks: Iterable[SwarmNetwork]) -> dict[str, SwarmNetwork]:
    """The networks that each node makes for itself, by id."""
    return {network.id: network for network in networks if network.spec.of_nodes}


def wanted_networks(service: Service, ingress_id: str, apart: Container[str]) -> dict[str, NetworkAttachmentConfig]:
    """The overlays of a service's tasks, by id; the ingress network first for published ports and HTTP routes. `apart`:
    the networks that each node makes for itself."""
    wanted: dict[str, NetworkAttachmentConfig] = {}
    if is_on_ingress(service.spec) and ingress_id:
        wanted[ingress_id] = NetworkAttachmentConfig(target=ingress_id)
    for attachment in service.spec.task_template.networks:
        if attachment.target not in NODE_NETWORKS and attachment.target not in apart:
            wanted.setdefault(attachment.target, attachment)
    return wanted


def has_virtual_ips(service: Service, network_ids: Iterable[str]) -> bool:
    """Whether the endpoint's VIPs are on exactly these networks."""
    endpoint = service.endpoint
    if endpoint is None:
        return False
    wanted = set(network_ids) if endpoint.mode == "vip" else set()
    return {vip.network_id for vip in endpoint.virtual_ips} == wanted


def with_virtual_ips(endpoint: Endpoint, network_ids: Iterable[str], addresses: Addresses) -> Endpoint | Exhausted:
    """The endpoint with a VIP on each network; existing addresses stay, and stay first. No addresses in dnsrr mode."""
    if endpoint.mode != "vip":
        return msgspec.structs.replace(endpoint, virtual_ips=[])
    had = {vip.network_id: vip for vip in endpoint.virtual_ips}
    vips: list[VirtualIP] = []
    for network_id in sorted(
        network_ids, key=lambda virtual_ip: list(had).index(virtual_ip) if virtual_ip in had else len(had)
    ):
        known = had.get(network_id)
        if known is None:
            address = addresses.allocate(network_id)
            if isinstance(address, Exhausted):
                return address
            known = VirtualIP(network_id=network_id, addr=address)
        vips.append(known)
    return msgspec.structs.replace(endpoint, virtual_ips=vips)


def attach(
    networks: Mapping[str, NetworkAttachmentConfig], addresses: Addresses
) -> list[NetworkAttachment] | Exhausted:
    """A task's attachment to each network."""
    attachments: list[NetworkAttachment] = []
    for network_id, config in networks.items():
        address = addresses.allocate(network_id)
        if isinstance(address, Exhausted):
            return address
        both = addresses.with_pair(network_id, address)
        attachments.append(
            NetworkAttachment(
                network_id=network_id,
                addresses=both,
                aliases=list(config.aliases),
                driver_opts=dict(config.driver_opts),
            )
        )
    return attachments
