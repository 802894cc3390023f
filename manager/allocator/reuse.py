"""When a freed address may be given out again (docs/design/network.md#reuse-of-addresses). Pure.

Invariant: when a container or a service gets an address, each node that may still send to its earlier holder has the
address in its `stale_addresses`.
"""

from collections.abc import Callable, Sequence
from functools import cached_property
from typing import NamedTuple

from msgspec.structs import replace

from api.types.objects import Node, NodeState
from manager.store.addresses import addresses_of
from manager.store.store import Batch
from manager.store.view import View

PATIENCE_S = 15.0
"""A full network waits for this long for a node that is behind, but not down."""

NodeProgress = Callable[[str], tuple[int, float]]
"""For a node id: the Raft index up to which the node has applied its networks, and for how long that has not grown."""


class Reserved(NamedTuple):
    """A network has unused addresses, but none that can be reused yet."""

    reason: str


class Reuse:
    """For one transaction."""

    def __init__(self, view: View, progress: NodeProgress | None) -> None:
        """`progress`: None if there are no nodes to wait for, as in a dry run."""
        self._view = view
        self._uses = view.address_uses
        self._progress = progress
        self._networks: dict[str, set[str]] = {}
        self._stale: dict[str, set[tuple[str, str]]] = {}

    @cached_property
    def _nodes(self) -> list[tuple[int, float, Node]]:
        """With their progress, the furthest behind first."""
        if self._progress is None:
            return []
        nodes = [node for node in self._view.all(Node) if node.status.state is not NodeState.UNKNOWN]
        return sorted(((*self._progress(node.id), node) for node in nodes), key=lambda entry: entry[0])

    def is_safe(self, network_id: str, address: str) -> bool:
        """Whether no node may still send to an earlier holder of this unused address."""
        return not self._find_lagging_nodes(network_id, address)

    def reclaim(self, network_id: str, addresses: Sequence[str]) -> str | Reserved:
        """Of unused addresses that are not safe, the one that was freed first, unless it is better to wait."""
        behind = {address: self._find_lagging_nodes(network_id, address) for address in addresses}
        away = {
            address: [node for node, waited_for in lagging if not waited_for] for address, lagging in behind.items()
        }
        ready = [address for address in addresses if len(away[address]) == len(behind[address])]
        if not ready or not all(away.values()):
            awaited = (node for lagging in behind.values() for node, waited_for in lagging if waited_for)
            return Reserved(f"waiting for node {next(awaited).shown_name} to acknowledge the removal of addresses")
        address = min(ready, key=lambda candidate: self._uses[network_id, candidate].freed_index)
        for node in away[address]:
            self._stale.setdefault(node.id, set()).add((network_id, address))
        return address

    def record(self, batch: Batch) -> None:
        """Write what `reclaim` has decided. The transaction must not have changed any node."""
        for node_id, reclaimed in self._stale.items():
            node = self._view.get(Node, node_id)
            assert node is not None
            stale = dict(node.stale_addresses)
            for network_id, address in reclaimed:
                stale[network_id] = sorted({*stale.get(network_id, ()), address})
            if stale != node.stale_addresses:
                batch.put(replace(node, stale_addresses=stale))

    def _find_lagging_nodes(self, network_id: str, address: str) -> list[tuple[Node, bool]]:
        """The nodes that may still send to the address's last holder, and whether each is worth waiting for."""
        use = self._uses.get((network_id, address))
        if use is None:
            return []
        lagging = []
        for index, stalled_s, node in self._nodes:
            if use.freed_index and index >= use.freed_index:  # 0: the holder's end is not committed yet
                break
            if use.may_be_known_to(node) and network_id in self._networks_of(node):
                lagging.append((node, node.status.state is NodeState.READY and stalled_s < PATIENCE_S))
        return lagging

    def _networks_of(self, node: Node) -> set[str]:
        """The networks on which the node has an address to send from."""
        if node.id not in self._networks:
            holders = (*self._view.tasks_on_node(node.id), *self._view.attachments_on_node(node.id))
            own = {attachment.network_id for attachment in node.attachments}
            self._networks[node.id] = own | {network_id for holder in holders for network_id, _ in addresses_of(holder)}
        return self._networks[node.id]
