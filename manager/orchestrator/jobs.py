"""Jobs: services whose tasks run to their end. Pure.

A replicated job has a slot for each requested completion; slots begin in order, and at most `MaxConcurrent` tasks run
at a time. A global job has a slot for each node present at its begin. Within a slot the restart policy decides as for
any other service. A slot is done once its newest task has completed: a task replaced by another (its node was lost, or
drained) counts for nothing, whatever its end.

Each update of the service begins a new iteration, in which a slot waits until its earlier task has stopped.
"""

from __future__ import annotations

from collections import Counter
from collections.abc import Sequence

from api.types.objects import Task, TaskState
from api.types.swarm import ReplicatedJob
from manager.cron import schedule as cron
from manager.orchestrator.restart import stopped
from manager.orchestrator.slots import Context, Slot, SlotPlan, end, plan_slot, settled, slots_of, takes_each


def plan_job(context: Context, tasks: Sequence[Task]) -> list[SlotPlan]:
    """The present plan, slot by slot."""
    job = context.service.job
    assert job is not None, "the control API writes it with the service"
    if not job.started_at:  # it waits for the first time of its cron schedule
        return []
    present = [task for task in tasks if task.job_iteration == job.iteration]
    past = [task for task in tasks if task.job_iteration != job.iteration]
    slots = slots_of(present)
    busy = Counter(_key(task) for task in past if not stopped(task, context.nodes))
    replicated = context.service.spec.mode.replicated_job
    plans = [_over(context, task, replicated) for task in past]
    if replicated is None:
        for node_id, node in context.nodes.items():
            if node.meta.created_at <= job.started_at and node_id not in busy:
                slots.setdefault(node_id, Slot(0, node_id, []))
        for slot in slots.values():
            plans.append(_plan(context, slot, may_create=takes_each(context.service, context.nodes.get(slot.node_id))))
        return plans
    plans += [_plan(context, slot) for slot in slots.values()]
    remaining = (replicated.max_concurrent or 0) - busy.total() - sum(not _at_rest(slot) for slot in slots.values())
    for number in range(1, (replicated.total_completions or 0) + 1):
        if remaining <= 0:
            break
        if str(number) not in slots and str(number) not in busy:
            plans.append(_plan(context, Slot(number, "", [])))
            remaining -= 1
    return plans


def _key(task: Task) -> str:
    return str(task.slot or task.node_id)


def _over(context: Context, task: Task, replicated: ReplicatedJob | None) -> SlotPlan:
    """A task of an earlier iteration. As with dockerd, an ended task of a replicated job stays in the history of its
    slot, and all others go. With a cron schedule all stay: users look for runs that were replaced."""
    scheduled = cron.of_labels(context.service.spec.labels) is not None
    if replicated is not None:
        remembered = task.slot <= (replicated.total_completions or 0)
    else:
        remembered = task.node_id in context.nodes and scheduled
    if remembered and task.status.state.terminal:
        return SlotPlan()
    desired = TaskState.SHUTDOWN if remembered and scheduled else TaskState.REMOVE
    return SlotPlan([end(task, desired)] if task.desired_state < desired else [])


def _plan(context: Context, slot: Slot, *, may_create: bool = True) -> SlotPlan:
    return SlotPlan() if _done(slot) else plan_slot(context, slot, may_update=False, may_create=may_create)


def _at_rest(slot: Slot) -> bool:
    """Whether nothing runs in a slot, now or later: the slot is done, or was given up."""
    return _done(slot) or (slot.wanted is None and settled(slot))


def _done(slot: Slot) -> bool:
    return slot.newest is not None and slot.newest.status.state is TaskState.COMPLETE
