"""Ends the tasks of a stopped service. Pure.

They stay in the history of their slots, so each slot keeps its number, its node and its logs until the start.
"""

from collections.abc import Iterable, Iterator

from msgspec.structs import replace

from api.types.objects import Task, TaskState
from manager.orchestrator.slots import Context, give_up_task, with_desired_state


def stop_tasks(context: Context, tasks: Iterable[Task]) -> Iterator[Task]:
    for task in tasks:
        if task.desired_state > TaskState.RUNNING:
            continue
        if not task.status.state.terminal:
            yield replace(give_up_task(context, task), was_stopped=True)
        elif task.job_iteration is None or task.status.state is not TaskState.COMPLETE:
            yield with_desired_state(task)  # only the completed task of a job stays wanted
