"""A node's knowledge about swarm networks: plain values, derived from the store by the managers, carried in
assignments, and put into the kernel by the engine.

An overlay travels as an `Overlay` and an `OverlayService` for each of its services. MAC addresses are left out: they
follow from the addresses (`api.rules.network.ipam.mac_of`).
"""

from __future__ import annotations

import msgspec
from msgspec.structs import replace

from api.types.base import Record
from api.types.httpproxy import HttpListeners, HttpRoute
from api.types.wireguard import WireGuardPlan


class OverlayPool(Record, frozen=True, kw_only=True):
    subnet: str
    gateway: str
    range: str = ""
    """For IPv6: the part of the subnet for containers, if not the whole subnet."""


class IngressEndpoint(Record, frozen=True, kw_only=True):
    """Another node's ingress endpoint: its address on the ingress network, and the node's underlay address."""

    address: str
    node: str


class OverlayKey(Record, frozen=True, kw_only=True):
    """Another node's key for traffic to this node. Never logged."""

    node: str
    """The sender's underlay address."""
    spi: int
    key: bytes

    def __repr__(self) -> str:
        return f"OverlayKey(node={self.node!r}, spi={self.spi:#x})"


class Overlay(Record, frozen=True, kw_only=True):
    """A network as seen by a node."""

    id: str
    name: str
    vni: int
    pools: list[OverlayPool]
    local: str
    """The node's own underlay address, for packets from other nodes."""
    mtu: int = 1450
    internal: bool = False
    attachable: bool = False
    ingress: bool = False
    gate: str = ""
    """This node's address with prefix length on the ingress network."""
    ingress_endpoints: list[IngressEndpoint] = msgspec.field(name="gates", default_factory=list)
    options: dict[str, str] = {}
    labels: dict[str, str] = {}
    created_ns: int = 0
    encrypted: bool = False
    keys: list[OverlayKey] | None = None
    """For an encrypted network: keys of the other nodes on the network. None before the managers' first word: keys are
    not stored."""
    port: int = 0
    """UDP port between nodes; 0: the default."""
    known: list[int] = []
    """This node's own keys already known to the others, by SPI."""
    pool6: OverlayPool | None = None
    """None: the network has no IPv6."""
    node_labels: dict[str, str] = {}
    """Of the ingress network: those of this node's labels that `OverlayPort.at` names."""
    http_listeners: HttpListeners | None = None
    """Of the ingress network, if this node runs the HTTP proxy."""
    stale_addresses: dict[str, list[str]] = {}
    """By the underlay address of another node: the addresses that it may take for those of earlier containers."""
    checks_gateway: bool = False
    """As `SwarmNetwork.checks_gateway`."""


class OverlayTask(Record, frozen=True, kw_only=True):
    """A task on its node, running or not."""

    id: str
    name: str
    address: str
    node: str
    """Underlay address of the task's node."""
    serving: bool = False
    """Running, as requested: the task gets new connections, and its names resolve."""
    container_id: str = ""
    address6: str = ""
    """Empty on a network without IPv6."""
    hostname: str = ""
    """Chosen by the user for the container."""
    pending: bool = False
    """The task should run but is not serving, for instance until it is healthy. Only its own names resolve."""
    node_down: bool = False
    """The task was running when the managers lost its node, and no replacement runs yet. It is not `serving`, but
    gets traffic from the nodes whose probes its node answers, if they have no better task."""
    lost: bool = False
    """Its node is down, whether or not a replacement runs."""
    version: int = 0
    """For the HTTP proxy, while the running tasks have several versions: from 1 for the oldest one. Otherwise 0."""
    standby: bool = False
    """It has a `version`, and runs without traffic. It is still asked for static files that another version lacks."""
    awaits_listener: bool = False
    """It would serve if its program listened. The tasks of its own service find it among the serving ones."""
    has_data: bool = False
    """For the HTTP proxy: a backup or a copy of its data may freeze it."""


class OverlayPort(Record, frozen=True, kw_only=True):
    protocol: str
    published: int
    target: int
    at: str = ""
    """Addresses of nodes (`api.rules.labels.publishing`); empty: all. Only in `OverlayService.placed`, likewise the
    next."""
    proxied: bool = False


class OverlayService(Record, frozen=True, kw_only=True):
    """A service on a network."""

    network_id: str
    id: str
    name: str
    vip: str = ""
    """Empty: the service's name leads to the tasks themselves (dnsrr)."""
    aliases: list[str] = []
    tasks: list[OverlayTask] = []
    ports: list[OverlayPort] = []
    """Published ports; on the ingress network only."""
    proxied: list[OverlayPort] = []
    """Published TCP ports whose connections begin with a PROXY protocol header. They are not among `ports`: a node
    without knowledge of them must not lead anybody there without the header."""
    placed: list[OverlayPort] = []
    """Published ports that answer on some of a node's addresses. They are not among `ports`, for the same reason."""
    local_only: bool = False
    """The mesh leads connections only to tasks on the node that took them."""
    standalone: bool = msgspec.field(name="guest", default=False)
    """No service, but a user's own container, which is the only task."""
    vip6: str = ""
    """Beside `vip`, on a network with IPv6."""
    http: HttpRoute | None = None
    """On the ingress network, for the nodes that run the HTTP proxy."""
    isolated: bool = False
    """The tasks are on the ingress network only for the HTTP proxy, or for ports on loopback addresses."""
    resolves_self: bool = False
    """A task that is starting finds itself under the service's names, even while other tasks serve."""
    stack: str = ""
    """Of a service of `shoal deploy` or `shoal run`. Its tasks find their own stack's services first."""

    @property
    def without_keys(self) -> OverlayService:
        """As a node stores it: private keys and password hashes are not written to its disk."""
        if self.http is None:
            return self
        certificates = [replace(certificate, pem=b"") for certificate in self.http.certificates]
        routes = [replace(route, users=route.users and replace(route.users, lines="")) for route in self.http.routes]
        return replace(self, http=replace(self.http, certificates=certificates, routes=routes))

    @property
    def entrances(self) -> list[OverlayPort]:
        """All published ports, in the form of `placed`."""
        if not self.proxied and not self.placed:
            return self.ports
        return [*self.ports, *(replace(port, proxied=True) for port in self.proxied), *self.placed]

    @property
    def key(self) -> str:
        return f"{self.network_id}/{self.id}"


class OverlayChange(Record, frozen=True, kw_only=True):
    """Changes for a node, up to `index`. With `complete`, everything unnamed is gone."""

    index: int
    complete: bool = False
    update: list[Overlay] = []
    remove: list[str] = []
    """Ids of removed networks; their services go with them."""
    update_services: list[OverlayService] = []
    remove_services: list[str] = []
    wireguard: WireGuardPlan | None = None
