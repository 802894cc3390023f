"""Which services a node's volumes belong to, also while no container has them. Pure.

A node cannot tell the volume of a service that is stopped, scaled to 0 or between two tasks from an unused one.
"""

from collections import defaultdict
from collections.abc import Iterator

from api.types.objects import Node, Service
from manager.labels.volumelabels import volume_names
from manager.store.view import View


def reservations_by_node(view: View) -> dict[str, dict[str, list[str]]]:
    """By node and volume, the names of the services."""
    reserved: dict[str, dict[str, list[str]]] = defaultdict(dict)
    for service in sorted(filter(has_volumes, view.all(Service)), key=lambda service: service.spec.name):
        for node_id, name in sorted(set(_iter_volumes(view, service))):
            reserved[node_id].setdefault(name, []).append(service.spec.name)
    return reserved


def has_volumes(service: Service) -> bool:
    return any(mount.type == "volume" for mount in service.spec.task_template.container_spec.mounts)


def _iter_volumes(view: View, service: Service) -> Iterator[tuple[str, str]]:
    """Without a recorded home, as for a global service, the data may be on any node."""
    homes = [(view.get(Node, slot.home), number) for number, slot in service.slots.items() if slot.home]
    first_slot = 0 if service.spec.mode.on_each_node else 1
    for node, number in homes or [(node, first_slot) for node in view.all(Node)]:
        if node is not None:
            yield from ((node.id, name) for name in volume_names(service, number, node=node) if name)
