"""The routing mesh on this host: a published port answers on every node, whichever nodes run its tasks.

If a task runs on this host, a connection goes straight to this task and keeps the client's address. Otherwise it goes
to the ingress sandbox. The ingress sandbox is a namespace with a link on the ingress network. It forwards the
connection to a task of another host and uses its own address as the source, so that the response comes back.
Connections for a local-only service never go to the ingress sandbox.

Ports with a PROXY protocol header, and all IPv6 connections, are served by the proxy (`relay/`). The kernel has no
rules for them, so connections reach the socket that reserves the port, and the proxy accepts them there.

The HTTP proxy (`httpproxy/`) runs in the ingress sandbox too, and follows the same state.

Invariant: the written rules depend only on the overlay state and the sandboxes. `refresh` may be called at any time.
"""

from __future__ import annotations

import asyncio
import logging
import socket
import time
from collections.abc import Awaitable, Callable, Collection, Coroutine, Mapping, Sequence
from functools import partial
from pathlib import Path
from typing import Any

from api.errors import Internal, ShoalError
from api.types.dataplane import Overlay, OverlayPort, OverlayService
from api.types.endpoint import EndpointIPAMConfig, EndpointSettings
from base.offload import Pool
from worker.engine.interfaces import NetworkRequest
from worker.engine.networks import model
from worker.engine.networks.firewall.rules import ANY, ANY6
from worker.engine.networks.httpproxy.supervisor import Assignment, HttpProxy
from worker.engine.networks.kernel.conntrack import forget_backends, forget_ended, forget_udp, forget_unanswered
from worker.engine.networks.kernel.hostaddresses import by_interface, host_addresses
from worker.engine.networks.kernel.nft import Context, Nft, apply_here
from worker.engine.networks.kernel.sysctls import sysctl
from worker.engine.networks.listenaddresses import HostAddresses, addresses, listen_address, number
from worker.engine.networks.model import SandboxRecord
from worker.engine.networks.overlay import loadbalancer
from worker.engine.networks.overlay.loadbalancer import Entrance, Publications, Target
from worker.engine.networks.overlay.overlap import OverlapRules
from worker.engine.networks.overlay.state import OverlayState, serving, silenced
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


ListenAddresses = Callable[[OverlayPort], Sequence[str]]
"""The addresses of this host at which a port answers (`listenaddresses.addresses`)."""


def _everywhere(port: OverlayPort) -> Sequence[str]:
    return (ANY,)


def ingress_targets(services: Collection[OverlayService]) -> dict[Entrance, list[Target]]:
    """The ingress sandbox's targets for each port: all serving tasks on all nodes. This includes proxied ports: when a
    port becomes proxied, some connections may still be on their way to the ingress sandbox."""
    return {
        (port.protocol, port.published): [(address, port.target) for address in serving(service)]
        for service in services
        for port in service.entrances
        if not service.local_only
    }


def host_targets(
    services: Collection[OverlayService],
    local: Mapping[str, str],
    ingress_sandbox: str,
    addresses: ListenAddresses = _everywhere,
) -> dict[Entrance, list[Target]]:
    """The host's targets for each port.

    Args:
        local: addresses on this host's gateway bridge by task name.
        ingress_sandbox: the ingress sandbox's address on that bridge; empty without an ingress sandbox.
    """
    found: dict[Entrance, list[Target]] = {}
    for service in services:
        here = [local[task.name] for task in service.tasks if task.serving and task.name in local]
        reachable = bool(ingress_sandbox and serving(service))
        for port in service.entrances:
            targets: list[Target] = [(address, port.target) for address in here]
            if not targets and reachable and not service.local_only:
                targets = [(ingress_sandbox, port.published)]
            if port.proxied:
                if reachable:
                    continue
                targets = []
            for address in addresses(port):
                if address == ANY:
                    found[port.protocol, port.published] = targets
                elif ":" not in address:
                    found[port.protocol, port.published, address] = targets
    return found


def proxy_entries(
    services: Collection[OverlayService], local: str, addresses: ListenAddresses = _everywhere
) -> dict[int, Entry]:
    """The proxy's targets, by the number of the listening socket. `local`: this node's underlay address.

    Services whose tasks are to see each client's own address get no IPv6 connections: the proxy can't keep the
    address."""
    found: dict[int, Entry] = {}
    for service in services:
        entrances = [
            (address, port)
            for port in service.entrances
            if port.protocol == "tcp"
            for address in addresses(port)
            if port.proxied or (":" in address and not service.local_only)
        ]
        if not entrances:
            continue
        near = tuple(task.address for task in service.tasks if task.serving and task.node == local)
        far = tuple(task.address for task in service.tasks if task.serving and task.node != local)
        for address, port in entrances:
            found[number((address, port.published))] = Entry(port.target, near, far, plain=not port.proxied)
    return found


def udp_gone(before: Publications, after: Publications) -> set[str]:
    """Addresses that a UDP port led to before, but no longer."""
    return {
        address
        for entrance, targets in before.items()
        if entrance[0] == "udp"
        for address, port in targets
        if (address, port) not in after.get(entrance, ())
    }


def udp_opened(before: Publications, after: Publications) -> set[int]:
    """UDP ports that have targets now, and had none before. The kernel may track flows that end at the port itself."""
    return {
        entrance[1]
        for entrance, targets in after.items()
        if entrance[0] == "udp" and targets and not before.get(entrance)
    }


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
        self._nft = Nft()
        self._overlap = OverlapRules(f"{table}_overlap", self._nft, lambda: sandboxes().values())
        self._pool = Pool("mesh", 1)
        self._lock = asyncio.Lock()
        self._host: Publications | None = None
        self._sandbox: Publications | None = None
        self._tasks: set[str] = set()
        """Addresses of all tasks behind published ports, serving or not."""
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
                self._host = self._sandbox = None
            if failure is not None:
                log.error("routing mesh not written error=%s", failure)
            return failure is None

    async def _write(self) -> Exception | None:
        """Write the rules, then the proxy's entries. Raises ShoalError or OSError if the kernel rejects the rules. An
        error of the proxy is returned, because the other ports work without the proxy."""
        failure = await self._tried(self._find_proxy())
        await self._overlap.write()
        ingress = self._state.ingress()
        services = [each for each in self._state.on(ingress.id) if each.entrances] if ingress else []
        routed = [each for each in self._state.on(ingress.id) if each.http] if ingress else []
        listeners = ingress.http_listeners if ingress and routed else None
        if listeners is None:
            await self._http_proxy.apply(None)
        if ingress is None or not (services or listeners):
            await self._take_away()
            return failure
        ingress_sandbox = await self._set_up(ingress, services)
        if ingress_sandbox is not None:
            if listeners is not None:
                await self._http_proxy.apply(Assignment(listeners, routed, Path(ingress_sandbox.netns)))
            await self._lead_on(Path(ingress_sandbox.netns), services)
        failure = await self._tried(self._look_at_addresses()) or failure
        listen_addresses = partial(addresses, ingress=ingress, host=self._addresses)
        wanted = host_targets(
            services,
            self._local(),
            _on_gateway(ingress_sandbox) if ingress_sandbox is not None else "",
            listen_addresses,
        )
        proxied = proxy_entries(services, ingress.local, listen_addresses)
        held = {(key[0], ANY if len(key) == 2 else key[2], key[1]) for key in wanted}
        self._hold(held | {("tcp", *listen_address(each)) for each in proxied})
        if ingress_sandbox is not None and (proxied != self._proxied or (proxied and not self._proxy_client.serving)):
            failure = failure or await self._tried(self._update_proxy(proxied, ingress_sandbox))
        if wanted != self._host:
            gone, opened = udp_gone(self._host or {}, wanted), udp_opened(self._host or {}, wanted)
            await self._write_host(wanted)
            if gone:
                await self._pool.run(forget_backends, gone)
            if opened:
                await self._pool.run(forget_udp, opened, socket.AF_INET, untranslated=True)
        left = {number((address, port)) for protocol, address, port in self._held if protocol == "tcp"}
        return failure or await self._tried(self._proxy_client.keep_only(proxied, left))

    async def _look_at_addresses(self) -> None:
        """Not at each change: hosts rarely get or lose an address."""
        now_s = time.monotonic()
        if now_s - self._addresses_s < ADDRESSES_S:
            return
        found = await self._pool.run(host_addresses, self._owner)
        ipv6 = any(":" in each.address and not each.ours for each in found)
        self._addresses = HostAddresses(by_interface(found), ipv6)
        self._addresses_s = now_s

    async def _lead_on(self, ingress_sandbox: Path, services: Collection[OverlayService]) -> None:
        """Write the ingress sandbox's rules, and delete the flows to ended tasks."""
        wanted, tasks = ingress_targets(services), {task.address for service in services for task in service.tasks}
        if wanted != self._sandbox:
            before = self._sandbox or {}
            await self._write_ingress_sandbox(ingress_sandbox, wanted)
            await self._pool.run(_forget_in, ingress_sandbox, forget_backends, udp_gone(before, wanted))
            if opened := udp_opened(before, wanted):
                forget = partial(forget_udp, opened, socket.AF_INET, untranslated=True)
                await self._pool.run(netns.call, ingress_sandbox, forget)
            dead = silenced(services, {address for targets in before.values() for address, _ in targets})
            await self._pool.run(_forget_in, ingress_sandbox, forget_unanswered, dead)
        ended, self._tasks = self._tasks - tasks, tasks
        await self._pool.run(_forget_in, ingress_sandbox, forget_ended, ended)

    async def _write_ingress_sandbox(self, namespace: Path, wanted: Publications) -> None:
        """Write the changes since the last call. Write the whole table if the last state is unknown, or if another
        program has changed the table."""
        if self._sandbox:
            try:
                changes = loadbalancer.change_publications(loadbalancer.INGRESS_SANDBOX, self._sandbox, wanted)
                await self._pool.run(_apply_in, namespace, changes)
            except Internal as error:
                log.warning("the ingress sandbox's rules have changed unexpectedly; rewriting them error=%s", error)
            else:
                self._sandbox = wanted
                return
        await self._pool.run(_apply_in, namespace, loadbalancer.whole_ingress_sandbox(wanted, OUTWARD))
        self._sandbox = wanted

    async def _write_host(self, wanted: Publications) -> None:
        if self._host:
            try:
                await self._nft.run(loadbalancer.change_publications(self.table, self._host, wanted))
            except Internal as error:
                log.warning("the routing mesh's rules have changed unexpectedly; rewriting them error=%s", error)
            else:
                self._host = wanted
                return
        await self._nft.run(loadbalancer.whole_mesh(self.table, wanted))
        self._host = wanted

    async def _take_away(self) -> None:
        self._hold(set())
        if self._host is None or self._host:
            await self._nft.run(f"add table ip {self.table}\ndelete table ip {self.table}")
            self._host = {}
        await self._proxy_client.keep_only((), ())
        self._proxied = {}
        if self._proxy_client.present:
            return  # open connections go by the ingress sandbox; the proxy's exit is reported
        if model.INGRESS_SANDBOX in self._sandboxes():
            await self._detach(model.INGRESS_SANDBOX)
        self._sandbox = None

    async def _set_up(self, ingress: Overlay, services: Collection[OverlayService]) -> SandboxRecord | None:
        """The ingress sandbox's sandbox, which is made when the first port needs the ingress sandbox. None while the
        managers have not assigned an address to the ingress sandbox."""
        known = self._sandboxes().get(model.INGRESS_SANDBOX)
        address = ingress.gate.partition("/")[0]
        key = (ingress.id, address)  # another ingress network may have the same addresses
        stands = known is not None and any((made.network_id, made.address) == key for made in known.endpoints)
        if known is not None and stands and await self._pool.run(netns.is_namespace, Path(known.netns)):
            return known
        if not address:
            return None
        self._sandbox = None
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
        made = self._sandboxes()[model.INGRESS_SANDBOX]
        await self._pool.run(netns.call, Path(made.netns), lambda: sysctl("ipv4/ip_forward", "1"))
        return made

    def _local(self) -> dict[str, str]:
        return {
            sandbox.container_name: address
            for sandbox in self._sandboxes().values()
            if sandbox.container_id != model.INGRESS_SANDBOX and (address := _on_gateway(sandbox))
        }

    def _hold(self, wanted: set[tuple[str, str, int]]) -> None:
        """Bind sockets to the published ports, so that no other program can use these ports."""
        for protocol, address, port in self._held - wanted:
            self._ports.give_back(protocol, address, port)
        self._held &= wanted
        for protocol, address, port in wanted - self._held:
            if self._ports.hold_again(protocol, address, port, absent=address not in (ANY, ANY6)):
                self._held.add((protocol, address, port))
            else:
                log.warning("published port is also used by another program port=%d/%s", port, protocol)

    # --- the relay ------------------------------------------------------------------------------------------------

    async def _find_proxy(self) -> None:
        """Take over the sockets of proxies that ran on without a daemon."""
        for known, listener in (await self._proxy_client.find()).items():
            address, port = listen_address(known)
            self._ports.take_up("tcp", address, port, listener)
            self._held.add(("tcp", address, port))

    async def _update_proxy(
        self, wanted: dict[int, Entry], ingress_sandbox: SandboxRecord, *, all_of_it: bool = False
    ) -> int:
        """Send the proxy its ports, except those that another program uses. Returns the number of changed ports. Raises
        Internal, OSError."""
        held = {each: self._ports.socket_of("tcp", *listen_address(each)) for each in wanted}
        listeners = {each: listener for each, listener in held.items() if listener is not None}
        self._proxied = {}
        if not wanted:
            return 0
        await self._pool.run(netns.call, Path(ingress_sandbox.netns), _many_connections)
        changed = await self._proxy_client.serve(wanted, listeners, Path(ingress_sandbox.netns), all_of_it=all_of_it)
        self._proxied = {each: entry for each, entry in wanted.items() if each in listeners}
        return changed

    async def _same_proxy(self, ingress_sandbox: SandboxRecord | None) -> bool:
        if not self._proxied or ingress_sandbox is None:
            return True
        if not self._proxy_client.serving:
            return False
        try:
            return not await self._update_proxy(self._proxied, ingress_sandbox, all_of_it=True)
        except (ShoalError, OSError):
            return False  # the next attempt will report the failure

    async def _tried(self, work: Coroutine[Any, Any, object]) -> Exception | None:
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
            if not await self._same_proxy(ingress_sandbox):
                wrong.append("the relay")
            if not await self._overlap.is_intact():
                wrong.append("the table for overlapping subnets")
            if self._host and not await self._same_host():
                wrong.append("the host's table")
                self._host = None
            if self._sandbox is not None and (
                ingress_sandbox is None or not await self._same_ingress_sandbox(ingress_sandbox)
            ):
                wrong.append("the gate's table")
                self._sandbox = None
            failure = await self._write()
            if failure is not None:
                raise failure
            return " and ".join(wrong)

    async def _same_host(self) -> bool:
        assert self._host is not None
        text = loadbalancer.whole_mesh(self.table, self._host)
        try:
            now = await self._nft.run(f"list table ip {self.table}")
        except Internal:
            return False
        return loadbalancer.tokens(now) == await self._pool.run(_as_listed, text, self.table)

    async def _same_ingress_sandbox(self, ingress_sandbox: SandboxRecord) -> bool:
        assert self._sandbox is not None
        text = loadbalancer.whole_ingress_sandbox(self._sandbox, OUTWARD)
        now = await self._pool.run(_listed_in, Path(ingress_sandbox.netns), loadbalancer.INGRESS_SANDBOX)
        return now == await self._pool.run(_as_listed, text, loadbalancer.INGRESS_SANDBOX)


def _on_gateway(sandbox: SandboxRecord) -> str:
    return next((made.address for made in sandbox.endpoints if made.network_name == model.GATEWAY_NETWORK), "")


def _many_connections() -> None:
    """Allow more source ports for the proxy: all its connections to a task have the same source address."""
    sysctl("ipv4/ip_local_port_range", "1024\t65535")
    sysctl("ipv4/tcp_tw_reuse", "1")


def _apply_in(namespace: Path, commands: str) -> None:
    netns.call(namespace, lambda: apply_here(commands))


def _forget_in(namespace: Path, forget: Callable[[Collection[str]], int], addresses: Collection[str]) -> None:
    if addresses:
        netns.call(namespace, lambda: forget(addresses))


def _listed_in(namespace: Path, table: str) -> list[str]:
    return netns.call(namespace, lambda: _listed(table))


def _as_listed(commands: str, table: str) -> list[str]:
    """The kernel's listing of a table, made in a temporary namespace."""

    def work() -> list[str]:
        apply_here(commands)
        return _listed(table)

    return netns.in_new(work)


def _listed(table: str) -> list[str]:
    context = Context()
    try:
        return loadbalancer.tokens(context.run(f"list table ip {table}"))
    except Internal:
        return []  # the table does not exist
    finally:
        context.free()
