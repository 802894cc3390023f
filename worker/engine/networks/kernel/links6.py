"""Kernel settings for IPv6 only. Blocking, in the calling thread's namespace.

Duplicate address detection is off. The engine gives out all addresses and gives none twice. Also, bridges send a
container's own question back to the container (hairpin), and an older kernel takes the question for another host's
response.
"""

import socket
from pathlib import Path

from api.errors import NotSupported
from api.types.dataplane import OverlayPool
from worker.engine.networks.kernel.linkplans import EndpointPlan
from worker.engine.networks.kernel.rtnl import RouteSocket
from worker.engine.networks.kernel.sysctls import NET, write_sysctl
from worker.engine.syscalls import netns

_ALL_OFF = NET / "ipv6/conf/all/disable_ipv6"


def is_ipv6_usable() -> bool:
    """Whether this kernel has IPv6 and IPv6 is enabled."""
    try:
        return _ALL_OFF.read_text().strip() == "0"
    except OSError:
        return False


def ignore_router_advertisements(name: str) -> None:
    """Accept no IPv6 routes from containers on this link, even on a network without IPv6."""
    file = NET / f"ipv6/conf/{name}/accept_ra"
    if file.exists():
        file.write_text("0")


def open_bridge(route: RouteSocket, index: int, name: str, address: str) -> None:
    """Give a bridge its gateway address (`address/prefix`). Idempotent."""
    write_sysctl(f"ipv6/conf/{name}/disable_ipv6", "0")
    write_sysctl(f"ipv6/conf/{name}/accept_dad", "0")
    gateway, _, prefix = address.partition("/")
    route.add_address6(index, gateway, int(prefix))


def open_overlay(route: RouteSocket, bridge: int, names: tuple[str, str], pool: OverlayPool) -> None:
    """Enable IPv6 in the namespace of an overlay: the bridge gets the gateway's address, and the VXLAN link, the second
    of `names`, can have neighbour entries. Raises NotSupported."""
    if not (NET / "ipv6").exists():
        raise NotSupported("EnableIPv6: this host's kernel has no IPv6")
    for name in names:
        enable_without_address(name)
    route.add_address6(bridge, pool.gateway, int(pool.subnet.partition("/")[2]))


def enable_without_address(name: str) -> None:
    write_sysctl(f"ipv6/conf/{name}/addr_gen_mode", "1")  # the kernel generates no address of its own
    write_sysctl(f"ipv6/conf/{name}/accept_ra", "0")
    write_sysctl(f"ipv6/conf/{name}/disable_ipv6", "0")


def forward() -> None:
    """Enable IPv6 forwarding on the host.

    Forwarding stays enabled, because other programs may rely on it by now. A host that forwards ignores router
    advertisements, unless a link explicitly accepts them. So links that have accepted them until now get this setting.
    """
    if (NET / "ipv6/conf/all/forwarding").read_text().strip() != "0":
        return
    for file in (NET / "ipv6/conf").glob("*/accept_ra"):
        if file.parent.name != "all" and file.read_text().strip() == "1":
            file.write_text("2")
    write_sysctl("ipv6/conf/all/forwarding", "1")


def configure(route: RouteSocket, index: int, plan: EndpointPlan) -> None:
    """Enable and configure IPv6 on the container's end of a link, inside the container's namespace."""
    settings = f"ipv6/conf/{plan.interface}"
    write_sysctl("ipv6/conf/lo/disable_ipv6", "0")  # still off in containers that an earlier release has started
    write_sysctl(f"{settings}/accept_dad", "0")
    if not plan.parent:  # a bridge has only containers, and containers are no routers
        write_sysctl(f"{settings}/accept_ra", "0")
    write_sysctl(f"{settings}/disable_ipv6", "0")
    route.add_address6(index, plan.address6, plan.prefix_len6)
    if plan.gateway6:
        route.default_route6(index, plan.gateway6)


def set_default_route(namespace: Path, interface: str, gateway: str) -> None:
    """Point the namespace's IPv6 default route at `gateway` on the link `interface`."""

    def change() -> None:
        with RouteSocket() as route:
            route.default_route6(socket.if_nametoindex(interface), gateway)

    netns.call(namespace, change)
