"""Published ports for clients whose address is inside the subnet of an overlay.

A container would send its response to such a client into the overlay. So the host replaces the client's address, but
only for containers that have the subnet. All other containers still see the client's address.
"""

from collections.abc import Callable, Collection, Mapping
from ipaddress import IPv4Network

from api.errors import Internal
from base.incremental import Merged, Seen
from base.offload import Pool
from worker.engine.networks.kernel import nftelements
from worker.engine.networks.kernel.nft import Nft
from worker.engine.networks.kernel.nftelements import Element
from worker.engine.networks.model import GATEWAY_NETWORK, SandboxRecord

Member = tuple[str, str]
"""A subnet, and the address of one of its containers on the gateway bridge."""


def members_of(sandbox: SandboxRecord) -> list[Member]:
    """None unless other hosts can reach the container: through the routing mesh, or by a port of its own. Pure."""
    target = next((endpoint.address for endpoint in sandbox.endpoints if endpoint.network_name == GATEWAY_NETWORK), "")
    if not target or not (sandbox.published or any(endpoint.ingress for endpoint in sandbox.endpoints)):
        return []
    return [
        (str(IPv4Network(subnet, strict=False)), target)
        for endpoint in sandbox.endpoints
        if endpoint.overlay and endpoint.address
        for subnet in (f"{endpoint.address}/{endpoint.prefix_len}", *(subnet for subnet, _ in endpoint.routes))
    ]


def table_text(table: str, all_members: Collection[Member]) -> str:
    """Commands that replace the table in one transaction, or remove it without containers. Pure."""
    lines = [f"add table ip {table}", f"delete table ip {table}"]
    by_subnet: dict[str, list[str]] = {}
    for member in sorted(all_members):
        by_subnet.setdefault(member[0], []).append(_to_element(member).text)
    if by_subnet:
        lines.append(f"table ip {table} {{")
        for subnet, targets in by_subnet.items():
            lines.append(f"  set {_set_name(subnet)} {{ type ipv4_addr; elements = {{ {', '.join(targets)} }}; }}")
        lines.append("  chain postrouting { type nat hook postrouting priority 99; policy accept;")
        lines += (
            f"    ip saddr {subnet} ip daddr @{_set_name(subnet)} ct status dnat masquerade" for subnet in by_subnet
        )
        lines += ["  }", "}"]
    return "\n".join(lines)


def _set_name(subnet: str) -> str:
    return "in_" + subnet.replace(".", "_").replace("/", "_")


def _to_element(member: Member) -> Element:
    return Element("ip", _set_name(member[0]), (nftelements.address_field(member[1]),))


class OverlapRules:
    """The host's table. Not safe for concurrent use."""

    def __init__(self, table: str, nft: Nft, pool: Pool, sandboxes: Callable[[], Mapping[str, SandboxRecord]]) -> None:
        self._table = table
        self._nft = nft
        self._pool = pool
        self._sandboxes = sandboxes
        self._seen: Seen[SandboxRecord] = Seen()
        self._members: Merged[Member, None] = Merged()
        self._written: dict[str, set[str]] | None = None
        """By subnet."""

    async def write(self) -> None:
        """Raises Internal."""
        for container_id, sandbox in self._seen.changes(self._sandboxes()).items():
            self._members.put(container_id, dict.fromkeys(members_of(sandbox)) if sandbox is not None else {})
        changed, written, self._written = self._members.take_changed(), self._written, None
        if written is None or not await self._adjust_elements(written, changed):
            await self._nft.run(table_text(self._table, self._members.values))
            written = {}
            for subnet, target in self._members.values:
                written.setdefault(subnet, set()).add(target)
        self._written = written

    async def _adjust_elements(self, written: dict[str, set[str]], changed: Collection[Member]) -> bool:
        """Add and delete elements. False if a subnet comes or goes, or another program has changed the table."""
        if any(subnet not in written for subnet, _ in changed):
            return False
        wanted = self._members.values
        deleted = [member for member in changed if member not in wanted and member[1] in written[member[0]]]
        added = [member for member in changed if member in wanted and member[1] not in written[member[0]]]
        for subnet, target in (*deleted, *added):
            written[subnet] ^= {target}
        if not all(written[subnet] for subnet, _ in deleted):
            return False
        if encoded := nftelements.encode_transaction(
            self._table, [*map(_to_element, deleted)], [*map(_to_element, added)]
        ):
            try:
                await self._pool.run(nftelements.commit_here, encoded)
            except Internal:
                return False
        return True

    async def is_intact(self) -> bool:
        """If not, the next `write` repairs the table."""
        if not self._written:
            return True
        try:
            listing = await self._nft.run(f"list table ip {self._table}")
        except Internal:
            listing = ""
        targets = set[str]().union(*self._written.values())
        if listing.count("masquerade") != len(self._written) or not targets <= {*listing.replace(",", " ").split()}:
            self._written = None
        return self._written is not None
