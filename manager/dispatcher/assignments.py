"""A node's assignments: the difference between the last sent state and the store. Pure.

Invariant: after applying every message in order, the node's set is exactly its wanted tasks at the message's index. A
node's own status reports are not sent back to it.
"""

from collections.abc import Mapping

import msgspec

from api.types.objects import Meta, Task, TaskState, TaskStatus


def is_wanted(task: Task) -> bool:
    """A node gets all its undeleted tasks, also tasks to be stopped."""
    return task.status.state >= TaskState.ASSIGNED


def is_same_order(old: Task, new: Task) -> bool:
    """Whether both order the same from the node; status and version aside."""
    return _without_status(old) == _without_status(new)


def _without_status(task: Task) -> Task:
    return msgspec.structs.replace(task, meta=Meta(), status=TaskStatus())


def diff_tasks(sent: Mapping[str, Task], now: Mapping[str, Task]) -> tuple[list[Task], list[str]]:
    """(tasks to update, ids to remove), from the sent state to the requested state."""
    changed = [task for task_id, task in now.items() if sent.get(task_id) is not task]
    update = [task for task in changed if task.id not in sent or not is_same_order(sent[task.id], task)]
    return update, sorted(sent.keys() - now.keys())
