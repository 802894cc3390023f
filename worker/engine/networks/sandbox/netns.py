"""The kernel's side of sandboxes: the netlink thread, the host's rule set, held ports, and the retiring of links.

Every removal is idempotent, and so also the undo of a failure half-way and the clean-up after a crash.
"""

import asyncio
import logging
import socket
import time
from collections.abc import Callable, Iterable, Sequence
from ipaddress import IPv4Interface, IPv4Network, IPv6Interface
from pathlib import Path
from typing import BinaryIO, Concatenate

from msgspec.structs import replace

from api.errors import Internal
from api.rules.network.ipam import parse_routes
from base import faultpoint
from base.offload import Pool
from worker.engine.networks import macvlan
from worker.engine.networks.firewall.hostrules import HostRules
from worker.engine.networks.kernel import conntrack, links, links6
from worker.engine.networks.kernel.forwarding import Forwarding
from worker.engine.networks.kernel.hostaddresses import addresses_of
from worker.engine.networks.kernel.linkplans import BridgePlan, EndpointPlan
from worker.engine.networks.kernel.links import Links
from worker.engine.networks.kernel.netnspool import NetnsPool
from worker.engine.networks.model import (
    GATEWAY_NETWORK,
    ISOLATED,
    OPTION_MODE6,
    EndpointRecord,
    NetworkRecord,
    PublishedPort,
    SandboxRecord,
)
from worker.engine.networks.ports.allocator import HostPorts, PortRequest
from worker.engine.networks.ports.proxy import PortProxy
from worker.engine.syscalls import netns

log = logging.getLogger(__name__)

LINK_GONE_S = 1.0
"""The time that the kernel may take to drop the links of an unused namespace."""
_POLL_S = 0.01


class SandboxKernel:
    """Owns the threads and sockets to the kernel."""

    def __init__(
        self,
        table: str,
        wanted: Callable[[], tuple[Sequence[NetworkRecord], Sequence[PublishedPort]]],
        notes: Path,
        *,
        open_router: bool,
        bypass_firewall: bool,
    ) -> None:
        """`notes`: see `Forwarding`, and for the socket of the proxy; the others: see `HostRules`."""
        self.table = table
        self.rules = HostRules(
            table, wanted, Forwarding(notes), open_router=open_router, bypass_firewall=bypass_firewall
        )
        self.ports = HostPorts()
        self.port_proxy = PortProxy(notes / "carrier", self.ports)
        self.spares = NetnsPool()
        self._pool = Pool("netlink", 1)
        self._links: Links | None = None

    async def close(self) -> None:
        """Close threads and sockets; links, namespaces and rules stay."""
        await self.port_proxy.close()
        self.ports.close()
        await self.spares.close()
        if self._links is not None:
            await self._pool.run(self._links.close)
            self._links = None
        await asyncio.to_thread(self._pool.close)
        await self.rules.close()

    async def _run_in_netlink_thread[**P, R](
        self, function: Callable[Concatenate[Links, P], R], *args: P.args, **kwargs: P.kwargs
    ) -> R:
        """Run in the netlink thread, the owner of the `Links`. Raises Internal with the kernel's words."""

        def work() -> R:
            if self._links is None:
                self._links = Links()
            try:
                return function(self._links, *args, **kwargs)
            except OSError as error:
                raise Internal(f"failed to set up container networking: {error}") from error

        return await self._pool.run(work)

    # --- the host ---------------------------------------------------------------------------------------------

    async def routes(self) -> list[tuple[str, IPv4Network]]:
        """(interface, destination) of the host's routes."""
        return await self._pool.run(lambda: parse_routes(Path("/proc/thread-self/net/route").read_text()))

    async def addresses_of(self, link: str) -> list[IPv4Interface | IPv6Interface]:
        """Of a link of the host."""
        return await self._pool.run(addresses_of, link)

    async def link_exists(self, name: str) -> bool:
        return await self._pool.run(links.index_of, name) is not None

    async def has_made(self, link: str) -> bool:
        """Whether this engine made the link."""
        return await self._run_in_netlink_thread(Links.owner, link) == self.table

    async def is_anothers(self, link: str) -> bool:
        """Whether another engine made the link."""
        return await self._run_in_netlink_thread(Links.owner, link) not in ("", self.table)

    async def ensure_network(self, record: NetworkRecord) -> None:
        """Make the host's link of a network, unless the link is the user's. Idempotent. Raises Conflict when a link of
        another kind has the name."""
        if record.parent:
            if record.parent_made:
                await self._run_in_netlink_thread(Links.ensure_parent, record.parent, macvlan.parse_vlan(record.parent))
                faultpoint.reach("parent.made")
            return
        address = record.bridge_address
        plan = BridgePlan(record.bridge, address, record.mtu, filtered=not record.icc, owner=self.table)
        if record.ipv6 and record.pool6 is not None and record.get_option(OPTION_MODE6, "") != ISOLATED:
            plan = replace(plan, address6=f"{record.pool6.gateway}/{record.pool6.subnet.partition('/')[2]}")
        await self._run_in_netlink_thread(Links.ensure_bridge, plan)
        faultpoint.reach("bridge.made")

    async def remove_networks(self, records: Iterable[NetworkRecord]) -> None:
        """Remove the host's links of networks, except links of the user's. Idempotent."""
        ours = [record.parent if record.parent_made else record.bridge for record in records]
        await self._run_in_netlink_thread(Links.remove_all, list(filter(None, ours)))

    async def remove_addresses(self, name: str, *, but: IPv4Interface | IPv6Interface) -> None:
        await self._run_in_netlink_thread(Links.remove_addresses, name, but)

    async def remove_link(self, name: str) -> None:
        await self._run_in_netlink_thread(Links.remove, name)

    async def forget_networks(self, *records: NetworkRecord) -> None:
        """When networks begin or end: forget the flows on their addresses. Old flows would count as established in the
        next network with the addresses."""
        pools = [record.pool6 for record in records if record.ipv6 and record.pool6 is not None]
        subnets = [record.subnet for record in records] + [pool.subnet for pool in pools]
        try:
            await self._pool.run(conntrack.forget_subnets, [subnet for subnet in subnets if subnet])
        except OSError as error:  # no connection tracking, no flows
            log.warning("flows not forgotten subnets=%s error=%s", subnets, error)

    # --- sandboxes --------------------------------------------------------------------------------------------

    def take_ports(
        self, requested_items: Iterable[PortRequest], target: Callable[[str, str], str]
    ) -> tuple[PublishedPort, ...]:
        """Reserve all ports or none. `target` gives the container's address for a protocol and an address of the host.
        Raises PortInUse."""
        taken: list[PublishedPort] = []
        try:
            for requested in requested_items:
                port = self.ports.reserve(requested)
                taken.extend(
                    PublishedPort(
                        protocol=requested.protocol,
                        host_ip=host_ip,
                        host_port=port,
                        container_ip=target(requested.protocol, host_ip),
                        container_port=requested.container_port,
                    )
                    for host_ip in requested.host_ips
                )
        except BaseException:
            self.release_ports(taken)
            raise
        return tuple(taken)

    def release_ports(self, published: Iterable[PublishedPort]) -> None:
        for port in published:
            self.ports.release_port(port.protocol, port.host_ip, port.host_port)

    async def make_namespace(self, path: Path, userns: Path | None = None) -> int:
        """Make a network namespace with loopback up. Answers the inode. On failure nothing is left."""
        return await self._pool.run(_create_namespace, path, userns, self.spares.take() if userns is None else None)

    async def publish(self, published: Sequence[PublishedPort]) -> None:
        """Lead ports to containers. The ports must be among the `wanted` ports of `HostRules` already."""
        await self.rules.publish([port for port in published if port.is_forwarded_by_rule])
        for port in published:
            if port.protocol == "tcp" and ":" not in port.host_ip:
                self.ports.reset_connections(port.host_ip, port.host_port)
        self.port_proxy.forward_ports(published)
        await self._forget_flows(published)
        faultpoint.reach("ports.published")

    async def unpublish(self, published: Sequence[PublishedPort], *, keeping: Sequence[PublishedPort] = ()) -> None:
        """Take back the rules, then the sockets that reserve the ports: so no port is free while a rule still leads
        somewhere. The sockets of `keeping` stay. Idempotent."""
        try:
            await self.port_proxy.leave(published)
            await self.rules.unpublish([port for port in published if port.is_forwarded_by_rule])
            await self._forget_flows(published)
        finally:
            in_use = {(port.protocol, port.host_ip, port.host_port) for port in keeping}
            self.release_ports(
                port for port in published if (port.protocol, port.host_ip, port.host_port) not in in_use
            )

    async def _forget_flows(self, published: Sequence[PublishedPort]) -> None:
        udp = [port for port in published if port.protocol == "udp" and not port.direct]
        for family, six in ((socket.AF_INET, False), (socket.AF_INET6, True)):
            ports = {port.host_port for port in udp if (":" in port.host_ip) == six}
            if ports:
                await self._pool.run(conntrack.forget_udp, ports, family)

    async def join(self, record: SandboxRecord, plan: EndpointPlan) -> None:
        """Make a link in the existing namespace of a sandbox."""
        await self._run_in_netlink_thread(Links.add_endpoint, plan, Path(record.netns))
        faultpoint.reach("link.made")

    async def remove_endpoint(self, record: SandboxRecord, endpoint: EndpointRecord) -> None:
        """Remove the links of an endpoint of a running sandbox. Idempotent."""
        if endpoint.parent or endpoint.overlay:
            await self._pool.run(links.remove_inside, Path(record.netns), endpoint.interface)
        else:
            await self.remove_link(endpoint.link)

    async def has_endpoint(self, record: SandboxRecord, endpoint: EndpointRecord) -> bool:
        """Whether a running sandbox has the link of an endpoint. Links of overlays are not looked for."""
        if endpoint.overlay or not (endpoint.link or endpoint.parent):
            return True
        if endpoint.link:
            return await self.link_exists(endpoint.link)
        return await self._pool.run(_has_link, Path(record.netns), endpoint.interface)

    async def remove_endpoint_links(
        self, record: SandboxRecord, left: Sequence[EndpointRecord], rest: Sequence[EndpointPlan]
    ) -> None:
        """Remove the links of some endpoints of a running sandbox. Default routes by removed links lead by `rest` links
        from then on."""
        for endpoint in left:
            await self.remove_endpoint(record, endpoint)
            faultpoint.reach("link.removed")
        if any(endpoint.gateway for endpoint in left):  # an earlier release may have ranked the networks in another way
            gateway = next((plan.gateway for plan in rest if plan.gateway), "")
            await self._pool.run(links.set_default_route, Path(record.netns), gateway)
        after = next((plan for plan in rest if plan.gateway6), None)
        if record.way_out6 in left and after is not None:  # else the route went with the last link
            await self._pool.run(links6.set_default_route, Path(record.netns), after.interface, after.gateway6)

    async def tear_down(self, record: SandboxRecord) -> None:
        """Take back the published ports of a whole sandbox and remove its namespace. The kernel removes the links
        soon after: see `links_gone`."""
        try:
            await self.unpublish(record.published)
        finally:
            if record.owned and record.netns:
                names = [endpoint.interface for endpoint in record.endpoints if endpoint.parent]
                await self._pool.clean_up(_remove_namespace, Path(record.netns), names)
                faultpoint.reach("netns.removed")

    async def links_gone(self, record: SandboxRecord) -> None:
        """Wait until the kernel has dropped the links: a worker of the kernel drops links in batches, off everybody's
        way. After LINK_GONE_S (somebody still holds the namespace) remove the links by hand."""
        names = [endpoint.link for endpoint in record.endpoints if endpoint.link and not endpoint.overlay]
        deadline = time.monotonic() + LINK_GONE_S
        while names and time.monotonic() < deadline:
            names = [name for name in names if await self.link_exists(name)]
            if names:
                await asyncio.sleep(_POLL_S)
        for name in names:
            await self.remove_link(name)

    async def forget_flows_to(self, record: SandboxRecord) -> None:
        """Forget the flows from published ports and the routing mesh to endpoints that are gone."""
        reached = {port.container_ip for port in record.published}
        reached |= {endpoint.address for endpoint in record.endpoints if endpoint.network_name == GATEWAY_NETWORK}
        try:
            await self._pool.run(conntrack.forget_ended, reached)
        except OSError as error:  # no connection tracking, no flows
            log.warning("flows not forgotten addresses=%s error=%s", reached, error)

    async def has_namespace(self, record: SandboxRecord, *, running: bool = False) -> bool:
        """Whether a sandbox's namespace is under the recorded path. A mount from the last daemon's mount namespace is
        not visible here: then the namespace is found again by the inode.

        The kernel reuses the inode of a namespace that has ended, also within one boot. So the inode counts only with
        proof that the namespace lives: its container is `running`, or the host's end of one of its veth pairs exists.
        """
        ends = [endpoint.link for endpoint in record.endpoints if endpoint.link and not endpoint.overlay]
        lives = running or any([await self.link_exists(name) for name in ends])
        return await self._pool.run(_find_again, Path(record.netns), record.netns_inode if lives else 0)

    async def sweep(self, directory: Path, known: set[str]) -> None:
        """Remove namespace files that no record names."""
        await self._pool.run(_remove_unknown_namespaces, directory, known)


def _create_namespace(path: Path, userns: Path | None, spare: BinaryIO | None) -> int:
    if spare is None:
        links.make_sandbox(path, userns)
    else:
        with spare:
            netns.keep_open(spare, path)
    faultpoint.reach("netns.made")
    return netns.inode_of(path)


def _remove_namespace(path: Path, interfaces: Sequence[str]) -> None:
    """Remove a sandbox's macvlan links, then the namespace. The kernel would remove the links some time after the
    namespace, and until then no other container could have the MAC addresses on the parent."""
    if netns.is_namespace(path):
        for name in interfaces:
            links.remove_inside(path, name)
    netns.remove(path)


def _has_link(path: Path, name: str) -> bool:
    return netns.is_namespace(path) and netns.call(path, lambda: links.index_of(name)) is not None


def _find_again(path: Path, inode: int) -> bool:
    if netns.is_namespace(path):
        return True
    pid = netns.find_process(inode) if inode else None
    if pid is None:
        return False
    netns.keep_namespace(pid, path)
    log.info("network namespace kept again path=%s pid=%d", path, pid)
    return True


def _remove_unknown_namespaces(directory: Path, known: set[str]) -> None:
    if not directory.is_dir():
        return
    for path in directory.iterdir():
        if str(path) in known:
            continue
        if netns.is_namespace(path) and (pid := netns.find_process(netns.inode_of(path))) is not None:
            log.warning("network namespace of no record is left alone, for it is in use path=%s pid=%d", path, pid)
            continue
        log.info("network namespace of no record removed path=%s", path)
        netns.remove(path)
