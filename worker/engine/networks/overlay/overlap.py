"""Published ports for clients whose address is inside the subnet of an overlay.

A container would send its response to such a client into the overlay. So the host replaces the client's address, but
only for containers that have the subnet. All other containers still see the client's address.
"""

from __future__ import annotations

from collections.abc import Callable, Collection, Iterable
from ipaddress import IPv4Network

from api.errors import Internal
from worker.engine.networks.firewall import quote
from worker.engine.networks.kernel.nft import Nft
from worker.engine.networks.model import GATEWAY_NETWORK, SandboxRecord

Containers = dict[str, frozenset[str]]
"""By subnet: the addresses of its containers on the gateway bridge."""


def containers_by_subnet(sandboxes: Iterable[SandboxRecord]) -> Containers:
    """Only containers that other hosts can reach: through the routing mesh, or by a port of their own. Pure."""
    found: dict[str, set[str]] = {}
    for sandbox in sandboxes:
        target = next((made.address for made in sandbox.endpoints if made.network_name == GATEWAY_NETWORK), "")
        if not target or not (sandbox.published or any(made.ingress for made in sandbox.endpoints)):
            continue
        for made in sandbox.endpoints:
            if made.overlay and made.address:
                for subnet in (f"{made.address}/{made.prefix_len}", *(subnet for subnet, _ in made.routes)):
                    found.setdefault(subnet, set()).add(target)
    merged: dict[str, frozenset[str]] = {}
    for subnet, targets in found.items():
        key = str(IPv4Network(subnet, strict=False))
        merged[key] = merged.get(key, frozenset()) | targets
    return merged


def table_text(table: str, containers: Containers) -> str:
    """Commands that replace the table in one transaction, or remove it without containers. Pure."""
    lines = [f"add table ip {table}", f"delete table ip {table}"]
    if containers:
        lines += [f"table ip {table} {{", "  chain postrouting { type nat hook postrouting priority 99; policy accept;"]
        for subnet, targets in sorted(containers.items()):
            addresses = ", ".join(map(quote.address, sorted(targets)))
            lines.append(f"    ip saddr {subnet} ip daddr {{ {addresses} }} ct status dnat masquerade")
        lines += ["  }", "}"]
    return "\n".join(lines)


class OverlapRules:
    """The host's table. Not safe for concurrent use."""

    def __init__(self, table: str, nft: Nft, sandboxes: Callable[[], Collection[SandboxRecord]]) -> None:
        self._table = table
        self._nft = nft
        self._sandboxes = sandboxes
        self._written: Containers | None = None

    async def write(self) -> None:
        """Raises Internal."""
        wanted = containers_by_subnet(self._sandboxes())
        if wanted != self._written:
            self._written = None
            await self._nft.run(table_text(self._table, wanted))
            self._written = wanted

    async def is_intact(self) -> bool:
        """If not, the next `write` repairs the table."""
        if not self._written:
            return True
        try:
            rules = (await self._nft.run(f"list table ip {self._table}")).count("masquerade")
        except Internal:
            rules = 0
        if rules != len(self._written):
            self._written = None
        return self._written is not None
