"""Descriptions of the kernel links that networks and containers need. Pure."""

from pathlib import Path

import msgspec


class BridgePlan(msgspec.Struct, frozen=True):
    """The wanted state of a bridge."""

    name: str
    address: str
    """The gateway, as `address/prefix`."""
    mtu: int = 1500
    filtered: bool = False
    """Packets between the bridge's ports must pass the firewall too (icc off)."""
    address6: str = ""
    """The IPv6 gateway, as `address/prefix`; empty for none."""
    owner: str = ""
    """Stored on a new link as its alias."""


class EndpointPlan(msgspec.Struct, frozen=True):
    """The wanted state of a veth pair, or of a macvlan link on `parent`."""

    link: str
    bridge: str
    interface: str
    mac: str
    address: str
    prefix_len: int
    gateway: str
    """The default route of the namespace; empty for none."""
    mtu: int = 1500
    within: Path | None = None
    """The namespace with the bridge; None: the host's namespace."""
    routes: tuple[tuple[str, str], ...] = ()
    """(subnet, gateway) of routes besides the default route."""
    parent: str = ""
    """The host's link below a macvlan link; empty for a veth pair."""
    mode: int = 0
    """Of a macvlan link: the kernel's number."""
    address6: str = ""
    """Empty: the link has no IPv6."""
    prefix_len6: int = 0
    gateway6: str = ""
    """The IPv6 default route of the namespace; empty for none."""
    link_local: tuple[str, ...] = ()
    """More addresses, of 169.254.0.0/16 and fe80::/64."""
    sysctls: tuple[tuple[str, str], ...] = ()
    """Settings of the container's link: (path below /proc/sys/net, value)."""
