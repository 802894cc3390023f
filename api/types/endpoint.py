"""Network endpoint shapes, shared by containers and networks (v1.24 sections 3.1 and 3.5)."""

from __future__ import annotations

from typing import Annotated

import msgspec

from api.types.base import Api
from api.types.since import HIDDEN, since


class PortBinding(Api):
    host_ip: str = msgspec.field(name="HostIp", default="")
    host_port: str = ""


class EndpointIPAMConfig(Api, omit_defaults=True):
    ipv4_address: str = msgspec.field(name="IPv4Address", default="")
    ipv6_address: str = msgspec.field(name="IPv6Address", default="")
    link_local_ips: list[str] = msgspec.field(name="LinkLocalIPs", default_factory=list)


class EndpointSettings(Api):
    """Both the request (IPAMConfig, Links, Aliases, MacAddress) and the result."""

    ipam_config: EndpointIPAMConfig | None = None
    links: list[str] | None = None
    aliases: list[str] | None = None
    """In answers before 1.45 also the container's short id and host name, on networks where names count."""
    network_id: str = ""
    endpoint_id: str = ""
    gateway: str = ""
    ip_address: str = ""
    ip_prefix_len: int = 0
    ipv6_gateway: str = msgspec.field(name="IPv6Gateway", default="")
    global_ipv6_address: str = msgspec.field(name="GlobalIPv6Address", default="")
    global_ipv6_prefix_len: int = msgspec.field(name="GlobalIPv6PrefixLen", default=0)
    mac_address: str = ""
    driver_opts: Annotated[dict[str, str] | None, since("1.30")] = None
    gw_priority: Annotated[int, since("1.48")] = 0
    """The network with the highest number has the default route."""
    dns_names: Annotated[list[str] | None, since("1.44")] = msgspec.field(name="DNSNames", default=None)
    """All names of the container on this network."""
    requested_aliases: Annotated[list[str] | None, HIDDEN] = msgspec.field(name="WishedAliases", default=None)
    """Of `aliases`, those that the user asked for."""
