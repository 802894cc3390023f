"""What the placed tasks take of each node, updated task by task. Pure."""

from collections.abc import Mapping

import msgspec

from api.types.objects import Task, TaskState
from base.incremental import Seen
from manager.spec.reservations import occupies_resources, reserved_resources

FAILED = frozenset({TaskState.FAILED, TaskState.REJECTED})


class Totals(msgspec.Struct):
    """The tasks of a node and their reservations."""

    tasks: int = 0
    nano_cpus: int = 0
    memory_bytes: int = 0
    service_tasks: dict[str, int] = {}


class Load:
    """A decision need not read all tasks of the swarm: most of them only add to the totals of their node."""

    def __init__(self) -> None:
        self.totals: dict[str, Totals] = {}
        """By node."""
        self.others: dict[str, Task] = {}
        """The tasks that count in other ways: they hold ports or generic resources, are stopping, or have failed."""
        self._seen: Seen[Task] = Seen()
        self._counted: dict[str, Task] = {}

    def update(self, tasks: Mapping[str, Task]) -> None:
        """`tasks`: all tasks, by id."""
        for task_id, task in self._seen.changes(tasks).items():
            if (before := self._counted.pop(task_id, None)) is not None:
                self._adjust_totals(before, -1)
            self.others.pop(task_id, None)
            if task is None:
                continue
            if occupies_resources(task) and not task.generic_resources and not task.host_ports:
                self._counted[task_id] = task
                self._adjust_totals(task, 1)
            elif TaskState.ASSIGNED <= task.status.state <= TaskState.RUNNING or task.status.state in FAILED:
                self.others[task_id] = task

    def _adjust_totals(self, task: Task, sign: int) -> None:
        totals, reserved = self.totals.setdefault(task.node_id, Totals()), reserved_resources(task)
        totals.tasks += sign
        totals.nano_cpus += sign * reserved.nano_cpus
        totals.memory_bytes += sign * reserved.memory_bytes
        if count := totals.service_tasks.pop(task.service_id, 0) + sign:
            totals.service_tasks[task.service_id] = count
        if not totals.tasks:
            del self.totals[task.node_id]
