"""The network settings of the daemon."""

from collections.abc import Mapping
from ipaddress import IPv4Interface
from pathlib import Path

import msgspec

from api.errors import InvalidArgument
from api.rules.network.ipam import AddressPools
from worker.engine.networks.firewall import quote
from worker.engine.networks.firewall.rules import ANY


class NetworkConfig(msgspec.Struct, frozen=True):
    """The names are those of dockerd's flags."""

    bridge: str = ""
    """Link of the predefined network `bridge`. Empty: a link that no other engine of the host uses. `none`: the network
    does not exist."""
    owns_bridge: bool = False
    """An address that `bridge` has already is not the user's choice: dockerd has left it."""
    remove_bridge: bool = False
    """Remove that link when the daemon ends, unless containers run on with it."""
    bip: str = ""
    """Gateway of the network `bridge` with prefix length, as `172.17.0.1/16`. Empty: the first free default pool."""
    fixed_cidr: str = ""
    """Part of that network's subnet for containers' addresses. Empty: the whole subnet."""
    ipv6: bool = False
    """The network `bridge` has IPv6, also without the next two."""
    bip6: str = ""
    """IPv6 gateway of the network `bridge` with prefix length."""
    fixed_cidr_v6: str = ""
    """IPv6 subnet of the network `bridge`; with `bip6`, part of its subnet for containers' addresses."""
    default_gateway: str = ""
    default_gateway_v6: str = ""
    """IPv6 gateway of the containers on the network `bridge`. Empty: the host."""
    pools: AddressPools = msgspec.field(default_factory=AddressPools)
    mtu: int = 1500
    peer_port: int = 0
    """Of the peer channel, which other nodes may reach through WireGuard."""
    default_options: Mapping[str, Mapping[str, str]] = msgspec.field(default_factory=dict)
    """Options for new networks of the user's, by driver."""
    ip: str = ANY
    """Host address for published ports without an address."""
    userland_proxy: bool = True
    """Publish ports on IPv6 addresses of the host also for containers without such an address."""
    host_gateway_ips: tuple[str, ...] = ()
    """The addresses behind `host-gateway`. Empty: the network `bridge`'s, or without that network the container's
    gateway."""
    icc: bool = True
    ip_masq: bool = True
    ip_forward_no_drop: bool = False
    """Where the engine turned IP forwarding on, let packets pass between networks that are not the engine's."""
    ports_bypass_firewall: bool = False
    """Other machines reach published ports whatever the host's input rules say, as with dockerd."""
    dns: tuple[str, ...] = ()
    dns_search: tuple[str, ...] = ()
    dns_options: tuple[str, ...] = ()
    """These three DNS settings are for containers without settings of their own."""
    resolv_conf: Path = Path("/etc/resolv.conf")
    resolved_conf: Path = Path("/run/systemd/resolve/resolv.conf")
    """File in which systemd-resolved lists its upstream servers."""
    hosts: Path = Path("/etc/hosts")

    def validate(self) -> None:
        """Raises InvalidArgument naming the flag."""
        if self.bridge:
            quote.check_link_name("--bridge", self.bridge)
        if self.bip:
            try:
                IPv4Interface(self.bip)
            except ValueError:
                raise InvalidArgument(f"--bip {self.bip!r}: not an address with a prefix length") from None
