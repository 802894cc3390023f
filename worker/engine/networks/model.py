"""The records of networks and of containers' endpoints on networks. Durable before anything is built.

A sandbox's record names everything made for the sandbox in the kernel (namespace, links, ports): whoever holds the
record can take everything away again.
"""

import msgspec

from api.types.base import Record
from api.types.endpoint import PortBinding
from api.types.network import OPTION_MTU

NETWORKS = "networks"
SANDBOXES = "sandboxes"

OVERLAYS = "overlays"
OVERLAY_SERVICES = "overlay_services"

OVERLAY = "overlay"
GATEWAY_NETWORK = "docker_gwbridge"
"""The bridge between containers on overlays and the world, also for the routing mesh. Containers have no names on the
bridge: containers that share the bridge have nothing to do with each other."""
INGRESS_SANDBOX = "ingress-sbox"
"""The container ID of the ingress sandbox."""

HOST, NONE, CONTAINER, BRIDGE = "host", "none", "container", "bridge"
"""Modes of sandboxes. `bridge` stands for any network but host and none."""

OPTION_NAME = "com.docker.network.bridge.name"
OPTION_DEFAULT = "com.docker.network.bridge.default_bridge"
OPTION_ICC = "com.docker.network.bridge.enable_icc"
OPTION_MASQUERADE = "com.docker.network.bridge.enable_ip_masquerade"
OPTION_HOST_BINDING = "com.docker.network.bridge.host_binding_ipv4"
OPTION_INHIBIT = "com.docker.network.bridge.inhibit_ipv4"
OPTION_MODE, OPTION_MODE6 = (f"com.docker.network.bridge.gateway_mode_ipv{family}" for family in (4, 6))
ISOLATED = "isolated"
"""The mode of an internal network on which the host has no address."""
UNPROTECTED = "nat-unprotected"
"""The mode in which all ports of the containers are open to hosts that have a route to the network."""
ROUTED = "routed"
"""The mode of a network without address translation: other hosts reach published ports at the containers' addresses."""
OPTION_SOURCE, OPTION_SOURCE6 = (f"com.docker.network.host_ipv{family}" for family in (4, 6))
AUXILIARY_GATEWAY, AUXILIARY_GATEWAY6 = "DefaultGatewayIPv4", "DefaultGatewayIPv6"
"""Auxiliary addresses of a bridge: the containers' way out, in place of the host's own addresses."""
OPTION_PREFIX = "com.docker.network.container_iface_prefix"


class PoolRecord(Record, kw_only=True, frozen=True):
    """The IPv6 addresses of a network."""

    subnet: str
    gateway: str
    ip_range: str = ""
    auxiliary: dict[str, str] = {}


class NetworkRecord(Record, kw_only=True, frozen=True):
    id: str
    name: str
    driver: str
    created_ns: int = 0
    internal: bool = False
    attachable: bool = False
    ingress: bool = False
    """The overlay of the routing mesh."""
    subnet: str = ""
    gateway: str = ""
    ip_range: str = ""
    auxiliary: dict[str, str] = {}
    ipam_driver: str = "default"
    ipam_options: dict[str, str] | None = None
    gateway_given: bool = False
    """The user named the gateway: shown on inspect also on the default bridge."""
    bridge: str = ""
    """Name of the bridge link; empty for drivers without a bridge."""
    parent: str = ""
    """Of a macvlan network: the host's link under the containers' links."""
    parent_made: bool = False
    """The engine made the parent, and removes the parent with the network."""
    options: dict[str, str] = {}
    labels: dict[str, str] = {}
    pools: tuple[tuple[str, str], ...] = ()
    """(subnet, gateway) of an overlay. The managers give the addresses."""
    checks_gateway: bool = False
    """Of an overlay: as `SwarmNetwork.checks_gateway`."""
    ipv6: bool = False
    """Containers get IPv6 addresses, too."""
    pool6: PoolRecord | None = None
    """The IPv6 subnet. A subnet without `ipv6` is shown and not used, as with dockerd."""
    config_only: bool = False
    """No network, only settings for networks to take over."""
    config: tuple[PoolRecord, ...] = ()
    """Of `config_only`: the subnets among the settings."""
    ipv4: bool = True
    """Of `config_only`: networks with these settings have IPv4."""
    config_from: str = ""
    """The `config_only` network that the settings come from."""
    for_swarm: bool = False
    """This node made the network after a manager's description, for containers that run here."""

    @property
    def scope(self) -> str:
        return "swarm" if self.is_overlay or self.for_swarm else "local"

    @property
    def is_overlay(self) -> bool:
        return self.driver == OVERLAY

    @property
    def joinable(self) -> bool:
        """Containers have addresses of their own on the network."""
        return bool(self.bridge or self.parent) or self.is_overlay

    def get_option(self, name: str, default: str) -> str:
        """A driver option's text."""
        return self.options.get(name, default)

    @property
    def without_ipv4(self) -> bool:
        return (bool(self.bridge) and not self.subnet) or not self.ipv4

    @property
    def predefined(self) -> bool:
        return self.name in ("bridge", "host", "none")

    @property
    def icc(self) -> bool:
        """Containers of the network may talk to each other."""
        return self.get_option(OPTION_ICC, "true") in ("true", "1")

    @property
    def masquerade(self) -> bool:
        return self.get_option(OPTION_MASQUERADE, "true") in ("true", "1")

    @property
    def bridge_address(self) -> str:
        """The host's IPv4 address on the bridge, with the prefix length; "" when the host is to have none there."""
        inhibited = (
            self.get_option(OPTION_INHIBIT, "false") in ("true", "1") or self.get_option(OPTION_MODE, "") == ISOLATED
        )
        return "" if inhibited or not self.subnet else f"{self.gateway}/{self.subnet.partition('/')[2]}"

    @property
    def interface_prefix(self) -> str:
        """The beginning of interface names in containers."""
        return self.get_option(OPTION_PREFIX, "") or "eth"

    @property
    def mtu(self) -> int:
        return int(self.get_option(OPTION_MTU, "0")) or 1500


class EndpointRecord(Record, kw_only=True, frozen=True):
    """A container on a network."""

    id: str
    network_id: str
    network_name: str
    address: str = ""
    prefix_len: int = 0
    gateway: str = ""
    host: str = ""
    """The host's own address on the network, unless the gateway is the host."""
    mac: str = ""
    interface: str = ""
    """Inside: eth0, eth1 ..."""
    link: str = ""
    """The host's end of the veth pair."""
    parent: str = ""
    """In place of a pair (macvlan): the host's link under the container's link."""
    names: tuple[str, ...] = ()
    """The container's names for other containers on the network: container name, short id, aliases."""
    aliases: tuple[str, ...] = ()
    requested_aliases: tuple[str, ...] | None = msgspec.field(name="wished_aliases", default=None)
    """Of `aliases`, those that the user asked for. None: made by a release that did not tell them apart."""
    links: tuple[str, ...] = ()
    """`container:alias`, as asked for."""
    requested_address: str = msgspec.field(name="wished_address", default="")
    overlay: bool = False
    """The host's end of the pair is in the network's own namespace."""
    ingress: bool = False
    """On the routing mesh's network: other containers can't reach the container there."""
    routes: tuple[tuple[str, str], ...] = ()
    """(subnet, gateway) of the network's other subnets."""
    address6: str = ""
    """Empty on a network without IPv6, as are the next three."""
    prefix_len6: int = 0
    gateway6: str = ""
    requested_address6: str = msgspec.field(name="wished_address6", default="")
    link_local: tuple[str, ...] = ()
    """More addresses from the user, of 169.254.0.0/16 and fe80::/64."""
    driver_options: dict[str, str] = {}
    """See `endpointoptions`."""
    gw_priority: int = 0
    """The highest has the default route."""
    routed: bool = False
    """The network has the mode `ROUTED` for IPv4."""
    routed6: bool = False

    @property
    def addresses(self) -> tuple[str, ...]:
        """The addresses for other containers: none, or at most an address of each family."""
        return tuple(address for address in (self.address, self.address6) if address)


class PublishedPort(Record, kw_only=True, frozen=True):
    """A port of the host that leads to a container's port. On a `ROUTED` network the host's port is 0."""

    protocol: str
    host_ip: str
    host_port: int
    container_ip: str
    container_port: int

    @property
    def direct(self) -> bool:
        """The port is open at the container's own address, and takes no port of the host."""
        return not self.host_port

    @property
    def is_forwarded_by_rule(self) -> bool:
        """A rule of the kernel leads to the container: both addresses are of a kind. See `carrying` for the others."""
        return (":" in self.host_ip) == (":" in self.container_ip)


class SandboxRecord(Record, kw_only=True, frozen=True):
    """A running container's network namespace and endpoints."""

    id: str
    container_id: str
    container_name: str
    mode: str
    """`BRIDGE`, `HOST`, `NONE` or `CONTAINER`."""
    netns: str = ""
    """Path; empty shares the host's."""
    netns_inode: int = 0
    """Identifies the namespace only while it lives."""
    owned: bool = True
    """False: the namespace belongs to another container, or to the host."""
    directory: str
    hostname: str = ""
    domainname: str = ""
    extra_hosts: tuple[str, ...] = ()
    dns: tuple[str, ...] = ()
    dns_search: tuple[str, ...] = ()
    dns_options: tuple[str, ...] = ()
    endpoints: tuple[EndpointRecord, ...] = ()
    published: tuple[PublishedPort, ...] = ()
    exposed: tuple[str, ...] = ()
    ports: dict[str, tuple[PortBinding, ...]] = {}
    """The bindings from the user. Published while a network of the container allows publishing."""
    publish_all: bool = False
    embedded_dns: bool = False
    without_ipv6: bool = False
    """The container gets no IPv6 addresses, and no names for such addresses."""
    no_outbound: bool = False
    gateway_dns: bool = False
    """The embedded DNS also answers at the address of the gateway."""
    link_prefix: str = "sv"
    """Of the host's ends of its veth pairs."""
    files_of: str = ""
    """Directory with the hosts, hostname and resolv.conf of the sandbox; empty: `directory`."""

    @property
    def on_host(self) -> tuple[PublishedPort, ...]:
        """The published ports that have a port of the host."""
        return tuple(port for port in self.published if not port.direct)

    @property
    def way_out(self) -> EndpointRecord | None:
        """The endpoint of the IPv4 default route."""
        return next((endpoint for endpoint in self._ranked if endpoint.gateway), None)

    @property
    def way_out6(self) -> EndpointRecord | None:
        """The endpoint of the IPv6 default route. Not always the endpoint of the IPv4 default route."""
        return next((endpoint for endpoint in self._ranked if endpoint.gateway6), None)

    @property
    def _ranked(self) -> list[EndpointRecord]:
        """As dockerd ranks networks for the default routes: by the user's priority, those with IPv4 and IPv6 first, by
        name."""
        return sorted(
            self.endpoints,
            key=lambda endpoint: (
                endpoint.network_name == GATEWAY_NETWORK,
                -endpoint.gw_priority,
                not (endpoint.gateway and endpoint.gateway6),
                endpoint.network_name,
            ),
        )

    @property
    def publishing(self) -> list[EndpointRecord]:
        """The endpoints for published ports, that of the default route first. Packets of all other endpoints don't pass
        the host's rules."""
        return [
            endpoint for endpoint in self._ranked if (endpoint.gateway or endpoint.gateway6) and not endpoint.parent
        ]
