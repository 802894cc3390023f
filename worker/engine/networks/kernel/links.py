"""Bridges, veth pairs, addresses and routes by rtnetlink. Blocking; each `Links` belongs to one thread.

Link names are ours, so a link is found by its name with one ioctl, without a dump of all links. One message makes a
whole veth pair: the peer already inside the container's namespace, the host end already on the bridge and up. Requests
for every container start go through `rtnl`.
"""

import contextlib
import errno
import os
import socket
from collections.abc import Iterable
from ipaddress import IPv4Interface, IPv6Interface
from pathlib import Path
from typing import BinaryIO

from api.errors import Conflict, Internal
from worker.engine.files.descriptors import open_descriptor
from worker.engine.networks.kernel import links6
from worker.engine.networks.kernel.linkplans import BridgePlan, EndpointPlan
from worker.engine.networks.kernel.rtnl import LinkSeen, RouteSocket
from worker.engine.networks.kernel.sysctls import write_sysctl
from worker.engine.syscalls import netns
from worker.engine.syscalls.modules import need_bridge_filter

LINK_LOCAL_PREFIX, LINK_LOCAL_PREFIX6 = 16, 64
_LOOPBACK = 1


def index_of(name: str) -> int | None:
    """The link's index in the calling thread's namespace; None if there is no such link."""
    try:
        return socket.if_nametoindex(name)
    except OSError:
        return None


def _existing_index(name: str) -> int:
    index = index_of(name)
    if index is None:
        raise Internal(f"link {name} is gone")
    return index


def all_links() -> list[LinkSeen]:
    """Those of the calling thread's namespace."""
    with RouteSocket() as route:
        return route.all_links()


class Links:
    """The host's links. Make, use and close it in the same thread."""

    def __init__(self) -> None:
        self._route = RouteSocket()

    def close(self) -> None:
        self._route.close()

    def ensure_bridge(self, plan: BridgePlan) -> None:
        """Make the bridge, or correct an existing bridge. Idempotent. Raises Conflict for another kind of link, and
        OSError if the plan is `filtered` and the kernel has no bridge-netfilter."""
        index = index_of(plan.name)
        if index is None:
            self._route.add_link(plan.name, "bridge", mtu=plan.mtu)
            index = _existing_index(plan.name)
            self._route.name_owner(index, plan.owner)
        elif not Path(f"/proc/sys/net/ipv4/conf/{plan.name}").exists() or self._route.kind_of(index) != "bridge":
            raise Conflict(f"link {plan.name} exists and is not a bridge")
        self._route.keep_hardware_address(index)
        address, _, prefix = plan.address.partition("/")
        if address:
            try:
                self._route.add_address(index, address, int(prefix))
            except OSError as error:
                if error.errno != errno.EEXIST:
                    raise
        self._route.set_up(index)
        links6.ignore_router_advertisements(plan.name)
        write_sysctl(f"ipv4/conf/{plan.name}/route_localnet", "1")
        if plan.filtered:
            need_bridge_filter()
            write_sysctl("bridge/bridge-nf-call-iptables", "1")
        if plan.address6:
            links6.open_bridge(self._route, index, plan.name, plan.address6)
            if plan.filtered:
                write_sysctl("bridge/bridge-nf-call-ip6tables", "1")

    def remove_addresses(self, name: str, but: IPv4Interface | IPv6Interface) -> None:
        """Remove a link's other addresses of that family, if the link exists."""
        if (index := index_of(name)) is not None:
            for address in reversed(self._route.list_subnets(index)):  # secondary addresses go with their primary
                if address.version == but.version and address != but:
                    self._route.remove_address(index, address)

    def owner(self, name: str) -> str:
        """The owner stored on a link; empty for a missing link and for a link without an owner."""
        index = index_of(name)
        return self._route.owner(index) if index is not None else ""

    def remove(self, name: str) -> None:
        """Remove a link (and the peer of a veth); idempotent."""
        index = index_of(name)
        if index is not None:
            self._route.remove_link(index)

    def remove_all(self, names: Iterable[str]) -> None:
        """Remove bridges and other links without hardware; idempotent."""
        self._route.remove_links([index for name in names if (index := index_of(name)) is not None])

    def add_endpoint(self, plan: EndpointPlan, namespace: Path) -> None:
        """Join `namespace` to the bridge; on failure no link is left. Raises OSError."""
        if plan.within is not None:
            netns.call(plan.within, lambda: _add_pair_here(plan, namespace))
            netns.call(namespace, lambda: _configure_interface(plan))  # a failure is undone with the namespace
            netns.call(plan.within, lambda: _wait_for_link_in_namespace(plan))
            return
        if plan.parent:
            self._add_macvlan(plan, namespace)
            return
        _add_pair(self._route, plan, namespace)
        try:
            self._route.enable_hairpin(_existing_index(plan.link))
            netns.call(namespace, lambda: _configure_interface(plan))
            _wait_until_forwarding(self._route, plan)
            netns.call(namespace, lambda: _announce(plan))
        except BaseException:
            self.remove(plan.link)
            raise

    def _add_macvlan(self, plan: EndpointPlan, namespace: Path) -> None:
        with open_descriptor(namespace) as descriptor:
            self._route.add_macvlan(
                plan.interface,
                parent=_existing_index(plan.parent),
                mode=plan.mode,
                mac=plan.mac,
                namespace=descriptor,
                mtu=plan.mtu,
            )
        try:
            netns.call(namespace, lambda: _configure_interface(plan))
            netns.call(namespace, lambda: _announce(plan))
        except BaseException:
            remove_inside(namespace, plan.interface)
            raise

    def ensure_parent(self, name: str, vlan: tuple[str, int] | None) -> None:
        """Make a parent for macvlan links: a VLAN of another link, or a link without a connection. Idempotent."""
        if index_of(name) is None:
            if vlan is not None:
                self._route.add_vlan(name, parent=_existing_index(vlan[0]), number=vlan[1])
            else:
                self._add_lone(name)
        self._route.set_up(_existing_index(name))

    def _add_lone(self, name: str) -> None:
        try:
            self._route.add_link(name, "dummy")
        except OSError as error:
            if error.errno != errno.EOPNOTSUPP:
                raise
            # An ifb link drops all packets like a dummy link, and exists in kernels without dummy links.
            self._route.add_link(name, "ifb")


def remove_inside(namespace: Path, interface: str) -> None:
    """Remove a link of a sandbox; idempotent."""

    def remove() -> None:
        index = index_of(interface)
        if index is not None:
            with RouteSocket() as route:
                route.remove_link(index)

    netns.call(namespace, remove)


def _add_pair(route: RouteSocket, plan: EndpointPlan, namespace: Path) -> None:
    """In the calling thread's namespace, where the bridge is."""
    bridge = _existing_index(plan.bridge)
    descriptor = os.open(namespace, os.O_RDONLY | os.O_CLOEXEC)
    try:
        route.add_veth(
            plan.link, peer=plan.interface, peer_mac=plan.mac, peer_netns=descriptor, master=bridge, mtu=plan.mtu
        )
    except OSError as error:
        if error.errno != errno.EXFULL:
            raise
        raise Internal(
            f"failed to set up container networking: bridge {plan.bridge} has reached the kernel's limit of 1,023 "
            "ports; run the container on another host"
        ) from None
    finally:
        os.close(descriptor)


def _add_pair_here(plan: EndpointPlan, namespace: Path) -> None:
    """Make the veth pair in the calling thread's namespace.

    On an overlay, the bridge's entries are set explicitly. A bridge that learns by itself would send frames for an
    address to the old host until the new owner has sent something.
    """
    with RouteSocket() as route:
        _add_pair(route, plan, namespace)
        route.pin_mac_to_port(socket.if_nametoindex(plan.link), plan.mac)


def _wait_until_forwarding(route: RouteSocket, plan: EndpointPlan) -> None:
    """Wait until the bridge passes frames to and from the container. This includes the bridge's own link, which gets
    its carrier with the first port."""
    route.refresh_carrier(socket.if_nametoindex(plan.link))
    route.refresh_carrier(socket.if_nametoindex(plan.bridge))


def _wait_for_link_in_namespace(plan: EndpointPlan) -> None:
    with RouteSocket() as route:
        _wait_until_forwarding(route, plan)


def _configure_interface(plan: EndpointPlan) -> None:
    """Inside the namespace: address, up, default route."""
    with RouteSocket() as route:
        index = socket.if_nametoindex(plan.interface)
        for path, value in plan.sysctls:
            try:
                write_sysctl(path, value)
            except FileNotFoundError:
                raise Internal(
                    f"failed to set up container networking: /proc/sys/net/{path} is not a sysctl file"
                ) from None
        if plan.address:
            route.add_address(index, plan.address, plan.prefix_len)
        route.set_up(index)
        if plan.gateway:
            route.default_route(plan.gateway)
        for subnet, gateway in plan.routes:
            route.set_route(subnet, gateway)
        if plan.address6:
            links6.configure(route, index, plan)
        for address in plan.link_local:
            if ":" in address:
                route.add_address6(index, address, LINK_LOCAL_PREFIX6)
            else:
                route.add_address(index, address, LINK_LOCAL_PREFIX)


def _announce(plan: EndpointPlan) -> None:
    """Inside the namespace: tell the neighbours the link's MAC address. They may still have that of the IP address's
    last owner, and would send to it for up to a minute.

    With these settings, the kernel sends a gratuitous ARP request and a neighbour advertisement whenever the MAC
    address is set, also to the same value. A packet socket would do too, but closing one takes milliseconds.
    """
    settings = [f"ipv4/conf/{plan.interface}/arp_notify"]
    if plan.address6:
        settings.append(f"ipv6/conf/{plan.interface}/ndisc_notify")
    for path in settings:
        if path not in dict(plan.sysctls):  # the user's own setting counts
            write_sysctl(path, "1")
    with RouteSocket() as route:
        route.keep_hardware_address(socket.if_nametoindex(plan.interface))


_IPV6 = Path("/proc/sys/net/ipv6/conf")
"""Belongs to the network namespace of the thread that opens a file there."""


def open_sandbox() -> BinaryIO:
    """A new namespace with loopback up, which lasts as long as the file is open. Raises OSError."""

    def work() -> BinaryIO:
        _set_loopback_up()
        return open("/proc/thread-self/ns/net", "rb", buffering=0)

    return netns.run_in_new_namespace(work)


def make_sandbox(path: Path, userns: Path | None = None) -> None:
    """A new namespace under `path` with loopback up, of a user namespace; on failure nothing is left."""
    netns.create(path, userns)
    try:
        netns.call(path, _set_loopback_up)
    except BaseException:
        netns.remove(path)
        raise


def _set_loopback_up() -> None:
    # New links have no IPv6: on most networks IPv6 addresses would lead nowhere. An endpoint on a network with IPv6
    # enables IPv6 for its own link. Programs ask `all` whether there is IPv6 at all, and listen on ::1 then.
    with contextlib.suppress(OSError):  # a kernel without IPv6
        (_IPV6 / "all/disable_ipv6").write_text("0")
        (_IPV6 / "default/disable_ipv6").write_text("1")
    with RouteSocket() as route:
        route.set_up(_LOOPBACK)


def set_default_route(namespace: Path, gateway: str) -> None:
    """Point the namespace's IPv4 default route at `gateway`; remove the route if `gateway` is empty."""

    def change() -> None:
        with RouteSocket() as route:
            if gateway:
                route.default_route(gateway)
            else:
                route.delete_default_route()

    netns.call(namespace, change)
