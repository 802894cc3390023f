"""The progress of an update or a rollback. Pure."""

from collections.abc import Sequence

import msgspec

from api.types.objects import Service, Task, TaskState
from manager.data.places import replicas_of
from manager.orchestrator.slots import is_dirty
from manager.spec import updatestatus

REPORTED = updatestatus.UNDER_WAY | updatestatus.PAUSES


class Progress(msgspec.Struct, frozen=True):
    done: int
    """Running tasks with the service's present spec."""
    of: int


def measure_progress(service: Service, tasks: Sequence[Task]) -> Progress | None:
    """None unless an update or a rollback is under way, or paused.

    A service may have very many tasks, so specs are compared once for each version.
    """
    if service.update_status is None or service.update_status.state not in REPORTED:
        return None
    newest: dict[int | str, Task] = {}
    for task in tasks:
        if task.wanted:
            key = task.slot or task.node_id
            other = newest.get(key)
            if other is None or other.meta.created_at <= task.meta.created_at:
                newest[key] = task
    old: dict[int, bool] = {}
    done = 0
    for task in newest.values():
        if task.status.state is TaskState.RUNNING:
            if task.spec_version not in old:
                old[task.spec_version] = is_dirty(task, service)
            done += not old[task.spec_version]
    return Progress(done, replicas_of(service.spec, default=len(newest)))
