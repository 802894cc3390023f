"""Tells nodes with a firewall the addresses of all nodes.

They travel with heartbeats and not with assignments, so that a node that joins does not wake all others.
"""

from api.rules.network.nodeaddresses import digest_of, normalize
from api.types.objects import Node
from api.types.usage import NodeUsage
from base.hostport import host_of
from manager.spec.underlay import outer_address
from manager.store.view import View

MAX_AGE_S = 1.0
"""The list is not derived for each heartbeat of a large swarm."""


class NodeAddresses:
    """One per dispatcher."""

    def __init__(self) -> None:
        self._addresses: list[str] = []
        self._digest = digest_of(())
        self._derived_s = float("-inf")

    def find_update(self, view: View, usage: NodeUsage | None, now_s: float) -> list[str] | None:
        """None if the node needs no list, or has the present one."""
        if usage is None or usage.network.node_addresses_digest is None:
            return None
        if now_s - self._derived_s >= MAX_AGE_S:
            self._addresses = normalize(address for node in view.all(Node) for address in _addresses_of(node))
            self._digest, self._derived_s = digest_of(self._addresses), now_s
        return self._addresses if self._digest != usage.network.node_addresses_digest else None


def _addresses_of(node: Node) -> tuple[str, ...]:
    return outer_address(node), node.status.addr, host_of(node.manager_status.addr) if node.manager_status else ""
