"""The resources held by tasks on a node. Pure. Used by the scheduler and the rebalancer."""

from api.types.objects import Task, TaskState
from api.types.swarm import Resources, TaskSpec


def reserved_resources(task: Task) -> Resources:
    """The task's reserved resources."""
    return reservations_of(task.spec)


def reservations_of(template: TaskSpec) -> Resources:
    """The same for each task made from this template."""
    resources = template.resources
    return (resources.reservations if resources is not None else None) or Resources()


def occupies_resources(task: Task) -> bool:
    """Whether the task holds its node's resources, now or later."""
    held = task.status.state >= TaskState.ASSIGNED and not task.status.state.terminal
    return held and task.desired_state <= TaskState.RUNNING
