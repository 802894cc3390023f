"""Where a task with `shoal.volumes` or `shoal.backup` may run: on the node with its current volumes. Pure."""

from __future__ import annotations

from collections.abc import Collection, Iterable, Mapping, Sequence

from msgspec.structs import replace

from api.types.objects import Node, Service, Task, TaskState
from api.types.volumesets import Member, Phase, VolumeSet
from manager.labels.definitions import VOLUMES, is_pinned, volume_policy
from manager.labels.volumelabels import SECRET, moves, volume_names
from manager.store.view import View


def find_set(
    sets: Iterable[VolumeSet], member: Member, volumes: Collection[str], home: str, *, moving: bool
) -> VolumeSet | None:
    """The set of a slot. With `moving`, a slot that has not started yet joins another service that moves one of its
    volumes; replicas of one service keep volumes of their own, as in Docker."""
    sharing = [each for each in sets if not set(each.volumes).isdisjoint(volumes)]
    own = [each for each in sharing if member in each.members]
    if home:
        others = [each for each in sharing if each.node_id == home]
    else:
        movable = (each for each in sharing if moving and not each.stays)
        others = [each for each in movable if any(other.service != member.service for other in each.members)]
    return next(iter(own + others), None)


def binds(volume_set: VolumeSet, labels: Mapping[str, str]) -> bool:
    """Whether the set decides where a member's tasks run. Without a known volume, only the slot's home does."""
    return moves(labels) or bool(volume_set.identities) or volume_set.transfer is not None


def placement(view: View, task: Task) -> tuple[Task, str]:
    """A pending task with its home node and the identities of its volumes, and why it must not get a node now."""
    task = replace(task, volumes={}) if task.volumes else task
    service = view.get(Service, task.service_id) if volume_policy(task.labels) else None
    if service is None:
        return task, ""
    volumes, moving = volume_names(service, task.slot, task.spec), moves(task.labels)
    member = Member(service=service.spec.name, slot=task.slot)
    found = find_set(view.all(VolumeSet), member, volumes, task.home, moving=moving)
    if found is None or not binds(found, task.labels):
        return (task, "") if task.home or not moving else _beside_first_user(view, task, volumes)
    task, transfer = replace(task, home=found.node_id), found.transfer
    if transfer is not None and transfer.phase is not Phase.COPYING:
        kind, waiting = "adoption" if transfer.adopts else transfer.kind.value, transfer.waiting
        return task, f"waiting for the {kind} of its volume {', '.join(found.volumes)}" + (
            f": {waiting}" * bool(waiting)
        )
    if not is_pinned(task.labels):
        return task, ""
    task = replace(task, volumes={name: found.identities[name] for name in volumes if name in found.identities})
    if reason := loss(view, found, volumes):
        return task, f"its {reason}. {ways_back(view, found, service.spec.name)}"
    return task, ""


def loss(view: View, volume_set: VolumeSet, volumes: Collection[str]) -> str:
    """Why the current copy of these volumes cannot be used, even with patience; empty if it can."""
    node = view.get(Node, volume_set.node_id)
    if node is None:
        return f"volume {', '.join(volume_set.volumes)} is on node {volume_set.node_id}, which has left the swarm"
    wrong = [f"volume {name} {volume_set.missing[name]}" for name in volumes if name in volume_set.missing]
    return f"{wrong[0]} on node {node_name(view, node.id)}" if wrong else ""


def ways_back(view: View, volume_set: VolumeSet, service: str) -> str:
    """The commands that give a service data again, those with the newest data first."""
    ways = [f"shoald volume failover {service}"] if volume_set.standby and volume_set.standby.node_id else []
    ways += [f"shoald volume adopt {service} NODE", f"shoald volume restore --replace {service}"]
    rejoin = "Join the node again, or run" if view.get(Node, volume_set.node_id) is None else "Run"
    return (
        f"{rejoin} {' or '.join(ways)}; shoald volume ls lists the copies, and {VOLUMES}=prefer starts it with empty "
        "volumes"
    )


def backup_secret(view: View, service: Service) -> str:
    """The name of the secret with the service's backup credentials, or empty. A stack's own secret comes first."""
    name, stack = service.spec.labels.get(SECRET, ""), service.spec.labels.get("com.docker.stack.namespace")
    return f"{stack}_{name}" if name and stack and view.dependency_named("secret", f"{stack}_{name}") else name


def node_name(view: View, node_id: str) -> str:
    node = view.get(Node, node_id)
    return (node.description.hostname if node is not None and node.description is not None else "") or node_id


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
