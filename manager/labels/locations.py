"""The nodes that a task may get, by the location of its service's data and by the volumes of other replicas. Pure."""

from __future__ import annotations

from collections.abc import Mapping

import msgspec

from api.types.mountsharing import is_adopted, volumes_of_all_replicas
from api.types.objects import Node, NodeState, Service, Task
from api.types.stacks import STACK_LABEL
from api.types.volumelocations import LOCATION_LABEL, DataLocation, location_id
from manager.labels.definitions import PREFER, is_pinned, volume_policy
from manager.labels.volumelabels import is_protected
from manager.store.view import View


class NodeLimit(msgspec.Struct, frozen=True):
    only: str = ""
    """The one node that may get the task."""
    excluded: frozenset[str] = frozenset()
    """The nodes on which another replica has its volume."""
    reason: str = ""
    """For a task that gets no node."""


def location_of(view: View, labels: Mapping[str, str]) -> DataLocation | None:
    """The location to which a service with these labels refers."""
    if LOCATION_LABEL not in labels:
        return None
    return view.get(DataLocation, location_id(labels.get(STACK_LABEL, ""), labels[LOCATION_LABEL]))


def location_of_slot(view: View, labels: Mapping[str, str], slot: int) -> DataLocation | None:
    location = location_of(view, labels)
    if location is None or not (location.shared or slot == 1):
        return None
    return location


def limit_of(view: View, task: Task) -> NodeLimit | None:
    """For a pending task with its home node (`volumesets.placement`). None if any node will do."""
    if task.node_id or (LOCATION_LABEL not in task.labels and not volume_policy(task.labels)):
        return None
    if is_pinned(task.labels) and view.get(Node, task.home) is not None:
        return None  # the slot has data of its own, and the scheduler keeps it there
    location = location_of_slot(view, task.labels, task.slot)
    only = _at_location(view, task, location) if location is not None else None
    service = view.get(Service, task.service_id)
    apart = _apart_from_replicas(view, service, task, location) if service is not None and not task.home else None
    if only is not None and apart is not None:
        return NodeLimit(only=only.only, excluded=apart.excluded, reason=apart.reason)
    return only or apart


def _at_location(view: View, task: Task, location: DataLocation) -> NodeLimit | None:
    node = view.get(Node, location.node_id)
    if volume_policy(task.labels) == PREFER and not location.shared:
        # Such a task starts at its data if it can, and from then on follows its own home.
        takes_tasks = node is not None and node.status.state is NodeState.READY and node.spec.availability == "active"
        if task.home or not takes_tasks:
            return None
    if node is None:
        reason = f"its data {location.name} is on node {location.node_id}, which has left the swarm"
    else:
        reason = f"its data {location.name} is on node {node.shown_name}"
    return NodeLimit(only=location.node_id, reason=reason)


def _apart_from_replicas(view: View, service: Service, task: Task, location: DataLocation | None) -> NodeLimit | None:
    """A replica that is added later must not start on the volume of another one, which may be a database."""
    mounts = volumes_of_all_replicas(task.spec.container_spec.mounts)
    adopted = [mount for mount in mounts if is_adopted(mount)]
    own = service.slots.get(task.slot)
    if own is None or not mounts or service.spec.mode.is_job or not (adopted or is_protected(task.labels)):
        return None
    homes = [slot.home for slot in service.slots.values() if slot.home]
    shared_on_purpose = (location is not None and location.shared) or len(set(homes)) < len(homes)
    if shared_on_purpose and not adopted:
        return None
    # Replicas that were created together may share a node, as in Docker.
    others = [slot for slot in service.slots.values() if slot.created_at != own.created_at]
    taken = frozenset(slot.home for slot in others if view.get(Node, slot.home) is not None)
    if not taken:
        return None
    names = ", ".join(sorted(node.shown_name for node in view.all(Node) if node.id in taken))
    return NodeLimit(
        excluded=taken,
        reason=f"another replica has its data in volume {(adopted or mounts)[0].source} on {names}, and two writers "
        "can corrupt it. For a volume per replica, put {{.Task.Slot}} into its name",
    )
