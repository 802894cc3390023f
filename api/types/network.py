"""Network requests and responses (v1.24 section 3.5). Null stands for absent, as in clients' requests."""

from __future__ import annotations

from typing import Annotated

import msgspec

from api.types.base import Api
from api.types.endpoint import EndpointSettings
from api.types.since import since

OPTION_MTU = "com.docker.network.driver.mtu"
OPTION_IPV4, OPTION_IPV6 = "com.docker.network.enable_ipv4", "com.docker.network.enable_ipv6"
"""As `EnableIPv4` and `EnableIPv6`, which win over them."""
OPTION_INTERFACE, OPTION_SYSCTLS = "com.docker.network.endpoint.ifname", "com.docker.network.endpoint.sysctls"
"""Of a container's endpoint on a network."""
OPTION_VXLAN_IDS = "com.docker.network.driver.overlay.vxlanid_list"


class IPAMConfig(Api, kw_only=True, omit_defaults=True):
    subnet: str = ""
    ip_range: str = ""
    gateway: str = ""
    auxiliary_addresses: dict[str, str] | None = None
    aux_address: dict[str, str] | None = None
    """The same, by the name in v1.24's text."""


class IPAM(Api, kw_only=True):
    driver: str | None = "default"
    options: dict[str, str] | None = None
    config: list[IPAMConfig] | None = msgspec.field(default_factory=list)


class ConfigReference(Api, kw_only=True):
    """A network with settings for another network."""

    network: str = ""


class NetworkCreate(Api, kw_only=True):
    """Body of `POST /networks/create`."""

    name: str = ""
    check_duplicate: bool | None = False
    driver: str | None = "bridge"
    internal: bool | None = False
    attachable: bool | None = False
    ingress: bool | None = False
    config_only: bool | None = False
    scope: str | None = ""
    ipam: IPAM | None = None
    enable_ipv4: Annotated[bool | None, since("1.48", gated=True)] = msgspec.field(name="EnableIPv4", default=None)
    enable_ipv6: bool | None = msgspec.field(name="EnableIPv6", default=None)
    """None: as the driver's options say."""
    options: dict[str, str] | None = None
    labels: dict[str, str] | None = None
    config_from: ConfigReference | None = None


class NetworkCreated(Api, kw_only=True):
    id: str = msgspec.field(name="Id")
    warning: str = ""


class NetworkContainer(Api, kw_only=True):
    """A container on a network, as shown by an inspection."""

    name: str
    endpoint_id: str
    mac_address: str
    ipv4_address: str = msgspec.field(name="IPv4Address")
    """With the prefix length."""
    ipv6_address: str = msgspec.field(name="IPv6Address", default="")


class NetworkPeer(Api, kw_only=True):
    """A node with tasks on a swarm's network."""

    name: str
    ip: str = msgspec.field(name="IP")


class NetworkTask(Api, kw_only=True):
    name: str
    endpoint_id: str = msgspec.field(name="EndpointID")
    endpoint_ip: str = msgspec.field(name="EndpointIP")
    info: dict[str, str]


class NetworkService(Api, kw_only=True):
    """A service on a swarm's network."""

    vip: str = msgspec.field(name="VIP")
    ports: list[str]
    local_lb_index: int = msgspec.field(name="LocalLBIndex", default=0)
    """Number in a kernel's load balancer; ours has no such numbers."""
    tasks: list[NetworkTask]


class SubnetStatus(Api, kw_only=True):
    in_use: int = msgspec.field(name="IPsInUse")
    """Assigned or reserved."""
    available: int = msgspec.field(name="DynamicIPsAvailable")


class IPAMStatus(Api, kw_only=True):
    subnets: dict[str, SubnetStatus]


class NetworkStatus(Api, kw_only=True):
    ipam: IPAMStatus


class Network(Api, kw_only=True):
    name: str
    id: str = msgspec.field(name="Id")
    created: str
    scope: str
    driver: str
    enable_ipv4: Annotated[bool, since("1.48")] = msgspec.field(name="EnableIPv4", default=True)
    enable_ipv6: bool = msgspec.field(name="EnableIPv6", default=False)
    ipam: IPAM
    internal: bool
    attachable: bool
    ingress: Annotated[bool, since("1.29")] = False
    config_from: Annotated[ConfigReference, since("1.30")] = msgspec.field(default_factory=ConfigReference)
    config_only: Annotated[bool, since("1.30")] = False
    containers: dict[str, NetworkContainer]
    options: dict[str, str]
    labels: dict[str, str]
    peers: Annotated[list[NetworkPeer] | msgspec.UnsetType, since("1.25")] = msgspec.UNSET
    services: Annotated[dict[str, NetworkService] | msgspec.UnsetType, since("1.28")] = msgspec.UNSET
    """When the inspection asked for all."""
    status: Annotated[NetworkStatus | msgspec.UnsetType, since("1.52")] = msgspec.UNSET
    """In an inspection. A worker does not know the addresses of a swarm's network."""


class PruneReport(Api, kw_only=True):
    """POST /networks/prune."""

    networks_deleted: list[str] | None = None


class NetworkConnect(Api, kw_only=True):
    """Body of `POST /networks/{id}/connect`."""

    container: str = ""
    endpoint_config: EndpointSettings | None = None


class NetworkDisconnect(Api, kw_only=True):
    """Body of `POST /networks/{id}/disconnect`."""

    container: str = ""
    force: bool = False
