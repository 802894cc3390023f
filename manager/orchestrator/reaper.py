"""The task reaper: deletes unneeded tasks, and keeps as much history a slot as the swarm's spec says.

Invariant: a task that may still run somewhere is never deleted: its node would hear of the stop too late.
"""

import asyncio
from collections.abc import Mapping, Sequence

from api.types.objects import Cluster, Node, Task, TaskState
from manager.orchestrator.restart import attempts_to_remember
from manager.store.store import Batch, Store
from manager.store.transitions import Component
from manager.throttle import STEP_TASKS

DEFAULT_HISTORY = 5
LINGER_S = 0.25
"""Changes are collected for this time, so that a large update costs few sweeps."""


def reap(tasks: Sequence[Task], nodes: Mapping[str, Node], history: int) -> list[Task]:
    """The deletable tasks of a slot. Pure.

    Args:
        tasks: all tasks of the slot, in any order.
        history: number of tasks to keep at most, the running task included; the newest always stays. Below 0: all.
            Where the restart policy counts attempts, their number decides instead, as with dockerd; for a job, the
            larger number.
    """
    ordered = sorted(tasks, key=lambda task: (task.meta.created_at, task.id))
    removable = [task for task in ordered if task.desired_state is TaskState.REMOVE and _is_over(task, nodes)]
    rest = [task for task in ordered if task.desired_state is not TaskState.REMOVE]
    if not rest:
        return removable
    live = any(task.desired_state <= TaskState.RUNNING for task in rest)
    others = rest if live else rest[:-1]
    never_ran = [task for task in others if task.desired_state is TaskState.SHUTDOWN and _is_unassigned(task)]
    rest = [task for task in rest if task not in never_ran]
    attempts = attempts_to_remember(rest[-1])
    run = rest[-1].job_iteration
    keep = attempts if attempts > 1 and run is None else max(history, attempts)
    surplus = max(len(rest) - keep, 0) if history >= 0 else 0
    # The first failures take the place of newer tasks, except for the newest task and its predecessor.
    evidence = _first_failures(rest)[: max(keep - 2, 0)] if attempts == 1 and run is None else []
    oldest = [task for task in rest if task not in evidence][:surplus]
    # A completed task of a job stays wanted, also after the job's next run has begun.
    past = [task for task in oldest if task.desired_state is TaskState.SHUTDOWN or task.job_iteration != run]
    return removable + never_ran + [task for task in past if _is_over(task, nodes)]


def _first_failures(ordered: Sequence[Task]) -> list[Task]:
    """The tasks whose logs explain a crash loop: the first that failed soon after its start, and its predecessor if
    that one failed after a longer run. Later tasks often only report the damage."""
    newest = ordered[-1]
    for position, task in enumerate(ordered if newest.failures else ()):
        if task.status.state is TaskState.FAILED and task.status.timestamp == newest.failing_since:
            candidates = [task, *ordered[max(position - 1, 0) : position]]
            return [task for task in candidates if task.status.state is TaskState.FAILED]
    return []


def _is_unassigned(task: Task) -> bool:
    return task.status.state < TaskState.ASSIGNED


def _is_over(task: Task, nodes: Mapping[str, Node]) -> bool:
    return task.status.state.terminal or _is_unassigned(task) or task.node_id not in nodes


class Reaper:
    """Leader only. Owns the deletion of tasks."""

    def __init__(self, store: Store) -> None:
        self._store = store
        self._slots: set[tuple[str, int, str]] = set()

    async def run(self) -> None:
        """Runs until cancelled."""
        async with self._store.watch(("tasks", "nodes", "clusters")) as watch:
            self.mark(self._store.view().all(Task))
            while True:
                await self.sweep()
                batch = await watch.next()
                node_left = any(change.table == "nodes" and change.new is None for change in batch.changes)
                limit_moved = any(change.table == "clusters" for change in batch.changes)
                if batch.rescan or node_left or limit_moved:
                    self.mark(self._store.view().all(Task))
                nodes = {node.id: node for node in self._store.view().all(Node)}
                changed = [change for change in batch.changes if change.table == "tasks" and change.new]
                self.mark([change.new for change in changed if _is_over(change.new, nodes)])
                # A new task makes its slot's history longer, also where nothing else ends: its predecessor has failed.
                self._slots.update(
                    _slot_key(change.new) for change in changed if not change.old and change.new.service_id
                )
                if self._slots:
                    await asyncio.sleep(LINGER_S)

    async def sweep(self) -> None:
        """Reap every changed slot."""
        while self._slots:
            await self._store.update(Component.REAPER, self._reap_batch)
            await asyncio.sleep(0)  # a transaction that deletes nothing has not waited

    def _reap_batch(self, batch: Batch) -> None:
        nodes = {node.id: node for node in batch.view.all(Node)}
        history = history_limit(batch.view.cluster())
        for _ in range(min(len(self._slots), STEP_TASKS)):
            if batch.full:
                break
            service_id, slot, node_id = self._slots.pop()
            with batch.isolate_errors(service_id):
                for task in reap(batch.view.tasks_of_slot(service_id, slot, node_id), nodes, history):
                    batch.delete(task)

    def mark(self, tasks: Sequence[Task]) -> None:
        ended = (task for task in tasks if task.desired_state > TaskState.RUNNING or task.job_iteration is not None)
        self._slots.update(_slot_key(task) for task in ended if task.service_id)


def _slot_key(task: Task) -> tuple[str, int, str]:
    return task.service_id, task.slot, "" if task.slot else task.node_id


def history_limit(cluster: Cluster | None) -> int:
    """The swarm's TaskHistoryRetentionLimit."""
    limit = cluster.spec.orchestration.task_history_retention_limit if cluster is not None else None
    return DEFAULT_HISTORY if limit is None else limit
