"""Finds the data that services without a volume label have left on other nodes. Pure.

Such a service may start anywhere, as in Docker. The nodes' inventories show that its volume is newer than another
node's, also after its tasks or the service itself were removed. The result is stored, because that node may be down.
"""

from __future__ import annotations

from collections.abc import Iterable
from typing import Final

from msgspec.structs import replace

from api.types.mountsharing import volumes_of_all_replicas, writable_local_volumes
from api.types.objects import Node, Service, SlotStatus
from api.types.volumelocations import LOCATION_LABEL
from manager.labels.definitions import volume_policy
from manager.labels.volumelabels import volume_names
from manager.store.view import View
from manager.volumes.identity import Inventories

WATCHED_MAX: Final = 500
"""Every node gets the names."""
NODES_MAX: Final = 5
"""For each volume of a slot."""


def is_watched(service: Service) -> bool:
    """Also while it has a result that must be cleared."""
    if any(slot.left_volumes for slot in service.slots.values()):
        return True
    return _is_unprotected(service) and bool(writable_local_volumes(service.spec.task_template.container_spec.mounts))


def _is_unprotected(service: Service) -> bool:
    """A global service's task belongs to its node, and a job's task has no successor that needs its data."""
    if service.spec.mode.replicated is None or service.schedule is not None:
        return False
    return not volume_policy(service.spec.labels) and LOCATION_LABEL not in service.spec.labels


def _own_volumes(service: Service, number: int) -> list[str]:
    """Those that only this slot writes to. Several replicas with one volume name usually keep a cache on each node."""
    slot = service.slots[number]
    if not _is_unprotected(service) or slot.removed_at or not slot.home:
        return []
    template = service.spec.task_template
    mounts = template.container_spec.mounts
    sources = set(writable_local_volumes(mounts))
    if sum(not other.removed_at for other in service.slots.values()) > 1:
        sources -= {mount.source for mount in volumes_of_all_replicas(mounts)}
    container = replace(template.container_spec, mounts=[mount for mount in mounts if mount.source in sources])
    return volume_names(service, number, replace(template, container_spec=container))


def watched(services: Iterable[Service]) -> list[str]:
    """The volumes that the nodes shall report on."""
    names = {name for service in services for number in service.slots for name in _own_volumes(service, number)}
    return sorted(names)[:WATCHED_MAX]


def named_nodes(services: Iterable[Service]) -> set[str]:
    """Those that the stored results name."""
    slots = (slot for service in services for slot in service.slots.values())
    return {node_id for slot in slots for nodes in slot.left_volumes.values() for node_id in nodes}


def recorded(view: View, service: Service, inventories: Inventories) -> Service:
    slots = {}
    for number, slot in service.slots.items():
        left = {}
        for name in _own_volumes(service, number):
            nodes = _nodes_with_earlier_data(view, slot, name, inventories)
            nodes = [node_id for node_id in nodes if not _is_of_others(view, service, number, name, node_id)]
            if nodes:
                left[name] = nodes[:NODES_MAX]
        slots[number] = slot if left == slot.left_volumes else replace(slot, left_volumes=left)
    return service if slots == service.slots else replace(service, slots=slots)


def _nodes_with_earlier_data(view: View, slot: SlotStatus, name: str, inventories: Inventories) -> list[str]:
    known = [node_id for node_id in slot.left_volumes.get(name, ()) if view.get(Node, node_id) is not None]
    known = [node_id for node_id in known if node_id != slot.home]
    copies = {node_id: found.watched[name] for node_id, found in inventories.items() if name in found.watched}
    own = copies.get(slot.home)
    if own is None:
        return known  # the home has not reported yet
    earlier = [node_id for node_id, copy in copies.items() if copy.has_data and copy.created_ns < own.created_ns]
    # A node without an inventory may only be down, so it stays until it reports or is removed.
    still_known = [node_id for node_id in known if node_id in earlier or node_id not in inventories]
    added = sorted(set(earlier) - set(known), key=lambda node_id: copies[node_id].created_ns)
    return still_known + added


def _is_of_others(view: View, service: Service, number: int, name: str, node_id: str) -> bool:
    """Whether that node's volume is another slot's, of any service and also one that was scaled away."""
    for other in view.all(Service):
        if other.spec.mode.on_each_node and name in volume_names(other, 0):
            return True
        for other_number, slot in other.slots.items():
            is_own = (other.id, other_number) == (service.id, number)
            if slot.home == node_id and not is_own and name in volume_names(other, other_number):
                return True
    return False
