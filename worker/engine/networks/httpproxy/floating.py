"""Empties a floating address of its connections before it moves to another node.

That node would reset them. So new connections are held back: their first packet is dropped, and the client sends it
again until the next node responds.
"""

import asyncio
import contextlib
import logging
import time
from collections.abc import AsyncIterator, Collection
from ipaddress import IPv4Address, IPv6Address, ip_address
from typing import Final

from api.errors import Internal
from worker.engine.networks.kernel import nft, tcpsockets

log = logging.getLogger(__name__)

Address = IPv4Address | IPv6Address

TABLE: Final = "shoal-floating"
FINISH_S = 4.0
"""For open requests. With the move itself, new clients then get through with their attempt after 7 s."""
HOLD_S: Final = 20
"""The kernel ends the hold by itself, in case the daemon dies."""
POLL_S: Final = 0.05
_OPEN_STATES: Final = frozenset(range(1, 13)) - {5, 6, 7, 10}
"""Without FIN_WAIT2, TIME_WAIT, CLOSE and LISTEN, in which no client waits for data."""


@contextlib.asynccontextmanager
async def new_connections_held(addresses: Collection[Address], ports: Collection[int]) -> AsyncIterator[None]:
    """A failure is only logged, because it must not keep the host from shutting down."""
    if not addresses:
        yield
        return
    try:
        await _change_rules(_render_removal() + _render_rules(addresses, ports))
        yield
    finally:
        await _change_rules(_render_removal())


async def _change_rules(commands: str) -> None:
    try:
        await asyncio.to_thread(nft.apply_here, commands)
    except Internal as error:
        log.warning("cannot change the rules for a floating address error=%s", error)


def _render_removal() -> str:
    return f"add table inet {TABLE}\ndelete table inet {TABLE}\n"


def _render_rules(addresses: Collection[Address], ports: Collection[int]) -> str:
    is_new = f"tcp dport {{ {', '.join(map(str, ports))} }} tcp flags & (syn | ack) == syn"
    lines = [
        f"add table inet {TABLE}",
        f"add chain inet {TABLE} input {{ type filter hook input priority filter; }}",
    ]
    for version, family in ((4, "ip"), (6, "ip6")):
        lines.append(f"add set inet {TABLE} held{version} {{ type ipv{version}_addr; timeout {HOLD_S}s; }}")
        lines.append(f"add rule inet {TABLE} input {family} daddr @held{version} {is_new} drop")
    lines += [f"add element inet {TABLE} held{address.version} {{ {address} }}" for address in addresses]
    return "\n".join(lines)


async def has_connections(addresses: Collection[Address], ports: Collection[int]) -> bool:
    if not addresses:
        return False
    return bool(await asyncio.to_thread(_list_connections, addresses, ports))


async def finish_connections(addresses: Collection[Address], ports: Collection[int]) -> None:
    """Waits for them to end, and then closes the others. The client of an idle one has to learn of that now, and not
    from the failure of its next request."""
    deadline_s = time.monotonic() + FINISH_S
    while left := await asyncio.to_thread(_list_connections, addresses, ports):
        if time.monotonic() >= deadline_s:
            log.info("closing the remaining connections to a floating address count=%d", len(left))
            with contextlib.suppress(OSError):  # then the next node resets them
                await asyncio.to_thread(tcpsockets.abort, left)
            return
        await asyncio.sleep(POLL_S)


def _list_connections(addresses: Collection[Address], ports: Collection[int]) -> list[tcpsockets.Connection]:
    """Those that are open, in the calling thread's namespace. Blocking."""
    return [
        connection
        for connection in tcpsockets.list_connections(_OPEN_STATES)
        if int.from_bytes(connection.local_port) in ports and ip_address(connection.local) in addresses
    ]
