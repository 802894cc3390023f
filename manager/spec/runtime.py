"""Whether a task's program had worked before it ended. Pure."""

from typing import Final

from api.types.objects import Task
from base.clock import NS

WORKED_NS: Final = 10 * NS


def has_worked(task: Task) -> bool:
    """A program that cannot run with its settings or on its node usually ends within a few seconds."""
    status = task.status
    return bool(status.ran_at) and status.timestamp - status.ran_at >= WORKED_NS
