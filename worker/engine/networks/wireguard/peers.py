"""Checks that the other nodes respond through the tunnel.

A check is a TCP connection to a closed port. Its refusal proves a handshake, and that the peer's firewall passes the
link's packets. It says nothing of this host's firewall, which may accept only responses. WireGuard's own handshake
times would not do: it makes none while the nodes have nothing to send.
"""

import asyncio
from collections.abc import Collection
from typing import Final

from worker.engine.networks.wireguard import config

CONNECT_S: Final = 2.0
PATIENCE_S: Final = 20.0
"""Before a node that does not respond is reported. A lost handshake is repeated after 5 s."""
RECHECK_S: Final = 120.0
"""As long as WireGuard uses the keys of one handshake."""


class PeerChecks:
    """Of one link."""

    def __init__(self) -> None:
        self._responded_at: dict[str, float] = {}
        self._failing_since: dict[str, float] = {}
        self.silent: list[str] = []
        self.undecided = False
        """A peer has failed, but not yet for long enough."""

    def results(self) -> dict[str, bool]:
        """Whether each peer responds, without those that are undecided."""
        return dict.fromkeys(self.silent, False) | dict.fromkeys(self._responded_at, True)

    async def run(self, addresses: Collection[str]) -> None:
        """One round, for the peers that are due."""
        now = asyncio.get_running_loop().time()
        self._responded_at = {
            address: at for address, at in self._responded_at.items() if address in addresses and now - at < RECHECK_S
        }
        due = sorted(set(addresses) - self._responded_at.keys())
        failing_since = {}
        for address, has_responded in zip(due, await asyncio.gather(*map(is_reachable, due)), strict=True):
            if has_responded:
                self._responded_at[address] = now
            else:
                failing_since[address] = self._failing_since.get(address, now)
        self._failing_since = failing_since
        self.silent = [address for address, since in failing_since.items() if now - since > PATIENCE_S]
        self.undecided = len(self.silent) < len(failing_since)


async def is_reachable(address: str) -> bool:
    try:
        async with asyncio.timeout(CONNECT_S):
            _, writer = await asyncio.open_connection(address, config.CHECK_PORT)
    except OSError as error:
        return isinstance(error, ConnectionRefusedError)
    writer.close()
    return True
