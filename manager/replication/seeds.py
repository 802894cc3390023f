"""After a restore, one member has the data, and the others start empty once its program has started. Pure.

Snapshots of several members are from different moments, so members that each got their own would disagree for ever.
"""

from __future__ import annotations

from msgspec.structs import replace

from api.types.objects import Service, Task, TaskState
from api.types.readiness import StartChecks
from manager.store.view import View


def with_seed(service: Service, seed: int) -> Service:
    """Returns the service with all other slots waiting for this one. They have lost their homes."""
    slots = {number: replace(slot, seed=0 if number == seed else seed) for number, slot in service.slots.items()}
    return replace(service, slots=slots)


def explain_wait(view: View, service: Service, task: Task) -> str:
    """Returns why an empty member must not start yet; empty if it may."""
    slot = service.slots.get(task.slot)
    if slot is None or not slot.seed or slot.home:
        return ""
    # Any other member that serves has joined the restored one, which may have failed since.
    for other in view.tasks_of_service(service.id):
        if other.wanted and other.slot != task.slot and _has_program_started(other):
            return ""
    return f"waiting for the start of replica {slot.seed}, which has the restored data"


def _has_program_started(task: Task) -> bool:
    """Its health is not awaited, because it may need the other members for that."""
    if task.status.state is not TaskState.STARTING:
        return task.status.state is TaskState.RUNNING
    # Only for these does the node say whether the program listens.
    is_watched = task.start_checks in (StartChecks.NEVER, StartChecks.ONCE_LISTENING)
    return bool(task.status.listens) or not is_watched
