"""The last use of each overlay address by a container or as a VIP, and the highest VXLAN ID. Pure.

The history follows from the applied changes, so every manager has it, and it costs no writes. No transaction is judged
by it, so managers may differ in how much they remember: one of release 0.2.0 leaves it out of its snapshots.
"""

from collections.abc import Iterable, Mapping

from msgspec.structs import replace

from api.types.base import Record
from api.types.objects import Attachment, Node, NodeState, Service, SwarmNetwork, Task
from base.clock import NS

KEPT_COUNT, KEPT_NS = 4096, 3600 * NS
"""A freed address is forgotten when it is beyond both, unless a node that is down may know it."""

Holder = Service | Task | Attachment


class AddressUse(Record, frozen=True, kw_only=True):
    network_id: str
    address: str
    since: int
    """The creation time of its holder."""
    freed_index: int = 0
    """0 while it is held."""
    freed_at: int = 0

    def may_be_known_to(self, node: Node) -> bool:
        """A node that is down has learnt nothing since the last change of its record."""
        return node.status.state is not NodeState.DOWN or self.since <= node.meta.updated_at


def addresses_of(holder: object) -> set[tuple[str, str]]:
    """The (network id, IPv4 address) pairs that a service, a task or a standalone container holds."""
    if isinstance(holder, Service) and holder.endpoint is not None:
        return {(vip.network_id, vip.addr.partition("/")[0]) for vip in holder.endpoint.virtual_ips}
    if isinstance(holder, Attachment):
        return {(holder.network_id, holder.address.partition("/")[0])}
    if isinstance(holder, Task) and not holder.status.state.terminal:
        return {
            (attachment.network_id, attachment.addresses[0].partition("/")[0])
            for attachment in holder.networks
            if attachment.addresses
        }
    return set()


class AddressHistory:
    def __init__(self, uses: Iterable[AddressUse] = (), highest_vni: int = 0) -> None:
        self.highest_vni = highest_vni
        self.uses = {(use.network_id, use.address): use for use in uses}
        """The last changed comes last."""
        self._prune_at = 2 * KEPT_COUNT

    def record_change(self, old: Holder | None, new: Holder | None, index: int, time: int) -> None:
        before, after = addresses_of(old), addresses_of(new)
        for key in sorted(before ^ after):
            holder, freed = (old, (index, time)) if key in before else (new, (0, 0))
            assert holder is not None
            self.uses.pop(key, None)
            self.uses[key] = AddressUse(
                network_id=key[0], address=key[1], since=holder.meta.created_at, freed_index=freed[0], freed_at=freed[1]
            )

    def follow_network(self, network: SwarmNetwork, *, removed: bool) -> None:
        self.highest_vni = max(self.highest_vni, network.vni)
        if removed:
            self.uses = {key: use for key, use in self.uses.items() if use.network_id != network.id}

    def limit_times(self, now: int) -> None:
        """After `futuretimes` has corrected the nodes' times. An earlier time errs on the safe side: more nodes count
        as knowing the address."""
        for key, use in self.uses.items():
            self.uses[key] = replace(use, since=min(use.since, now), freed_at=min(use.freed_at, now))

    def prune(self, nodes: Mapping[str, Node], time: int) -> None:
        """Does nothing until the history has grown by KEPT_COUNT."""
        if len(self.uses) < self._prune_at:
            return
        down = [node for node in nodes.values() if node.status.state is NodeState.DOWN]
        for key, use in list(self.uses.items())[:-KEPT_COUNT]:
            if use.freed_index and time - use.freed_at > KEPT_NS and not any(map(use.may_be_known_to, down)):
                del self.uses[key]
        self._prune_at = len(self.uses) + KEPT_COUNT
