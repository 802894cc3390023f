"""Which nodes keep spare copies of the pulled images that services of `shoal deploy` run. Pure.

With a copy, such a service survives the loss of its host while the registry is down, or its login has expired.
"""

import hashlib
from collections.abc import Collection, Iterator, Mapping, Sequence

from api.rules.specs.constraints import meets_placement
from api.types.objects import Node, NodeState, Service, Task, TaskState
from api.types.swarm import TaskSpec
from manager.images.placement import COPIES
from manager.startup.versions import is_from_compose
from manager.store.view import View
from manager.updates.canary import specs_in_use

Declining = Mapping[str, Collection[str] | None]
"""By node ID, the references of which the node takes no spare copy now. None: it takes none at all."""


def find_spares(view: View, node_id: str, declining: Declining) -> list[str]:
    """Returns the references of the images that the node should have."""
    templates = _iter_pulled_templates(view)
    kept = (template for service, template in templates if node_id in _keepers(view, service, template, declining))
    return sorted({template.container_spec.image for template in kept})


def keepers_of(view: View, reference: str, declining: Declining) -> list[str]:
    """Returns the IDs of the nodes that should have the image."""
    return [
        node_id
        for service, template in _iter_pulled_templates(view)
        if template.container_spec.image == reference
        for node_id in _keepers(view, service, template, declining)
    ]


def is_deployed(view: View, reference: str) -> bool:
    """Whether a service of `shoal deploy` runs the image by this digest."""
    return any(template.container_spec.image == reference for _, template in _iter_pulled_templates(view))


def _iter_pulled_templates(view: View) -> Iterator[tuple[Service, TaskSpec]]:
    for service in filter(is_from_compose, view.all(Service)):
        for spec in specs_in_use(service):
            template = spec.task_template
            # Only a digest is the same image on every node. The copy of a tag could become outdated.
            if template.pinned_image is None and "@" in template.container_spec.image:
                yield service, template


def _keepers(view: View, service: Service, template: TaskSpec, declining: Declining) -> list[str]:
    reference = template.container_spec.image
    # Before a task has a container, no node has an image to copy.
    tasks = [
        task
        for task in view.tasks_of_service(service.id)
        if task.status.container_id and task.spec.container_spec.image == reference
    ]
    nodes = [
        node
        for node in _find_suitable_nodes(view, template, tasks)
        if _runs_any(node, tasks) or _accepts(declining, node.id, reference)
    ]
    had_image = {task.node_id for task in tasks}
    # The hash of the name sends all versions of an image to the same node, where they share their layers.
    name = reference.partition("@")[0]

    def rank(node: Node) -> tuple[bool, bool, bytes]:
        digest = hashlib.sha256(f"{name} {node.id}".encode()).digest()
        return not _runs_any(node, tasks), node.id not in had_image, digest

    return [node.id for node in sorted(nodes, key=rank)[:COPIES]]


def _accepts(declining: Declining, node_id: str, reference: str) -> bool:
    declined = declining.get(node_id, ())
    return declined is not None and reference not in declined


def _find_suitable_nodes(view: View, template: TaskSpec, tasks: Sequence[Task]) -> list[Node]:
    """A node has the image only for its own architecture, so a node of another one would need the registry."""
    nodes = view.by_id(Node)
    architectures = {_architecture_of(nodes[task.node_id]) for task in tasks if task.node_id in nodes}
    return [
        node
        for node in nodes.values()
        if node.status.state is NodeState.READY
        and node.spec.availability != "drain"
        and _architecture_of(node) in architectures
        and meets_placement(node, template)
    ]


def _architecture_of(node: Node) -> str:
    return node.description.architecture if node.description is not None else ""


def _runs_any(node: Node, tasks: Sequence[Task]) -> bool:
    return any(task.node_id == node.id and task.status.state is TaskState.RUNNING for task in tasks)
