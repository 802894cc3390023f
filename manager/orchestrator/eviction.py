"""Running tasks that have to leave their node: when they are told to stop. Pure.

A task's desired state never goes back, so the task stays wanted for as long as it may still be needed:

- On a down node, until its successor has a node; a task without data, until its successor runs. If the node returns
  first, the successor is removed.
- With the order `start-first`, until its successor runs.
- While `shoal.min-available` cannot spare it, or its successor would wait for another service.
- With `shoal.volumes=move`, until its volumes are copied. `manager.volumes` then tells it to stop.

The second and third end at a deadline. Meanwhile the task has an `Eviction` with the reason, and its successor is held
at READY until it has a node on which it shares no data with the task.
"""

from collections.abc import Collection, Mapping
from typing import Final

import msgspec
from msgspec.structs import replace

from api.types.lease import is_exclusive
from api.types.mountsharing import is_local_volume, shared_mount
from api.types.objects import Eviction, EvictionCause, Service, Task, TaskState
from api.types.swarm import Mount, TaskSpec
from manager.data.homes import home_of
from manager.data.places import replicas_of
from manager.labels import availability
from manager.labels.definitions import is_replicated, stays_with_data, volume_policy
from manager.labels.volumelabels import has_move_policy
from manager.orchestrator.restart import has_stopped, runs_once
from manager.orchestrator.slots import (
    Context,
    Slot,
    SlotPlan,
    eviction_cause,
    find_awaited_ports,
    give_up_task,
    is_dirty,
    is_outdated,
    may_stay_on_node,
    plan_slot,
    with_desired_state,
)
from manager.spec import updatestatus

NODE_DOWN: Final = "its node is down: the task keeps running if the node returns before it is replaced"
MEMBER_NODE_DOWN: Final = "its node is down: the member waits until that node returns or is removed"
VOLUMES_FIRST: Final = "its volumes are copied first; see shoal volume ls"


class Budget(msgspec.Struct):
    """How many serving tasks of a service may stop now. None: any number."""

    spare: int | None = None

    @property
    def is_exhausted(self) -> bool:
        return self.spare is not None and self.spare <= 0

    def consume_one(self) -> None:
        if self.spare is not None:
            self.spare -= 1


class _Case(msgspec.Struct, frozen=True):
    """A task that has to leave its node."""

    task: Task
    eviction: Eviction
    successors: list[Task]
    update: bool
    """It is the slot's turn in an update."""
    movable: bool
    """The task gets a successor on another node."""


def budget_of(context: Context, slots: Mapping[str, Slot], updating: Collection[str]) -> Budget:
    """`updating`: the slots that an update replaces in the same plan."""
    minimum = availability.min_available(context.service.spec.labels)
    if not minimum or is_replicated(context.service.spec.labels):  # `majority.py` has the budget of its members
        return Budget()
    stopping = () if updatestatus.starts_first(context.service) else updating
    serving = sum(
        any(_is_running(task) and _find_cause(context, task) is not EvictionCause.NODE_DOWN for task in slot.tasks)
        for key, slot in slots.items()
        if key not in stopping
    )
    return Budget(serving - minimum)


def starts_beside(service: Service, old: TaskSpec | None = None) -> bool:
    """Whether a task's successor on another node starts while the task, of the spec `old`, still runs."""
    spec = service.spec
    if not _may_run_twice(service):
        return False
    mounts, before = _data_mounts_of(spec.task_template), _data_mounts_of(old or spec.task_template)
    if spec.update_config is not None and spec.update_config.order == "start-first":
        return shared_mount([mount for mount in mounts if not is_local_volume(mount)], before) is None
    none_to_spare = availability.min_available(spec.labels) >= max(replicas_of(service.spec), 1)
    return none_to_spare and shared_mount(mounts, before) is None


def _may_run_twice(service: Service) -> bool:
    labels = service.spec.labels
    replicated = service.spec.mode.replicated is not None and service.schedule is None
    return replicated and not stays_with_data(labels) and not is_exclusive(labels)


def _data_mounts_of(template: TaskSpec) -> list[Mount]:
    return [mount for mount in template.container_spec.mounts if not (mount.type == "bind" and _is_socket(mount))]


def _is_socket(mount: Mount) -> bool:
    return mount.source.endswith((".sock", ".socket"))


def plan_with_evictions(
    context: Context, slot: Slot, budget: Budget, *, may_update: bool, may_create: bool = True
) -> SlotPlan:
    """As `plan_slot`, but a running task that has to leave its node is kept for as long as it is needed."""
    live = slot.live
    if (
        len(live) == 1
        and not may_update
        and _is_running(live[0])
        and not live[0].eviction
        and may_stay_on_node(live[0], context.nodes)
    ):
        return SlotPlan()  # nearly all slots
    if (cancelled := plan_cancellation(context, slot)) is not None:
        return cancelled
    running = [task for task in live if _is_running(task)]
    leaving = [(task, cause) for task in running if (cause := _find_cause(context, task)) is not None]
    plan = None
    if leaving:
        task, cause = max(reversed(leaving), key=lambda candidate: candidate[1] is not EvictionCause.NODE_DOWN)
        case = _Case(
            task,
            _make_eviction(context, task, cause),
            _find_successors(slot, task),
            update=may_update and is_outdated(context, slot),
            movable=may_create and not slot.node_id and not runs_once(task),
        )
        if any(_is_running(successor) and _find_cause(context, successor) is None for successor in case.successors):
            return SlotPlan([give_up_task(context, task)])
        if len(leaving) == len(running):  # else an older task still serves
            down = cause is EvictionCause.NODE_DOWN
            plan = _plan_down(context, slot, case) if down else _plan_handover(context, slot, case, budget)
    return plan or plan_slot(context, slot, may_update=may_update, may_create=may_create)


def _plan_down(context: Context, slot: Slot, case: _Case) -> SlotPlan | None:
    """None: the task is given up."""
    service = context.service
    has_data = _data_mounts_of(case.task.spec) or _data_mounts_of(service.spec.task_template)
    beside = case.movable and _may_run_twice(service) and not has_data
    placed = any(_has_node(context, successor) for successor in case.successors)
    if (placed and not beside) or (case.update and not case.successors):
        return None
    return _plan_beside_kept_task(context, slot, case, may_create=case.movable, beside=beside)


def _plan_handover(context: Context, slot: Slot, case: _Case, budget: Budget) -> SlotPlan | None:
    """For a task whose node is up. None: it stops first, like any task that does not fit its node."""
    task, moving = case.task, case.eviction.cause is EvictionCause.REBALANCE
    if _has_volumes_to_move(context.service, task) and not moving and not case.successors:
        eviction = replace(case.eviction, deadline=0, reason=VOLUMES_FIRST)
        return SlotPlan([replace(task, eviction=eviction)] if eviction != task.eviction else [])
    beside = case.movable and starts_beside(context.service, task.spec)
    expired = context.now >= case.eviction.deadline
    is_needed = beside or (budget.is_exhausted and not case.update) or bool(context.start_wait and case.movable)
    if is_needed and not expired and not _blocks_successor(task, case.successors):
        return _plan_beside_kept_task(context, slot, case, may_create=beside, beside=beside)
    if moving and (expired or budget.is_exhausted):
        return _cancel_eviction(context, task, case.successors)
    if not case.update:
        budget.consume_one()
    # A successor is released by the next plan, which measures its wait from the order to stop.
    return SlotPlan([give_up_task(context, task)]) if case.successors or moving else None


def _has_volumes_to_move(service: Service, task: Task) -> bool:
    """A task from before the service got its volumes would wait for a move that never begins."""
    if not has_move_policy(service.spec.labels):
        return False
    home = home_of(service, task.slot)
    if home:
        return home == task.node_id
    return any(map(is_local_volume, task.spec.container_spec.mounts))


def _plan_beside_kept_task(context: Context, slot: Slot, case: _Case, *, may_create: bool, beside: bool) -> SlotPlan:
    """The task stays, and the rest of the slot is planned as if it were gone."""
    task, eviction = case.task, case.eviction
    rest = _slot_without_task(context, slot, task, eviction.since)
    plan = plan_slot(context, rest, may_update=case.update, may_create=may_create)
    plan.puts = _hold_back_successors(context, plan.puts, rest, task, beside=beside)
    eviction = replace(eviction, reason=_waiting_reason(context, eviction.cause, rest, beside=beside))
    if eviction != task.eviction:
        plan.puts.insert(0, replace(task, eviction=eviction))
    if eviction.deadline:
        plan.wake_at = min(plan.wake_at or eviction.deadline, eviction.deadline)
    return plan


def plan_cancellation(context: Context, slot: Slot) -> SlotPlan | None:
    """The plan for a task that need not leave any more: its node is back, or it has ended. None without such a task."""
    for task in slot.tasks:
        marked = task.eviction is not None and task.desired_state <= TaskState.RUNNING
        if marked and (task.status.state.terminal or _find_cause(context, task) is None):
            return _cancel_eviction(context, task, _find_successors(slot, task))
    return None


def _cancel_eviction(context: Context, task: Task, successors: list[Task]) -> SlotPlan:
    """Successors are removed, not shut down: the slot's newest task decides about restarts and a job's completion."""
    puts = [replace(task, eviction=None, reconnected_at=context.now if task.unreachable else task.reconnected_at)]
    if task.status.state not in (TaskState.RUNNING, TaskState.COMPLETE):
        return SlotPlan(puts)
    status = context.service.update_status
    update_is_over = status is not None and status.state in updatestatus.OVER
    for successor in successors:
        updates = is_dirty(task, context.service) and not is_dirty(successor, context.service)
        counted_on = updates and (update_is_over or successor.desired_state is TaskState.RUNNING)
        if successor.status.state < TaskState.RUNNING and not counted_on:
            puts.append(with_desired_state(successor, TaskState.REMOVE))
    return SlotPlan(puts)


def _is_running(task: Task) -> bool:
    return task.status.state is task.desired_state is TaskState.RUNNING


def _find_cause(context: Context, task: Task) -> EvictionCause | None:
    moving = task.eviction is not None and task.eviction.cause is EvictionCause.REBALANCE
    cause = eviction_cause(task, context.nodes)
    if (
        has_move_policy(context.service.spec.labels)
        and cause in (None, EvictionCause.CONSTRAINT)
        and task.node_id in context.nodes
    ):
        # The next task's constraints decide, so that an update does not stop the task before its volumes are copied.
        cause = eviction_cause(replace(task, spec=context.service.spec.task_template), context.nodes)
    return cause or (EvictionCause.REBALANCE if moving else None)


def _find_successors(slot: Slot, task: Task) -> list[Task]:
    live = slot.live
    return live[live.index(task) + 1 :]


def _has_node(context: Context, task: Task) -> bool:
    return TaskState.ASSIGNED <= task.status.state <= TaskState.RUNNING and may_stay_on_node(task, context.nodes)


def _blocks_successor(task: Task, successors: list[Task]) -> bool:
    """Whether a move's successor has got the task's own node, and cannot run beside it there."""
    return any(successor.moved_from and not _may_overlap(successor, task) for successor in successors)


def _may_overlap(successor: Task, task: Task) -> bool:
    if successor.node_id != task.node_id:
        return True
    return (
        not successor.stop_first and shared_mount(_data_mounts_of(successor.spec), _data_mounts_of(task.spec)) is None
    )


def _make_eviction(context: Context, task: Task, cause: EvictionCause) -> Eviction:
    """The deadline counts from the first cause for which the task had to leave a node that is up."""
    down, known = cause is EvictionCause.NODE_DOWN, task.eviction
    since = min(known.since, context.now) if known is not None and task.unreachable is down else context.now
    deadline = 0 if down else since + availability.drain_timeout_ns(context.service.spec.labels)
    return Eviction(cause=cause, since=since, deadline=deadline)


def _slot_without_task(context: Context, slot: Slot, task: Task, since: int) -> Slot:
    """The slot without the task, and without the history before its eviction."""
    later = {other.id for other in slot.tasks[slot.tasks.index(task) + 1 :] if other.meta.created_at >= since}
    rest = [
        other
        for other in slot.tasks
        if other is not task
        and (other.id in later or other.desired_state <= TaskState.RUNNING or not has_stopped(other, context.nodes))
    ]
    return Slot(slot.number, slot.node_id, rest)


def _hold_back_successors(context: Context, puts: list[Task], rest: Slot, task: Task, *, beside: bool) -> list[Task]:
    """The changes of the rest of the slot, with no successor released before it may run beside the task."""
    known = {task.id: task for task in rest.tasks}
    home = task.node_id if volume_policy(context.service.spec.labels) else ""
    is_reachable = _find_cause(context, task) is not EvictionCause.NODE_DOWN
    held = []
    for put in puts:
        if put.id not in known:
            awaited_ports = find_awaited_ports(context, task) if beside and is_reachable else []
            held.append(replace(put, desired_state=TaskState.READY, home=home, awaited_ports=awaited_ports))
        elif put.desired_state is not TaskState.RUNNING or (
            beside and _has_node(context, put) and _may_overlap(put, task)
        ):
            held.append(put)
    return held


def _waiting_reason(context: Context, cause: EvictionCause, rest: Slot, *, beside: bool) -> str:
    if cause is EvictionCause.NODE_DOWN:
        return MEMBER_NODE_DOWN if is_replicated(context.service.spec.labels) else NODE_DOWN
    if not beside and context.start_wait:
        return f"its replacement has no node: {context.start_wait}"
    if not beside:
        minimum = availability.min_available(context.service.spec.labels)
        return f"fewer than {minimum} tasks would serve without it ({availability.MIN_AVAILABLE})"
    successor = rest.wanted
    if successor is not None and successor.status.state < TaskState.ASSIGNED and successor.status.err:
        return f"its replacement has no node: {successor.status.err}"
    failed = [task for task in rest.tasks if task.status.state in (TaskState.FAILED, TaskState.REJECTED)]
    if failed:
        return f"its replacement failed: {failed[-1].status.err}"
    return "its replacement is not running and healthy yet"
