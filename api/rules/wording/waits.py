"""Reads the cause of a wait. Pure."""

from api.types.objects import Task, TaskState
from api.types.waits import WaitCause


def cause_of_task(task: Task) -> WaitCause | None:
    return task.status.wait if task.status.state is TaskState.PENDING else None


def has_code(cause: WaitCause | None, code: str) -> bool:
    return cause is not None and cause.code == code
