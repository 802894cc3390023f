"""Where a task with `shoal.volumes=move` may run: on the node with the current copy of its volumes. Pure."""

from __future__ import annotations

from collections.abc import Collection, Iterable, Sequence

from msgspec.structs import replace

from api.types.objects import Node, Service, Task, TaskState
from api.types.volumesets import Member, Phase, VolumeSet
from manager.labels.definitions import VOLUMES
from manager.labels.volumelabels import moves, volume_names
from manager.store.view import View


def find_set(sets: Iterable[VolumeSet], member: Member, volumes: Collection[str], home: str) -> VolumeSet | None:
    """The set of a slot. A slot that has not started yet joins another service that uses one of its volumes; replicas
    of one service keep volumes of their own, as in Docker."""
    sharing = [each for each in sets if not set(each.volumes).isdisjoint(volumes)]
    own = [each for each in sharing if member in each.members]
    if home:
        others = [each for each in sharing if each.node_id == home]
    else:
        others = [each for each in sharing if any(other.service != member.service for other in each.members)]
    return next(iter(own + others), None)


def placement(view: View, task: Task) -> tuple[Task, str]:
    """A pending task with its home node, and why it must not get a node now."""
    service = view.get(Service, task.service_id) if moves(task.labels) else None
    if service is None:
        return task, ""
    volumes = volume_names(service, task.slot, task.spec)
    found = find_set(view.all(VolumeSet), Member(service=service.spec.name, slot=task.slot), volumes, task.home)
    if found is None:
        return (task, "") if task.home else _beside_first_user(view, task, volumes)
    return replace(task, home=found.node_id), _hindrance(view, found, service.spec.name)


def _hindrance(view: View, found: VolumeSet, service: str) -> str:
    volumes, transfer = ", ".join(found.volumes), found.transfer
    if transfer is not None and transfer.phase is not Phase.COPYING:
        waiting = f": {transfer.waiting}" if transfer.waiting else ""
        return f"waiting for the {transfer.kind.value} of its volume {volumes}{waiting}"
    if view.get(Node, found.node_id) is None:
        return (
            f"its volume {volumes} is on node {found.node_id}, which has left the swarm. Run shoald volume failover "
            f"{service} or shoald volume restore --replace {service}; {VOLUMES}=prefer starts it with empty volumes"
        )
    return ""


def _beside_first_user(view: View, task: Task, volumes: Collection[str]) -> tuple[Task, str]:
    """Before any of them has started, services that share a volume follow the first one that gets a node."""
    for other in _tasks_sharing(view, task, volumes):
        if other.node_id:
            return replace(task, home=other.node_id), ""
    return task, ""


def _tasks_sharing(view: View, task: Task, volumes: Collection[str]) -> Iterable[Task]:
    for service in view.all(Service):
        if service.id != task.service_id and moves(service.spec.labels):
            for other in view.tasks_of_service(service.id):
                live = other.desired_state <= TaskState.RUNNING and not other.status.state.terminal
                if live and not set(volume_names(service, other.slot)).isdisjoint(volumes):
                    yield other


def shares_with(view: View, task: Task, placed: Sequence[Task]) -> bool:
    """Whether a task without a home shares a volume with a task of another service in `placed`, and must follow it."""
    service = view.get(Service, task.service_id) if moves(task.labels) and not task.home else None
    if service is None:
        return False
    sharing = {other.id for other in _tasks_sharing(view, task, volume_names(service, task.slot, task.spec))}
    return any(other.id in sharing for other in placed)
