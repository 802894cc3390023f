"""Recognizes a service that runs once, such as a seed, although its file has no `restart`. Pure.

Compose runs it once, and a restart would repeat its writes forever. But any other service without that key has to be
restarted, also after an exit with 0. So only an exit during a deployment counts.
"""

from collections.abc import Sequence

from msgspec.structs import replace

from api.types.objects import Service, Task, TaskState
from api.types.stacks import StackLock
from manager.orchestrator.restart import FAILURES, policy_of, was_lost_with_node
from manager.orchestrator.slots import slots_of


def mark_completed(service: Service, tasks: Sequence[Task], lock: StackLock) -> list[Task]:
    """Return the tasks that get `has_completed` now. `lock`: that of the deployment which is running."""
    if lock.may_complete is not None and service.spec.name not in lock.may_complete:
        return []
    ended = [task for task in tasks if _has_just_exited(task) and task.meta.created_at >= lock.since]
    if ended and not (lock.may_complete and service.meta.created_at >= lock.since):
        ended = [task for task in ended if _follows_completed(task, tasks)]
    return [replace(task, has_completed=True) for task in ended]


def _has_just_exited(task: Task) -> bool:
    """By itself and with 0, and it has no successor yet."""
    if task.status.state is not TaskState.COMPLETE or task.desired_state is not TaskState.RUNNING:
        return False
    return policy_of(task).condition == "any" and task.job_iteration is None and not was_lost_with_node(task)


def _follows_completed(task: Task, tasks: Sequence[Task]) -> bool:
    """A later version of such a service runs once too."""
    slot = slots_of(tasks)[str(task.slot or task.node_id)].tasks
    earlier = [other for other in slot[: slot.index(task)] if other.status.state not in FAILURES]
    return bool(earlier) and earlier[-1].has_completed
