"""Carries connections and datagrams from IPv6 addresses of the host to containers, where no rule of the kernel can: to
containers without an IPv6 address, and from `::1`.

The routing mesh's proxy does the work, in a process of its own. The process outlives the daemon. A host without such
ports has no such process.
"""

import asyncio
import logging
from collections.abc import Collection, Iterable, Sequence
from pathlib import Path
from typing import Final

from api.errors import ShoalError
from base.supervise import OnFailure, TaskOwner
from base.taskhealth import mark_busy
from worker.engine.networks.config import NetworkConfig
from worker.engine.networks.kernel import links6
from worker.engine.networks.listenaddresses import listen_address, listener_number
from worker.engine.networks.model import PublishedPort
from worker.engine.networks.ports.allocator import HostPorts
from worker.engine.networks.proxy.client import ProxyClient
from worker.engine.networks.proxy.table import Entry

log = logging.getLogger(__name__)

IDLE_S: Final = 10.0
"""How long a proxy without ports waits for the next container."""
AGAIN_S: Final = 5.0
"""Pause before the next try after the proxy has failed."""

_UDP: Final = 1 << 160
_PROTOCOLS: Final = {"tcp": 0, "udp": _UDP}
"""Protocols of proxied ports. The value is set in the number that names such a port to the proxy."""


def publishes_on_ipv6(config: NetworkConfig) -> bool:
    """Whether ports are published on IPv6 addresses of this host for all containers."""
    return config.userland_proxy and links6.is_ipv6_usable()


def build_entries(published: Iterable[PublishedPort]) -> dict[int, Entry]:
    """The proxy's entries for the ports that need the proxy. Pure."""
    return {
        listener_number((port.host_ip, port.host_port)) | _PROTOCOLS[port.protocol]: Entry(
            port.container_port, (port.container_ip,), plain=True
        )
        for port in published
        if port.protocol in _PROTOCOLS and ":" in port.host_ip and not port.direct
    }


def decode_listener_number(known: int) -> tuple[str, str, int]:
    """(protocol, address, port) of a proxy's number. Pure."""
    protocol = "udp" if known & _UDP else "tcp"
    return protocol, *listen_address(known & ~_UDP)


class PortProxy:
    """One per daemon. Containers start without waiting for the proxy. Until the proxy has a port, connections wait in
    the socket that reserves the port."""

    def __init__(self, directory: Path, ports: HostPorts) -> None:
        """`directory`: for the proxy's socket."""
        self._changed = asyncio.Event()
        self._proxy_client = ProxyClient(directory, self._changed.set)
        self._ports = ports
        self._wanted: dict[int, Entry] = {}
        self._found: set[int] = set()
        """Ports of a proxy that ran on without a daemon, until `forward_only`."""
        self._talking = asyncio.Lock()
        self._owner = TaskOwner("carrier")

    async def adopt_sockets(self) -> None:
        """Take over the sockets of a proxy that ran on without a daemon. `forward_only` must follow."""
        try:
            for known, listener in (await self._proxy_client.find()).items():
                self._ports.adopt_socket(*decode_listener_number(known), listener)
                self._found.add(known)
        except ShoalError as error:
            log.error("failed to reconnect to the port proxy error=%s", error)
        self._owner.supervise(self._follow_changes, name="follow", on_failure=OnFailure.RESTART)

    async def forward_only(self, published: Iterable[PublishedPort]) -> None:
        """Carry for these ports alone: containers may have ended without a daemon."""
        self._wanted = build_entries(published)
        gone = self._found - self._wanted.keys()
        self._found.clear()
        await self._stop_forwarding(gone)
        for known in gone:
            self._ports.release_port(*decode_listener_number(known))

    async def close(self) -> None:
        """A proxy with ports runs on."""
        async with self._talking:  # a proxy may just be starting
            await self._owner.close()
        if not (self._wanted or self._found):
            await self._sync_proxy()
        await self._proxy_client.close()

    def forward_ports(self, published: Iterable[PublishedPort]) -> None:
        """Accept connections on these ports soon."""
        if new := build_entries(published):
            self._wanted |= new
            self._changed.set()

    async def leave(self, published: Sequence[PublishedPort]) -> None:
        """Accept no more connections on these ports. Once the sockets of `HostPorts` are closed, too, the ports are
        free."""
        gone = build_entries(published).keys()
        for known in gone:
            self._wanted.pop(known, None)
        self._found -= gone
        if gone:
            await self._stop_forwarding(gone)

    async def _stop_forwarding(self, gone: Collection[int]) -> None:
        async with self._talking:
            try:
                await self._proxy_client.drop(gone)
            except ShoalError as error:
                log.error("failed to remove ports from the port proxy error=%s", error)
        self._changed.set()

    async def _follow_changes(self) -> None:
        """Notify the proxy of each change."""
        while True:
            await self._changed.wait()
            self._changed.clear()
            if not self._wanted and await self._changes_within(IDLE_S):
                continue
            brought = False
            try:
                with mark_busy():
                    brought = await self._sync_proxy()
            finally:
                if not brought:
                    self._changed.set()
            if not brought:
                await asyncio.sleep(AGAIN_S)

    async def _changes_within(self, seconds: float) -> bool:
        try:
            async with asyncio.timeout(seconds):
                await self._changed.wait()
        except TimeoutError:
            return False
        return True

    async def _sync_proxy(self) -> bool:
        """Bring the proxy to the wanted ports. Without ports no proxy runs. Returns whether the proxy has followed."""
        async with self._talking:
            wanted, listeners = dict(self._wanted), {}
            for known in wanted:
                if (listener := self._ports.lend_socket(*decode_listener_number(known))) is not None:
                    listeners[known] = listener
            try:
                if listeners:
                    await self._proxy_client.serve({listener: wanted[listener] for listener in listeners}, listeners)
                await self._proxy_client.keep_only(listeners.keys() | self._found, ())
            except (ShoalError, OSError) as error:
                log.error("containers are not reached by IPv6 error=%s", error)
                return False
            return True
