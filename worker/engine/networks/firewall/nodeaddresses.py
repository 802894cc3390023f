"""The addresses of the swarm's nodes, which reach published ports whatever the firewall says.

They are stored, so that they apply after a boot without managers.
"""

import asyncio
from collections.abc import Iterable
from contextlib import suppress
from pathlib import Path

from api.errors import Internal
from api.rules.network.nodeaddresses import digest_of, normalize
from base.atomicfile import write_durably
from worker.engine.networks.firewall.gate import MANAGERS, Gate


class NodeAddresses:
    """One per daemon."""

    def __init__(self, path: Path, gate: Gate) -> None:
        self._path = path
        self._gate = gate
        self._addresses: list[str] = []

    async def load(self) -> None:
        with suppress(OSError):  # the managers send them again
            self._addresses = normalize((await asyncio.to_thread(self._path.read_text, errors="replace")).split())
        await self._gate.set_nodes(MANAGERS, self._addresses)

    @property
    def digest(self) -> int | None:
        """See `NetworkUsage.node_addresses_digest`."""
        return digest_of(self._addresses) if self._gate.firewall else None

    async def replace(self, addresses: Iterable[str]) -> None:
        if (wanted := normalize(addresses)) != self._addresses:
            self._addresses = wanted
            with suppress(OSError):  # a full disk must not keep them from the kernel
                await asyncio.to_thread(write_durably, self._path, "\n".join(wanted).encode())
            with suppress(Internal):  # the gate's regular check tries again, and reports it
                await self._gate.set_nodes(MANAGERS, wanted)
