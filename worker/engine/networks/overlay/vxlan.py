"""An overlay network on this host: a namespace with a bridge and a VXLAN link. Blocking.

The VXLAN link is created by a request from the host's namespace, so that its packets use the host's underlay. The
link is bound to no address, so networks survive a change of the host's address. The link learns nothing: its tables are
written explicitly (`forwarding`). Address questions are answered from its neighbour entries, so no broadcast leaves the
host. The gateway has the same address on every host's bridge.

Source: `ip-link(8)` type vxlan; the kernel's Documentation/networking/vxlan.rst.
"""

import contextlib
import socket
from collections.abc import Callable, Mapping
from functools import partial
from ipaddress import ip_address
from pathlib import Path

import msgspec

from api.rules.network.ipam import mac_of
from api.types.dataplane import Overlay
from worker.engine.files.descriptors import open_descriptor
from worker.engine.networks.kernel import links6
from worker.engine.networks.kernel.links import all_links, index_of, make_sandbox, remove_inside
from worker.engine.networks.kernel.rtnl import RouteSocket
from worker.engine.networks.kernel.sysctls import write_sysctl
from worker.engine.networks.kernel.xfrm import PORT as ENCRYPTED_PORT
from worker.engine.syscalls import netns

BRIDGE, VXLAN = "br0", "vxlan0"
PORT = 4789


class Difference(msgspec.Struct, frozen=True):
    """Differences between the kernel's tables and the wanted tables."""

    missing: Mapping[str, str]
    """Address to node."""
    surplus: frozenset[str]

    def __bool__(self) -> bool:
        return bool(self.missing) or bool(self.surplus)


def mac_for_address(address: str) -> str:
    """The MAC address that belongs to an address on an overlay."""
    return mac_of(ip_address(address))


def ensure(path: Path, overlay: Overlay, *, is_silent: bool = False) -> bool:
    """Make the network's namespace unless it exists; returns whether it was made. A failure leaves nothing behind.
    `is_silent`: a new one ignores probes."""
    if netns.is_namespace(path) and netns.call(path, lambda: index_of(VXLAN) is not None):
        return False
    if netns.is_namespace(path) and any(link.kind == "veth" and link.master for link in netns.call(path, all_links)):
        return repair_link(path, overlay)  # a new namespace would cut these containers off
    remove(path)
    make_sandbox(path)
    try:
        if is_silent:
            answer_probes(path, on=False)
        _add_vxlan(path, overlay)
        netns.call(path, lambda: _create_links(overlay))
    except BaseException:
        remove(path)
        raise
    return True


def repair_link(path: Path, overlay: Overlay) -> bool:
    """Put the VXLAN link back if it was removed, set down or taken off the bridge. Returns whether it was."""
    link = next((candidate for candidate in netns.call(path, all_links) if candidate.name == VXLAN), None)
    if link is not None and link.up and link.master:
        return False
    if link is None:
        _add_vxlan(path, overlay)

    def work() -> None:
        with RouteSocket() as route:
            _attach_vxlan_to_bridge(route, overlay)
        if overlay.pool6 is not None:
            links6.enable_without_address(VXLAN)

    netns.call(path, work)
    return True


def _attach_vxlan_to_bridge(route: RouteSocket, overlay: Overlay) -> None:
    vxlan = socket.if_nametoindex(VXLAN)
    route.set_mtu(vxlan, overlay.mtu)
    route.set_master(vxlan, socket.if_nametoindex(BRIDGE))
    route.set_up(vxlan)
    # links.py sets the entries for this host's containers; all others are behind this port
    route.disable_learning(vxlan)


def udp_port(overlay: Overlay) -> int:
    """The destination port of the network's packets between nodes."""
    return ENCRYPTED_PORT if overlay.encrypted else overlay.port or PORT


def _add_vxlan(path: Path, overlay: Overlay) -> None:
    with open_descriptor(path) as descriptor, RouteSocket() as route:
        # Earlier releases created the link in the host's namespace, where a crash could leave it.
        if (stale := index_of(f"shvx{overlay.vni}")) is not None:
            route.remove_link(stale)
        port, ipv6 = udp_port(overlay), ":" in overlay.local
        route.add_vxlan(VXLAN, vni=overlay.vni, port=port, ipv6=ipv6, namespace=descriptor)


def _create_links(overlay: Overlay) -> None:
    write_sysctl("ipv4/ip_forward", "1")
    for program in ("iptables", "ip6tables"):
        if Path(f"/proc/sys/net/bridge/bridge-nf-call-{program}").exists():
            write_sysctl(f"bridge/bridge-nf-call-{program}", "0")
    with RouteSocket() as route:
        route.add_link(BRIDGE, "bridge", mtu=overlay.mtu)
        bridge = socket.if_nametoindex(BRIDGE)
        if overlay.pool6 is not None:
            # IPv6 neighbour discovery uses multicast. With snooping, the bridge would stop sending these requests to
            # the VXLAN link as soon as a container acts as a multicast querier.
            route.disable_snooping(bridge)
        for pool in overlay.pools:
            route.add_address(bridge, pool.gateway, int(pool.subnet.partition("/")[2]))
        _attach_vxlan_to_bridge(route, overlay)
        route.set_up(bridge)
        route.keep_hardware_address(bridge)
        if overlay.pool6 is not None:
            links6.open_overlay(route, bridge, (BRIDGE, VXLAN), overlay.pool6)


def remove(path: Path) -> None:
    """Remove the network's namespace. Idempotent.

    The VXLAN link is removed first. The kernel may take a while to remove the namespace, and the link's number would be
    in use until then.
    """
    if netns.is_namespace(path):
        with contextlib.suppress(OSError):
            remove_inside(path, VXLAN)
    netns.remove(path)


def remove_ports(path: Path, chosen: Callable[[str], bool]) -> None:
    """Remove the containers' links whose names are `chosen`."""

    def work() -> None:
        with RouteSocket() as route:
            for index, name in socket.if_nameindex():
                if name not in ("lo", BRIDGE, VXLAN) and chosen(name):
                    with contextlib.suppress(OSError):  # the kernel was faster
                        if route.kind_of(index) == "veth":
                            route.remove_link(index)

    netns.call(path, work)


def change(path: Path, missing: Mapping[str, str], surplus: frozenset[str]) -> None:
    """Update the forwarding and neighbour tables. `missing` maps addresses to nodes."""

    def work() -> None:
        index = socket.if_nametoindex(VXLAN)
        with RouteSocket() as route:
            for address in surplus:
                route.delete_neighbour(index, address)
                if ":" not in address:  # a container's two addresses share one forwarding entry
                    route.delete_forwarding(index, mac_for_address(address))
            for address, node in missing.items():
                route.set_forwarding(index, mac_for_address(address), node)
                route.set_neighbour(index, address, mac_for_address(address))

    netns.call(path, work)


def find_differences(path: Path, wanted: Mapping[str, str]) -> Difference:
    """Compare the kernel's tables with the wanted nodes of all addresses."""
    neighbours, forwarding = netns.call(path, _read_neighbor_tables)
    missing = {
        address: node
        for address, node in wanted.items()
        if neighbours.get(address) != mac_for_address(address) or forwarding.get(mac_for_address(address)) != node
    }
    known = {mac_for_address(address): address for address in wanted}
    surplus = {address for address in neighbours if address not in wanted}
    surplus |= {address for hardware in forwarding if hardware not in known and (address := address_of(hardware))}
    return Difference(missing, frozenset(surplus))


def address_of(hardware: str) -> str:
    """The inverse of `mac_for_address`; empty for other MAC addresses."""
    return socket.inet_ntoa(bytes.fromhex(hardware.replace(":", ""))[2:]) if hardware.startswith("02:42:") else ""


def stop_learning() -> None:
    """Undo `learning.py` in the calling thread's namespace. The entries of containers stay until the next check."""
    index = socket.if_nametoindex(VXLAN)
    with RouteSocket() as route:
        route.vxlan_learning(index, on=False)
        for entry in route.list_neighbours(index, socket.AF_BRIDGE):
            if not entry.permanent and not address_of(entry.mac):
                route.delete_forwarding(index, entry.mac)


def answer_probes(path: Path, *, on: bool) -> None:
    """Set whether the kernel responds to the probes of other nodes."""
    netns.call(path, lambda: write_sysctl("ipv4/icmp_echo_ignore_all", "0" if on else "1"))


def reset_after_restart(path: Path) -> None:
    """Reset what may have been changed while no daemon was running, or when the last daemon expected a shutdown."""
    netns.call(path, stop_learning)
    answer_probes(path, on=True)


def set_mtu(path: Path, mtu: int, containers: Mapping[str, tuple[Path, str]]) -> bool:
    """Set the MTU of all links of the network. Returns whether any had another one.

    Args:
        containers: the namespace and interface at the other end of each veth link.
    """

    def inside(interface: str) -> None:
        with RouteSocket() as route:
            route.set_mtu(socket.if_nametoindex(interface), mtu)

    def work() -> bool:
        with RouteSocket() as route:
            wrong = [link for link in route.all_links() if link.kind in ("veth", "vxlan", "bridge") and link.mtu != mtu]
            for link in wrong:
                try:
                    if link.name in containers:
                        namespace, interface = containers[link.name]
                        netns.call(namespace, partial(inside, interface))
                    route.set_mtu(link.index, mtu)
                except OSError:
                    if link.kind != "veth":  # a container may just have exited
                        raise
        return bool(wrong)

    return netns.call(path, work)


def _read_neighbor_tables() -> tuple[dict[str, str], dict[str, str]]:
    """(address to MAC address, MAC address to node) of the VXLAN link. A learnt entry has no node."""
    index = socket.if_nametoindex(VXLAN)
    with RouteSocket() as route:
        neighbours = {
            entry.address: entry.mac
            for family in (socket.AF_INET, socket.AF_INET6)
            for entry in route.list_neighbours(index, family)
            if entry.permanent  # the kernel adds entries of its own for multicast
        }
        forwarding = {
            entry.mac: entry.address if entry.permanent else ""
            for entry in route.list_neighbours(index, socket.AF_BRIDGE)
        }
    return neighbours, forwarding
