"""The known networks: names, subnets, the rules for creating and removing, and the API's view of a network.

No I/O: the controller carries out the decisions of these functions.
"""

import re
from collections.abc import Callable, Collection, Iterable, Mapping
from ipaddress import IPv4Address, IPv4Network, IPv6Address

from api.errors import Conflict, Forbidden, InvalidArgument, NotFound, NotSupported, ShoalError
from api.rules.network.ipam import AddressPools, Subnet, make_subnet, make_subnet6, parse_address, parse_address6
from api.rules.network.networkcheck import NEED_IPV4, check_name
from api.types.endpoint import EndpointSettings
from api.types.network import IPAM, OPTION_MTU, ConfigReference, IPAMConfig, Network, NetworkContainer, NetworkCreate
from base.clock import rfc3339nano
from base.ids import short_id, with_prefix
from worker.engine.networks import configonly, macvlan, model, subnets
from worker.engine.networks.firewall import quote
from worker.engine.networks.model import EndpointRecord, NetworkRecord, SandboxRecord
from worker.engine.networks.ports import allocator as port_allocator
from worker.engine.networks.sanitize import check_lines

PREDEFINED = ("bridge", "host", "none")
_MTU_RANGE = range(68, 65536)


class NetworkStore:
    """The networks by id, with their subnets."""

    def __init__(self) -> None:
        self.networks: dict[str, NetworkRecord] = {}
        self.subnets: dict[str, Subnet[IPv4Address]] = {}
        self.subnets6: dict[str, Subnet[IPv6Address]] = {}
        """Only networks with IPv6."""
        self.macs: set[tuple[str, str]] = set()
        """(network id, MAC address) of the endpoints on local networks."""
        self.fixed_addresses: Callable[[], Iterable[tuple[str, EndpointSettings]]] = tuple
        """Returns the IP and MAC addresses that containers ask for, also stopped ones, by reference to a network."""
        self.edition = 0
        """Counts the changes."""

    def add(self, record: NetworkRecord) -> None:
        """Add a network, whose subnets have no allocated addresses yet."""
        self.edition += 1
        self.networks[record.id] = record
        if record.subnet:
            self.subnets[record.id] = make_subnet(record.subnet, record.gateway, record.ip_range, record.auxiliary)
        if record.ipv6 and record.pool6 is not None and not record.is_overlay:
            pool = record.pool6
            self.subnets6[record.id] = make_subnet6(pool.subnet, pool.gateway, pool.ip_range, pool.auxiliary)

    def update(self, record: NetworkRecord) -> None:
        """Replace the record of a network whose subnets stay, with their allocated addresses."""
        self.edition += 1
        self.networks[record.id] = record

    def drop(self, network_id: str) -> None:
        self.edition += 1
        self.networks.pop(network_id, None)
        self.subnets.pop(network_id, None)
        self.subnets6.pop(network_id, None)

    def resolve(self, ref: str) -> NetworkRecord:
        """By id, name, or unique prefix of an id. Raises NotFound, InvalidArgument (ambiguous)."""
        ref = "bridge" if ref == "default" else ref
        if ref in self.networks:
            return self.networks[ref]
        named = [record for record in self.networks.values() if record.name == ref]
        matches = named or [self.networks[network_id] for network_id in with_prefix(ref, self.networks)]
        if not matches:
            raise NotFound(f"network {ref} not found")
        if len(matches) > 1:
            kind = "name" if named else "ID prefix"
            raise InvalidArgument(f"network {ref} is ambiguous ({len(matches)} matches found on {kind})")
        return matches[0]

    def find(self, ref: str) -> NetworkRecord | None:
        """As `resolve`, with None in place of its errors."""
        try:
            return self.resolve(ref)
        except NotFound, InvalidArgument:
            return None

    def find_by_name(self, name: str) -> NetworkRecord | None:
        return next((record for record in self.networks.values() if record.name == name), None)

    def bridges(self) -> list[NetworkRecord]:
        """All networks with a bridge."""
        return [record for record in self.networks.values() if record.bridge]

    def with_links(self) -> list[NetworkRecord]:
        """All networks with a link on the host."""
        return [record for record in self.networks.values() if record.bridge or record.parent]

    def taken_subnets(self, routes: Iterable[tuple[str, IPv4Network]]) -> list[IPv4Network]:
        """Subnets that a new network must not overlap: those of known networks and those of the host's routes.

        Routes on our own links count too: another engine may use the same link.
        """
        ours = (subnet.network for subnet in self.subnets.values())
        return [*(network for network in ours if isinstance(network, IPv4Network)), *(net for _, net in routes)]

    def options_of(self, body: NetworkCreate) -> dict[str, str]:
        """The options of a new network, with those of its configuration network. Nothing if that is missing: `plan`
        says so."""
        try:
            return dict(configonly.apply_config_from(body, self.networks.values()).options or {})
        except ShoalError:
            return {}

    def plan(
        self,
        body: NetworkCreate,
        network_id: str,
        now_ns: int,
        pools: AddressPools,
        routes: Iterable[tuple[str, IPv4Network]],
        present: Collection[str] = (),
    ) -> NetworkRecord:
        """The record of a network to create. Raises the errors of `POST /networks/create` (v1.24 "Create a network").

        `present`: the links of `macvlan.parent_candidates` that exist on the host.
        """
        driver = body.driver or "bridge"
        self.check_name(body)
        if body.config_only:
            return configonly.new_record(body, network_id, now_ns)
        _check_driver(body, driver)
        body = configonly.apply_config_from(body, self.networks.values())
        if driver in ("host", "null"):
            raise Forbidden(f'only one instance of "{driver}" network is allowed')
        if body.scope not in ("", "local", None):
            raise NotSupported(f"invalid Scope {body.scope!r}: local or swarm")
        options = dict(body.options or {})
        _check_options(options, internal=bool(body.internal))
        parent = None
        if driver == macvlan.DRIVER:
            parent = macvlan.parent_of(options, network_id, present, self.networks.values())
        bridge = "" if parent is not None else options.get(model.OPTION_NAME) or f"br-{network_id[:12]}"
        if bridge and (other := next((record for record in self.bridges() if record.bridge == bridge), None)):
            raise Forbidden(
                f"cannot create network {network_id} ({bridge}): conflicts with network {other.id} ({bridge}): "
                "networks have same bridge name"
            )
        ipam = body.ipam or IPAM()
        config, config6 = subnets.split(ipam)
        subnet = None
        if body.enable_ipv4 is False:
            if not body.enable_ipv6:
                raise InvalidArgument("IPv4 or IPv6 must be enabled")
            if not bridge:
                raise NotSupported(NEED_IPV4)
        else:
            subnet = subnets.choose_ipv4_subnet(config, self.subnets.values(), self.taken_subnets(routes), pools)
        ipv6 = bool(body.enable_ipv6)
        pool = subnets.choose_ipv6_pool(config6, self.subnets6.values(), network_id, pools, enabled=ipv6)
        if name := options.get(model.OPTION_NAME, ""):  # dockerd hears of an impossible name from the kernel
            quote.check_link_name("invalid bridge name", name)
        return NetworkRecord(
            id=network_id,
            name=body.name,
            driver=driver,
            created_ns=now_ns,
            internal=bool(body.internal),
            attachable=bool(body.attachable),
            subnet=str(subnet.network) if subnet is not None else "",
            gateway=str(subnet.gateway) if subnet is not None else "",
            ip_range=config.ip_range if subnet is not None else "",
            auxiliary=subnets.auxiliary_addresses(config) if subnet is not None else {},
            ipam_options=ipam.options,
            gateway_given=bool(config.gateway),
            bridge=bridge,
            parent=parent.link if parent is not None else "",
            parent_made=parent is not None and parent.made,
            options=options,
            labels=dict(body.labels or {}),
            ipv6=ipv6,
            pool6=pool,
            config_from=body.config_from.network if body.config_from is not None else "",
        )

    def precheck(self, body: NetworkCreate) -> None:
        """Raises the errors that dockerd reports before those of a swarm."""
        self.check_name(body)
        if body.config_only:
            configonly.check(body)
        if body.driver != model.OVERLAY:
            _check_driver(body, body.driver or "bridge")
        configonly.apply_config_from(body, self.networks.values())

    def check_name(self, body: NetworkCreate) -> None:
        """Raises Forbidden, Conflict, InvalidArgument."""
        # In dockerd's order: scripts take a name that is taken for success, whatever else they ask for.
        check_name(body.name)
        if body.check_duplicate and self.find_by_name(body.name) is not None:
            raise Conflict(f"network with name {body.name} already exists")
        if not body.name.strip():
            raise InvalidArgument("invalid name: name is empty")
        check_lines("name", [body.name])

    def check_removal(
        self,
        record: NetworkRecord,
        *,
        in_use: bool,
        members: Iterable[tuple[str, EndpointRecord]] = (),
        by_swarm: bool = False,
    ) -> None:
        """Raises Forbidden for a predefined network and for a network in use.

        Args:
            members: the names of the network's containers, each with its endpoint.
            by_swarm: the swarm's own networks may go.
        """
        if record.predefined or record.is_overlay or (record.for_swarm and not by_swarm):
            raise Forbidden(f"{record.name} is a pre-defined network and cannot be removed")
        configonly.check_free(record, self.networks.values())
        if in_use:
            named = ", ".join(f'name:"{name}" id:"{short_id(endpoint.id)}"' for name, endpoint in members)
            raise Forbidden(
                f"error while removing network: network {record.name} has active endpoints"
                + (f" ({named})" if named else ""),
                legacy_message=f"error while removing network: network {record.name} id {record.id} "
                "has active endpoints",
            )


_UNSERVED = (
    "com.docker.network.bridge.trusted_host_interfaces",
    "com.docker.network.advertise_addr_nmsgs",
    "com.docker.network.advertise_addr_ms",
)
"""Read by dockerd's drivers, and not by ours."""


def _check_driver(body: NetworkCreate, driver: str) -> None:
    if driver not in ("bridge", "host", "null", macvlan.DRIVER):
        absent = f'plugin "{driver}" not found'
        raise NotFound(absent, legacy_message=f"could not find plugin {driver} in v1 plugin registry: {absent}")
    if body.ingress:
        raise Forbidden("Ingress network can only be global scope network")


def _check_options(options: Mapping[str, str], *, internal: bool) -> None:
    if prefix := options.get(model.OPTION_PREFIX, ""):
        quote.check_link_name(f"invalid {model.OPTION_PREFIX}", f"{prefix}99")
    mtu = options.get(OPTION_MTU, "0")  # leaves the choice to the engine
    if mtu != "0" and (not re.fullmatch("[0-9]{2,5}", mtu) or int(mtu) not in _MTU_RANGE):
        raise InvalidArgument(f"invalid {OPTION_MTU} {mtu!r}: a number from 68 to 65535")
    if binding := options.get(model.OPTION_HOST_BINDING, ""):
        port_allocator.check_address(f"{model.OPTION_HOST_BINDING} {binding!r}", binding)
    if source := options.get(model.OPTION_SOURCE, ""):
        parse_address(model.OPTION_SOURCE, source)
    if source := options.get(model.OPTION_SOURCE6, ""):
        parse_address6(model.OPTION_SOURCE6, source)
    for key in (model.OPTION_MODE, model.OPTION_MODE6):
        _check_mode(key, options.get(key, "nat"), internal=internal)
    for key in _UNSERVED:
        if key in options:
            raise NotSupported(f"the network option {key} is not supported by this engine")
    for key in (model.OPTION_ICC, model.OPTION_MASQUERADE, model.OPTION_INHIBIT):
        if options.get(key, "true") not in ("true", "false", "1", "0"):
            raise InvalidArgument(f"invalid {key} {options[key]!r}: true or false")


def _check_mode(key: str, mode: str, *, internal: bool) -> None:
    """Check a bridge's gateway mode. An internal network has no way out, so only `isolated` has an effect there."""
    if mode not in ("nat", model.UNPROTECTED, model.ROUTED, model.ISOLATED):
        raise InvalidArgument(f"failed to parse {key} value: {mode} (unknown gateway mode {mode})")
    if mode == model.ISOLATED and not internal:
        raise InvalidArgument("gateway mode 'isolated' can only be used for an internal network")


def to_api_network(record: NetworkRecord, sandboxes: Iterable[SandboxRecord]) -> Network:
    """The API's view of a network."""
    configs = configonly.to_ipam_configs(record)
    if record.subnet:
        configs = [
            IPAMConfig(
                subnet=record.subnet,
                ip_range=record.ip_range,
                gateway="" if record.get_option(model.OPTION_MODE, "") == model.ISOLATED else record.gateway,
                auxiliary_addresses=record.auxiliary or None,
            )
        ]
    configs += [IPAMConfig(subnet=subnet, gateway=gateway) for subnet, gateway in record.pools]
    if record.pool6 is not None:
        pool = record.pool6
        configs.append(
            IPAMConfig(
                subnet=pool.subnet,
                ip_range=pool.ip_range,
                gateway="" if record.get_option(model.OPTION_MODE6, "") == model.ISOLATED else pool.gateway,
                auxiliary_addresses=pool.auxiliary or None,
            )
        )
    return Network(
        name=record.name,
        id=record.id,
        created=rfc3339nano(record.created_ns),
        scope=record.scope,
        driver=record.driver,
        enable_ipv4=not record.without_ipv4,
        enable_ipv6=record.ipv6,
        ipam=IPAM(driver=record.ipam_driver, options=record.ipam_options, config=configs),
        internal=record.internal,
        attachable=record.attachable,
        ingress=record.ingress,
        containers={
            sandbox.container_id: NetworkContainer(
                name=sandbox.container_name,
                endpoint_id=endpoint.id,
                mac_address=endpoint.mac,
                ipv4_address=f"{endpoint.address}/{endpoint.prefix_len}" if endpoint.address else "",
                ipv6_address=f"{endpoint.address6}/{endpoint.prefix_len6}" if endpoint.address6 else "",
            )
            for sandbox in sandboxes
            for endpoint in sandbox.endpoints
            if endpoint.network_id == record.id
        },
        options=record.options,
        labels=record.labels,
        config_only=record.config_only,
        config_from=ConfigReference(network=record.config_from),
    )
