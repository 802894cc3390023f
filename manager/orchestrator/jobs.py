"""Jobs and scheduled runs: tasks that run to their end. Pure.

A replicated job has a slot for each requested completion; slots begin in order, and at most `MaxConcurrent` tasks run
at a time. A global job has a slot for each node present at its begin. Within a slot the restart policy decides as for
any other service. A slot is done once its newest task has completed: a task replaced by another (its node was lost, or
drained) counts for nothing, whatever its end.

Each update of a job begins a new iteration, in which a slot waits until its earlier task has stopped. A scheduled
service that is no job is planned in the same way, with all tasks of a run at once (`manager.cron.runs`).
"""

from collections import Counter
from collections.abc import Iterable, Sequence
from itertools import count, islice
from typing import NamedTuple

from api.types.objects import EvictionCause, Service, Task, TaskState
from manager.cron import runs
from manager.orchestrator.eviction import Budget, plan_cancellation, plan_with_evictions
from manager.orchestrator.restart import has_stopped, runs_once
from manager.orchestrator.slots import (
    Context,
    Slot,
    SlotPlan,
    eviction_cause,
    is_settled,
    slots_of,
    takes_each,
    with_desired_state,
)
from manager.spec.capacity import replica_limit
from manager.store.store import ACTIONS_MAX


class RunPlan(NamedTuple):
    slots: list[SlotPlan]
    finished_at: int = 0
    """0 while the run goes on."""


def plan_run(context: Context, tasks: Sequence[Task]) -> RunPlan:
    """The present plan, slot by slot."""
    service = context.service
    run = service.schedule.run if service.schedule is not None else None
    started_at = service.job.started_at if service.job is not None else run.started_at if run is not None else 0
    if not started_at:  # it waits for the first time of its cron schedule
        return RunPlan([])
    finished_at = run.finished_at if run is not None else 0
    past = [task for task in tasks if not runs.belongs_to_current_run(task, service)]
    slots = slots_of([task for task in tasks if runs.belongs_to_current_run(task, service)])
    busy = Counter(_slot_key(task) for task in past if not has_stopped(task, context.nodes))
    # Without a job, a finished run leaves tasks alone that a leader of 0.1.0 did not replace.
    plans = [
        _retire_earlier_task(context, task)
        for task in past
        if service.job is not None or not finished_at or _has_ended(task)
    ]
    if service.spec.mode.on_each_node:
        may_begin = service.job is not None or not finished_at  # a job catches up on a node that was away
        missing = _plan_global(context, slots, busy, plans, started_at if may_begin else -1)
    else:
        missing = _plan_replicated(context, slots, busy, plans, may_begin=not finished_at)
    if missing or not all(_is_at_rest(context, slot) for slot in slots.values()):
        return RunPlan(plans)
    return RunPlan(plans, finished_at or _end_of(slots.values(), started_at, context.now))


def _plan_global(
    context: Context, slots: dict[str, Slot], busy: Counter[str], plans: list[SlotPlan], joined_by: int
) -> bool:
    """Returns whether tasks have yet to be created."""
    taking = {node_id for node_id, node in context.nodes.items() if takes_each(context.service, node)}
    plans += [_plan_job_slot(context, slot, may_create=slot.node_id in taking) for slot in slots.values()]
    missing = [key for key in sorted(taking - slots.keys()) if context.nodes[key].meta.created_at <= joined_by]
    plans += [_plan_job_slot(context, Slot(0, node_id, [])) for node_id in missing if node_id not in busy]
    return bool(missing)


def _plan_replicated(
    context: Context, slots: dict[str, Slot], busy: Counter[str], plans: list[SlotPlan], *, may_begin: bool
) -> bool:
    """Returns whether tasks have yet to be created."""
    total, job = _run_size(context.service), context.service.spec.mode.replicated_job
    if job is None:  # `docker service scale` has made the run smaller
        for slot in sorted(slots.values(), key=lambda slot: slot.number)[total:]:
            plans.append(
                SlotPlan([with_desired_state(task, TaskState.REMOVE) for task in slots.pop(str(slot.number)).tasks])
            )
    plans += [_plan_job_slot(context, slot) for slot in slots.values()]
    missing = total - len(slots) if may_begin else 0
    remaining = missing
    if job is not None:
        active = sum(not _is_at_rest(context, slot) for slot in slots.values())
        remaining = (job.max_concurrent or 0) - busy.total() - active
    free = (number for number in count(1) if str(number) not in slots)
    remaining = min(remaining, ACTIONS_MAX)  # the next plan has the rest
    for number in islice(free, max(min(missing, replica_limit(context.service.spec) - len(slots)), 0)):
        if remaining <= 0:
            break
        if str(number) not in busy:
            plans.append(_plan_job_slot(context, Slot(number, "", [])))
            remaining -= 1
    return missing > 0


def _run_size(service: Service) -> int:
    """The number of slots in a run of a replicated service."""
    job = service.spec.mode.replicated_job
    if job is not None:
        return job.total_completions or 0
    return service.schedule.run.tasks if service.schedule is not None and service.schedule.run is not None else 0


def _slot_key(task: Task) -> str:
    return str(task.slot or task.node_id)


def _has_ended(task: Task) -> bool:
    return task.status.state.terminal


def _retire_earlier_task(context: Context, task: Task) -> SlotPlan:
    """A task of an earlier run. As with dockerd, an ended task of a replicated job stays in the history of its
    slot, and all others go. With a cron schedule all stay: users look for runs that were replaced."""
    service = context.service
    scheduled = service.schedule is not None
    remembered = task.node_id in context.nodes and scheduled if not task.slot else task.slot <= _run_size(service)
    if remembered and _has_ended(task) and service.job is not None:
        return SlotPlan()
    desired = TaskState.SHUTDOWN if remembered and scheduled else TaskState.REMOVE
    return SlotPlan([with_desired_state(task, desired)] if task.desired_state < desired else [])


def _plan_job_slot(context: Context, slot: Slot, *, may_create: bool = True) -> SlotPlan:
    """A task that has no node yet follows the service. All others keep their spec until the next run."""
    if (cancelled := plan_cancellation(context, slot)) is not None:
        return cancelled
    if _is_done(slot):
        ending = slot.live if context.service.job is None else [task for task in slot.live if not _has_ended(task)]
        return SlotPlan([with_desired_state(task) for task in ending])
    task = slot.wanted
    if task is not None and task.status.state < TaskState.ASSIGNED and _is_excluded(context, slot):
        return SlotPlan([with_desired_state(task, TaskState.REMOVE)])
    pending = task is not None and task.status.state < TaskState.ASSIGNED and may_create
    return plan_with_evictions(context, slot, Budget(), may_update=pending, may_create=may_create)


def _is_excluded(context: Context, slot: Slot) -> bool:
    """Whether the slot's node cannot take a task now. The slot is created again when it can."""
    return bool(slot.node_id) and not takes_each(context.service, context.nodes.get(slot.node_id))


def _is_at_rest(context: Context, slot: Slot) -> bool:
    """Whether the run does not wait for the slot: it is done, was given up, or depends on a node that is away."""
    task = slot.wanted
    if _is_done(slot):
        return True
    if task is None:
        return is_settled(slot) or _is_excluded(context, slot)
    down = eviction_cause(task, context.nodes) is EvictionCause.NODE_DOWN
    return down and task.status.state is TaskState.RUNNING and (bool(slot.node_id) or runs_once(task))


def _is_done(slot: Slot) -> bool:
    return slot.newest is not None and slot.newest.status.state is TaskState.COMPLETE


def _end_of(slots: Iterable[Slot], started_at: int, now: int) -> int:
    """When the last task ended, which a node may report much later."""
    last = [slot.newest for slot in slots if slot.newest is not None]
    return min(now, max([started_at, *(task.status.timestamp if _has_ended(task) else now for task in last)]))
