"""The routing mesh on this host: a published port answers on every node, whichever nodes run its tasks.

If a task runs on this host, a connection goes straight to this task and keeps the client's address. Otherwise it goes
to the ingress sandbox. The ingress sandbox is a namespace with a link on the ingress network. It forwards the
connection to a task of another host and uses its own address as the source, so that the response comes back.
Connections for a local-only service never go to the ingress sandbox.

Ports with a PROXY protocol header, and all IPv6 connections, are served by the proxy (`proxy/`). The kernel has no
rules for them, so connections reach the socket that reserves the port, and the proxy accepts them there.

The HTTP proxy (`httpproxy/`) runs in the ingress sandbox too, and follows the same state.

Invariant: the written rules depend only on the overlay state and the sandboxes. `refresh` may be called at any time.
"""

import asyncio
import logging
import socket
import time
from collections.abc import Awaitable, Callable, Collection, Coroutine, Mapping
from functools import partial
from pathlib import Path
from typing import Any

from api.errors import ShoalError
from api.types.dataplane import Overlay
from api.types.endpoint import EndpointIPAMConfig, EndpointSettings
from base.offload import Pool
from worker.engine.interfaces import NetworkRequest
from worker.engine.networks import model
from worker.engine.networks.firewall.gate import MESH, Gate
from worker.engine.networks.firewall.gaterules import HostPort
from worker.engine.networks.firewall.rules import ANY, ANY6
from worker.engine.networks.httpproxy.supervisor import Assignment, HttpProxy
from worker.engine.networks.kernel.conntrack import forget_backends, forget_ended, forget_udp, forget_unanswered
from worker.engine.networks.kernel.hostaddresses import group_by_interface, host_addresses
from worker.engine.networks.kernel.nft import Nft
from worker.engine.networks.kernel.sysctls import write_sysctl
from worker.engine.networks.listenaddresses import HostAddresses, find_absent, listen_address, listener_number
from worker.engine.networks.model import SandboxRecord
from worker.engine.networks.overlay import loadbalancer
from worker.engine.networks.overlay.meshplan import MeshPlan, gateway_bridge_address, host_port_of, udp_gone, udp_opened
from worker.engine.networks.overlay.overlap import OverlapRules
from worker.engine.networks.overlay.porttable import PortTable
from worker.engine.networks.overlay.state import OverlayState, addresses_on_silent_nodes
from worker.engine.networks.ports.allocator import HostPorts
from worker.engine.networks.proxy.client import ProxyClient
from worker.engine.networks.proxy.table import Entry
from worker.engine.syscalls import netns

log = logging.getLogger(__name__)

INGRESS_SANDBOX_NAME = "ingress-endpoint"
OUTWARD = "eth0"
"""The ingress sandbox's link on the ingress network."""
ADDRESSES_S = 5.0
"""The host's addresses are not read more often."""


class Ingress:
    """One per daemon."""

    def __init__(
        self,
        table: str,
        state: OverlayState,
        sandboxes: Callable[[], Mapping[str, SandboxRecord]],
        ports: HostPorts,
        attach: Callable[[NetworkRequest], Awaitable[object]],
        detach: Callable[[str], Awaitable[None]],
        directory: Path,
        relays: Path,
        http_proxy: HttpProxy,
        gate: Gate,
    ) -> None:
        """
        Args:
            attach, detach: the controller's, for the ingress sandbox.
            directory: where the ingress sandbox's files are kept.
            relays: where the sockets of proxies are kept (below the exec root).
        """
        self.table = f"{table}_mesh"
        self._owner = table
        self._state = state
        self._sandboxes = sandboxes
        self._ports = ports
        self._attach = attach
        self._detach = detach
        self._directory = directory
        self._http_proxy = http_proxy
        self._gate = gate
        self._nft = Nft()
        self._pool = Pool("mesh", 1)
        self._overlap = OverlapRules(f"{table}_overlap", self._nft, self._pool, sandboxes)
        self._lock = asyncio.Lock()
        self._plan = MeshPlan()
        self._host = PortTable(self.table, partial(loadbalancer.whole_mesh, self.table), self._pool)
        self._host_removed = False
        self._sandbox = PortTable(
            loadbalancer.INGRESS_SANDBOX,
            lambda targets, slots: loadbalancer.whole_ingress_sandbox(targets, OUTWARD, slots),
            self._pool,
        )
        self._assignment: Assignment | None = None
        """What the HTTP proxy has last applied."""
        self._held: set[tuple[str, str, int]] = set()
        """(protocol, address, port)"""
        self._addresses = HostAddresses()
        self._addresses_s = -ADDRESSES_S
        self._proxy_client = ProxyClient(relays, lambda: self.disturbed())
        self._proxied: dict[int, Entry] = {}
        """The entries last sent to the proxy."""
        self.disturbed: Callable[[], None] = lambda: None
        """Called when a check should come soon."""

    async def close(self) -> None:
        """Rules, ingress sandbox and proxy stay."""
        await self._http_proxy.close()
        await self._proxy_client.close()
        await self._nft.close()
        await asyncio.to_thread(self._pool.close)

    async def refresh(self) -> bool:
        """Write the present rules. Returns whether the kernel has taken them."""
        async with self._lock:
            try:
                failure = await self._write()
            except (ShoalError, OSError) as error:
                failure = error
                self._host.written = self._sandbox.written = False
            if failure is not None:
                log.error("failed to update the routing mesh error=%s", failure)
            return failure is None

    async def _write(self) -> Exception | None:
        """Write the rules, then the proxy's entries. Raises ShoalError or OSError if the kernel rejects the rules. An
        error of the proxy is returned, because the other ports work without the proxy."""
        failure = await self._run_catching_errors(self._find_proxy())
        await self._overlap.write()
        plan, ingress = self._plan, self._state.ingress()
        await self._gate.set_nodes(MESH, (peer.node for peer in ingress.ingress_endpoints) if ingress else ())
        plan.update_services(self._state.services_by_key(ingress.id) if ingress else {})
        listeners = ingress.http_listeners if ingress and plan.routed else None
        if listeners is None:
            self._assignment = None
            await self._gate.set_proxy_ports(())
            await self._http_proxy.apply(None)
        if ingress is None or not (plan.published or listeners or self._has_routed_tasks(ingress)):
            await self._tear_down()
            return failure
        ingress_sandbox = await self._set_up(ingress)
        if ingress_sandbox is not None:
            namespace = Path(ingress_sandbox.netns)
            if listeners is not None:
                services, is_cut_off = list(plan.routed.values()), self._state.is_cut_off(ingress)
                await self._update_http_proxy(Assignment(listeners, services, namespace, is_cut_off, ingress.local))
            await self._write_ingress_sandbox(namespace)
        failure = await self._run_catching_errors(self._look_at_addresses()) or failure
        gateway = gateway_bridge_address(ingress_sandbox) if ingress_sandbox is not None else ""
        plan.update_host(ingress, self._addresses, self._sandboxes(), gateway)
        proxied = plan.proxied.values
        if self._held != plan.reserved.values.keys():
            self._hold_ports(set(plan.reserved.values))
        if ingress_sandbox is not None and (proxied != self._proxied or (proxied and not self._proxy_client.serving)):
            failure = failure or await self._run_catching_errors(self._update_proxy(proxied, ingress_sandbox))
        self._host_removed = False
        host_ports = list(map(host_port_of, plan.host.values))
        await self._gate.add_ports(MESH, host_ports)
        # Whatever has removed the host's table may have removed the gate's too, and that must be back first.
        before, after = await self._host.write(None, plan.host, before_replacing=self._gate.check)
        await self._gate.keep_only_ports(MESH, host_ports)
        if gone := udp_gone(before, after):
            await self._pool.run(forget_backends, gone)
        if opened := udp_opened(before, after):
            await self._pool.run(forget_udp, opened, socket.AF_INET, untranslated=True)
        left = (listener_number((address, port)) for protocol, address, port in self._held if protocol == "tcp")
        return failure or await self._run_catching_errors(self._proxy_client.keep_only(proxied, left))

    def _has_routed_tasks(self, ingress: Overlay) -> bool:
        """Also without an HTTP proxy, the node compares a new task's responses with those of another node's task."""
        return any(service.isolated for service in self._state.services_by_key(ingress.id).values())

    async def _update_http_proxy(self, assignment: Assignment) -> None:
        if assignment != self._assignment:
            self._assignment = None
            await self._http_proxy.apply(assignment)
            self._assignment = assignment
        # Another program may have a port that the proxy does not hold, and the firewall must keep protecting it.
        await self._gate.set_proxy_ports(self._http_proxy.listening_ports)

    async def _look_at_addresses(self) -> None:
        """Not at each change: hosts rarely get or lose an address."""
        now_s = time.monotonic()
        if now_s - self._addresses_s < ADDRESSES_S:
            return
        host_entries = await self._pool.run(host_addresses, self._owner)
        ipv6 = any(":" in entry.address and not entry.ours for entry in host_entries)
        self._addresses = HostAddresses(group_by_interface(host_entries), ipv6)
        self._addresses_s = now_s

    async def _write_ingress_sandbox(self, namespace: Path) -> None:
        """Write the ingress sandbox's rules, and delete the flows to tasks that no longer serve."""
        before, after = await self._sandbox.write(namespace, self._plan.sandbox)
        await self._forget_in(namespace, forget_backends, udp_gone(before, after))
        if opened := udp_opened(before, after):
            forget = partial(forget_udp, opened, socket.AF_INET, untranslated=True)
            await self._pool.run(netns.call, namespace, forget)
        had, has = ({address for targets in version.values() for address, _ in targets} for version in (before, after))
        if had - has:
            await self._forget_in(
                namespace, forget_unanswered, addresses_on_silent_nodes(self._plan.published.values(), had - has)
            )
        tasks = self._plan.tasks
        await self._forget_in(
            namespace,
            forget_ended,
            [changed_task for changed_task in tasks.take_changed() if changed_task not in tasks.values],
        )

    async def _forget_in(
        self, namespace: Path, forget: Callable[[Collection[str]], int], addresses: Collection[str]
    ) -> None:
        if addresses:
            await self._pool.run(netns.call, namespace, lambda: forget(addresses))

    async def _tear_down(self) -> None:
        self._hold_ports(set())
        if not self._host_removed:
            self._host.written = False
            await self._nft.run(f"add table ip {self.table}\ndelete table ip {self.table}")
            self._host_removed = True
        await self._gate.keep_only_ports(MESH, ())
        await self._proxy_client.keep_only((), ())
        self._proxied = {}
        if self._proxy_client.present:
            return  # open connections go by the ingress sandbox; the proxy's exit is reported
        if model.INGRESS_SANDBOX in self._sandboxes():
            await self._detach(model.INGRESS_SANDBOX)
        self._sandbox.written = False

    async def _set_up(self, ingress: Overlay) -> SandboxRecord | None:
        """The ingress sandbox's sandbox, which is made when the first port needs the ingress sandbox. None while the
        managers have not assigned an address to the ingress sandbox."""
        known = self._sandboxes().get(model.INGRESS_SANDBOX)
        address = ingress.gate.partition("/")[0]
        key = (ingress.id, address)  # another ingress network may have the same addresses
        stands = known is not None and any(
            (endpoint.network_id, endpoint.address) == key for endpoint in known.endpoints
        )
        if known is not None and stands and await self._pool.run(netns.is_namespace, Path(known.netns)):
            return known
        if not address:
            return None
        self._sandbox.written = False
        self._proxied = {}
        await self._attach(
            NetworkRequest(
                container_id=model.INGRESS_SANDBOX,
                container_name=INGRESS_SANDBOX_NAME,
                hostname=INGRESS_SANDBOX_NAME,
                mode=ingress.id,
                endpoints={ingress.id: EndpointSettings(ipam_config=EndpointIPAMConfig(ipv4_address=address))},
                directory=self._directory,
            )
        )
        ingress_sandbox = self._sandboxes()[model.INGRESS_SANDBOX]
        await self._pool.run(netns.call, Path(ingress_sandbox.netns), lambda: write_sysctl("ipv4/ip_forward", "1"))
        return ingress_sandbox

    def _hold_ports(self, wanted: set[tuple[str, str, int]]) -> None:
        """Bind sockets to the published ports, so that no other program can use these ports."""
        for protocol, address, port in self._held - wanted:
            self._ports.release_port(protocol, address, port)
        self._held &= wanted
        for protocol, address, port in wanted - self._held:
            if self._ports.reserve_after_restart(protocol, address, port, absent=address not in (ANY, ANY6)):
                self._held.add((protocol, address, port))
                if protocol == "tcp" and listener_number((address, port)) not in self._plan.proxied.values:
                    self._ports.reset_connections(address, port)
            else:
                log.warning("published port is also used by another program port=%d/%s", port, protocol)

    def host_ports(self) -> list[HostPort]:
        """Also those that the proxy serves."""
        return [HostPort(*key) for key in self._plan.reserved.values]

    def shared_ports(self) -> dict[str, list[str]]:
        """See `NetworkUsage`. SCTP is left out: most kernels cannot bind it, although they forward it."""
        shared = {(kind, port) for kind, _, port in self._plan.reserved.values.keys() - self._held if kind != "sctp"}
        by_service: dict[str, list[str]] = {}
        if shared:
            for service in self._plan.published.values():
                for port in service.entrances:
                    if (port.protocol, port.published) in shared:
                        by_service.setdefault(service.id, []).append(f"{port.published}/{port.protocol}")
        return by_service

    def absent_addresses(self) -> dict[str, list[str]]:
        """See `NetworkUsage`."""
        ingress = self._state.ingress()
        if ingress is None or self._addresses_s < 0:
            return {}
        return {
            service.id: words
            for service in self._plan.published.values()
            if service.placed
            and (
                words := sorted(
                    {word for port in service.placed for word in find_absent(port, ingress, self._addresses)}
                )
            )
        }

    # --- the proxy ------------------------------------------------------------------------------------------------

    async def _find_proxy(self) -> None:
        """Take over the sockets of proxies that ran on without a daemon."""
        for known, listener in (await self._proxy_client.find()).items():
            address, port = listen_address(known)
            self._ports.adopt_socket("tcp", address, port, listener)
            self._held.add(("tcp", address, port))

    async def _update_proxy(
        self, wanted: dict[int, Entry], ingress_sandbox: SandboxRecord, *, all_of_it: bool = False
    ) -> int:
        """Send the proxy its ports, except those that another program uses. Returns the number of changed ports. Raises
        Internal, OSError."""
        held = {proxy_key: self._ports.lend_socket("tcp", *listen_address(proxy_key)) for proxy_key in wanted}
        listeners = {proxy_key: listener for proxy_key, listener in held.items() if listener is not None}
        self._proxied = {}
        if not wanted:
            return 0
        await self._pool.run(netns.call, Path(ingress_sandbox.netns), _many_connections)
        changed = await self._proxy_client.serve(wanted, listeners, Path(ingress_sandbox.netns), all_of_it=all_of_it)
        self._proxied = {proxy_key: entry for proxy_key, entry in wanted.items() if proxy_key in listeners}
        return changed

    async def _is_same_proxy(self, ingress_sandbox: SandboxRecord | None) -> bool:
        if not self._proxied or ingress_sandbox is None:
            return True
        if not self._proxy_client.serving:
            return False
        try:
            return not await self._update_proxy(self._proxied, ingress_sandbox, all_of_it=True)
        except ShoalError, OSError:
            return False  # the next attempt will report the failure

    async def _run_catching_errors(self, work: Coroutine[Any, Any, object]) -> Exception | None:
        try:
            await work
        except (ShoalError, OSError) as error:
            return error
        return None

    async def check(self) -> str:
        """Compare the rules with the kernel's, and correct them. Returns a description of the differences, empty
        without any."""
        async with self._lock:
            wrong: list[str] = []
            ingress_sandbox = self._sandboxes().get(model.INGRESS_SANDBOX)
            if not await self._is_same_proxy(ingress_sandbox):
                wrong.append("the proxy")
            if not await self._overlap.is_intact():
                wrong.append("the table for overlapping subnets")
            if not await self._host.is_intact(None):
                wrong.append("the host's table")
            if ingress_sandbox is not None and not await self._sandbox.is_intact(Path(ingress_sandbox.netns)):
                wrong.append("the ingress sandbox's table")
            failure = await self._write()
            if failure is not None:
                raise failure
            return " and ".join(wrong)


def _many_connections() -> None:
    """Allow more source ports for the proxy: all its connections to a task have the same source address."""
    write_sysctl("ipv4/ip_local_port_range", "1024\t65535")
    write_sysctl("ipv4/tcp_tw_reuse", "1")
