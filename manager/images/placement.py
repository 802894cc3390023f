"""Which images the services need, which nodes keep copies, and which nodes may have an image. Pure."""

import hashlib
from collections.abc import Iterator, Sequence
from functools import lru_cache
from typing import Final

from api.types.imagetransfer import NeededImages, NeededImagesRequest, WantedImage
from api.types.objects import Node, NodeState, Service, Task, TaskState
from api.types.swarm import PinnedImage, TaskSpec
from api.types.volumesets import VolumeSet
from manager.assets.images import find_previous_image
from manager.data.membership import services_of
from manager.stacks.history import kept_specs
from manager.store.view import View
from manager.updates.canary import specs_in_use

COPIES: Final = 2
"""Of each pinned image, whether tasks run it or not, and of the images in `spares.py`."""


def iter_usable_templates(view: View) -> Iterator[TaskSpec]:
    """All that a new task can be made from, now or after a rollback."""
    for service in view.all(Service):
        for spec in (*specs_in_use(service), service.previous_spec):
            if spec is not None:
                yield spec.task_template
    yield from (spec.task_template for spec in kept_specs(view))


def known_pin(view: View, image: str) -> PinnedImage | None:
    """For an image that nodes keep for a service or a revision."""
    return next(
        (pin for template in iter_usable_templates(view) if (pin := template.pinned_image) and pin.id == image), None
    )


def available_nodes(view: View) -> list[Node]:
    """The nodes that can send and receive images now."""
    return [node for node in view.all(Node) if node.status.state is NodeState.READY]


def choose_keepers(pin: PinnedImage, nodes: Sequence[Node]) -> tuple[str, ...]:
    """The IDs of the nodes that keep the image: the one that built it, then managers, then workers."""
    return _rank_keepers(pin.name or pin.id, pin.node_id, tuple((node.id, node.role == "manager") for node in nodes))


@lru_cache(maxsize=4096)
def _rank_keepers(name: str, builder: str, nodes: tuple[tuple[str, bool], ...]) -> tuple[str, ...]:
    """By rendezvous hashing of the name, so that all builds of a name go to the same nodes and share their layers."""

    def rank(node: tuple[str, bool]) -> tuple[bool, bool, bytes]:
        node_id, is_manager = node
        return node_id != builder, not is_manager, hashlib.sha256(f"{name} {node_id}".encode()).digest()

    return tuple(node_id for node_id, _ in sorted(nodes, key=rank)[:COPIES])


def uses_image(template: TaskSpec, image: WantedImage) -> bool:
    pin = template.pinned_image
    if pin is not None:
        return not image.reference and image.id in pin.images
    return image.reference == template.container_spec.image


def may_fetch(view: View, node_id: str, image: WantedImage) -> bool:
    """A node may have the images of its unfinished tasks, and those that it has to keep."""
    if any(uses_image(template, image) for template in _iter_templates_on_node(view, node_id)):
        return True
    if (
        _may_back_up_site(view, node_id)
        and not image.reference
        and any(uses_image(template, image) for template in iter_usable_templates(view))
    ):
        return True
    return node_id in keepers_of(view, image) or any(
        uses_image(template, image) for template in _iter_arriving_templates(view, node_id)
    )


def _iter_templates_on_node(view: View, node_id: str) -> Iterator[TaskSpec]:
    """Of its unfinished tasks, and of the images from which they get static files."""
    for task in view.tasks_on_node(node_id):
        if not task.status.state.terminal:
            yield task.spec
            if task.previous_image is not None:
                yield task.previous_image.template


def _may_back_up_site(view: View, node_id: str) -> bool:
    """Any manager may become the leader, which stores the pinned builds in the site's backup."""
    node = view.get(Node, node_id)
    return node is not None and node.manager_status is not None and view.site_backup() is not None


def _iter_arriving_templates(view: View, node_id: str) -> Iterator[TaskSpec]:
    """Of the services whose volumes are moving to the node, which gets their images before their tasks stop."""
    for volume_set in view.all(VolumeSet):
        if volume_set.transfer is not None and volume_set.transfer.target == node_id:
            yield from (service.spec.task_template for service, _ in services_of(view, volume_set))


def keepers_of(view: View, image: WantedImage) -> list[str]:
    nodes = available_nodes(view)
    pins = [
        template.pinned_image
        for template in iter_usable_templates(view)
        if template.pinned_image is not None and uses_image(template, image)
    ]
    return [node_id for pin in pins for node_id in choose_keepers(pin, nodes)]


def find_nodes_that_ran(view: View, image: WantedImage) -> list[str]:
    """The nodes on which a task has had the image, those with a running task first."""
    services = view.all(Service)
    wanted = [
        service.id
        for service in services
        if any(
            spec and uses_image(spec.task_template, image) for spec in (*specs_in_use(service), service.previous_spec)
        )
    ]
    tasks = [task for service_id in wanted for task in view.tasks_of_service(service_id) if _has_run_image(task, image)]
    tasks.sort(key=lambda task: (task.status.state is not TaskState.RUNNING, -task.meta.created_at))
    return list(dict.fromkeys(task.node_id for task in tasks))


def _has_run_image(task: Task, image: WantedImage) -> bool:
    return bool(task.status.container_id) and uses_image(task.spec, image)


def find_needed_images(view: View, node_id: str, request: NeededImagesRequest) -> NeededImages:
    """A node learns only about images that it has, and those that it has to keep."""
    specs, nodes = list(iter_usable_templates(view)), available_nodes(view)
    builds = {(pin.id, pin.name, pin.node_id): pin for template in specs if (pin := template.pinned_image)}
    pins = {tuple(pin.images): pin for pin in builds.values() if node_id in choose_keepers(pin, nodes)}
    specs += _iter_templates_on_node(view, node_id)
    specs += [image.template for service in view.all(Service) if (image := find_previous_image(service)) is not None]
    pinned = {
        image for template in specs if template.pinned_image is not None for image in template.pinned_image.images
    }
    references, names = (
        {template.container_spec.image for template in specs if template.pinned_image is None},
        set(request.names),
    )
    return NeededImages(
        ids=sorted(pinned.union(references).intersection(request.ids)),
        references=sorted(reference for reference in references if _last_component(reference) in names),
        keep=list(pins.values()),
    )


def _last_component(reference: str) -> str:
    return reference.partition("@")[0].rpartition("/")[2].partition(":")[0]
