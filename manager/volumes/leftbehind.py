"""Compares the data that slots have left on other nodes with the nodes' inventories. Pure.

The orchestrator records a volume when a slot drops it, or starts elsewhere without it. The inventories add the data
that is older than the slot, as after the removal of a service, and show when recorded data is gone.

Every node reports on up to 500 names of volumes without a label. One counts if it is older than the home's, and no
other service writes to it. So does an unclaimed one, if a slot that was created with a label has started empty.
"""

from collections.abc import Iterator
from typing import Final

from msgspec.structs import replace

from api.types.labelstate import SlotStatus
from api.types.objects import Node, Service
from api.types.volumeidentity import Inventory
from base.clock import NS
from manager.data.unprotected import NODES_MAX, reports_left_volumes, written_volumes
from manager.store.view import View
from manager.volumes.identity import Inventories

WATCHED_MAX: Final = 500
"""Every node gets the names."""
CLOCK_SKEW_NS: Final = 5 * NS
"""A slot's creation time is the leader's, and a volume's is its node's."""


class Watcher:
    """Looks only at the services that have changed, or whose volumes have: a swarm may have thousands of others."""

    def __init__(self) -> None:
        self._due: set[str] = set()
        self._watched: dict[str, set[str]] = {}
        """By service ID: the volumes for which an older one on another node counts."""
        self._expected: dict[str, set[tuple[str, str]]] = {}
        """By service ID: the node and the name of each recorded volume."""

    def note_service_change(self, service_id: str, service: Service | None) -> bool:
        """Returns whether that needs a look."""
        is_known = service_id in self._watched or service_id in self._expected
        if is_known or (service is not None and (any(_watched_volumes(service)) or any(_expected_volumes(service)))):
            self._due.add(service_id)
        return service_id in self._due

    def inventory_changed(self, before: Inventory, after: Inventory) -> None:
        names = {name for name, volume in after.watched.items() if volume != before.watched.get(name)}
        # A node may list a volume for its set only in a later report.
        names |= after.volumes.keys() - before.volumes.keys()
        self._due |= {service_id for service_id, own in self._watched.items() if not own.isdisjoint(names)}

    def due_services(self, view: View) -> list[Service]:
        """The services to compare now. Those with records are few, and also depend on the removal of nodes."""
        due = []
        for service_id in sorted(self._due | self._expected.keys()):
            self._watched.pop(service_id, None)
            self._expected.pop(service_id, None)
            service = view.get(Service, service_id)
            if service is None:
                self._due.discard(service_id)
                continue
            due.append(service)
            if watched := set(_watched_volumes(service)):
                self._watched[service_id] = watched
            if expected := set(_expected_volumes(service)):
                self._expected[service_id] = expected
        return due

    def mark_settled(self, service_id: str) -> None:
        """The stored service agrees with the inventories."""
        self._due.discard(service_id)

    def watched_volumes(self) -> list[str]:
        return sorted({name for names in self._watched.values() for name in names})[:WATCHED_MAX]

    def expected_volumes(self) -> list[tuple[str, str]]:
        return sorted({entry for entries in self._expected.values() for entry in entries})


def _watched_in_slot(service: Service, number: int) -> list[str]:
    slot = service.slots[number]
    if not slot.home or not reports_left_volumes(service, slot):
        return []
    # A service that has had several replicas may have left a cache on any node.
    return written_volumes(service, number, with_shared_names=len(service.slots) == 1)


def _watched_volumes(service: Service) -> Iterator[str]:
    for number in service.slots:
        yield from _watched_in_slot(service, number)


def _expected_volumes(service: Service) -> Iterator[tuple[str, str]]:
    for slot in service.slots.values():
        yield from ((node_id, name) for name, node_id in slot.dropped_volumes.items() if node_id)
        yield from ((node_id, name) for name, nodes in slot.left_volumes.items() for node_id in nodes)
        yield from ((slot.home, name) for name in slot.stranded_volumes if slot.home)


def record_left_volumes(view: View, service: Service, inventories: Inventories) -> Service:
    slots = {}
    for number, slot in service.slots.items():
        left = _left_volumes(view, service, number, inventories)
        # The name stays, or the orchestrator would record the volume again.
        dropped = {
            name: "" if name in inventories.get(node_id, Inventory()).absent else node_id
            for name, node_id in slot.dropped_volumes.items()
        }
        stranded = [name for name in slot.stranded_volumes if _may_have(view, slot.home, name, inventories)]
        slots[number] = replace(slot, left_volumes=left, dropped_volumes=dropped, stranded_volumes=stranded)
    return service if slots == service.slots else replace(service, slots=slots)


def _left_volumes(view: View, service: Service, number: int, inventories: Inventories) -> dict[str, list[str]]:
    slot, watched = service.slots[number], _watched_in_slot(service, number)
    if not reports_left_volumes(service, slot):
        return {}
    left = {}
    for name in written_volumes(service, number):
        nodes = list(slot.left_volumes.get(name, ()))
        if name in watched:
            for node_id in _nodes_with_older_data(slot, name, inventories):
                if node_id not in nodes and not _is_of_others(view, service, name, node_id):
                    nodes.append(node_id)
        nodes = [node_id for node_id in nodes if node_id != slot.home and _may_have(view, node_id, name, inventories)]
        if nodes:
            left[name] = nodes[:NODES_MAX]
    return left


def _nodes_with_older_data(slot: SlotStatus, name: str, inventories: Inventories) -> list[str]:
    """The oldest first. A volume that is newer than the home's may be a copy that a user has made."""
    copies = {
        node_id: inventory.watched[name] for node_id, inventory in inventories.items() if name in inventory.watched
    }
    own = copies.get(slot.home)
    if own is None:
        return []
    older = [node_id for node_id, copy in copies.items() if copy.has_data and copy.created_ns < own.created_ns]
    if slot.always_stays:
        # Only a slot that has started empty counts. Sets account for copied, restored and claimed volumes.
        known = inventories[slot.home].volumes.get(name)
        if known is None or known.identity.generation or own.created_ns < slot.created_at - CLOCK_SKEW_NS:
            return []
        older = [node_id for node_id in older if not _is_claimed(inventories[node_id], name)]
    return sorted(older, key=lambda node_id: copies[node_id].created_ns)


def _is_claimed(inventory: Inventory, name: str) -> bool:
    return name in inventory.volumes and inventory.volumes[name].claim is not None


def _may_have(view: View, node_id: str, name: str, inventories: Inventories) -> bool:
    """A node that says nothing may only be down, so it counts until it is removed."""
    inventory = inventories.get(node_id, Inventory())
    return view.get(Node, node_id) is not None and name not in inventory.absent and name not in inventory.empty


def _is_of_others(view: View, service: Service, name: str, node_id: str) -> bool:
    """Whether another service keeps its own data in that node's volume, also at 0 replicas."""
    for other in view.all(Service):
        if other.spec.mode.on_each_node:
            numbers = [0]
        else:
            numbers = [number for number, slot in other.slots.items() if slot.home == node_id]
        if other.id != service.id and any(name in written_volumes(other, number) for number in numbers):
            return True
    return False
