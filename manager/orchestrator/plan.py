"""A whole service: its slots, and a plan for each. Pure.

Replicated services keep `replicas` numbered slots; global services keep a slot for each fit node. Jobs and scheduled
runs have a plan of their own.
"""

import heapq
from collections.abc import Collection, Mapping, Sequence
from itertools import chain, islice
from typing import Final

import msgspec
from msgspec.structs import replace

from api.rules.specs.constraints import meets_placement
from api.types.lease import is_exclusive
from api.types.objects import Node, NodeState, Service, Task, TaskState
from api.types.swarm import Placement
from base.clock import NS
from manager import fencing
from manager.assets.images import record_images, record_rollback
from manager.cron import runs
from manager.data import homes, hostnames
from manager.data.places import replicas_of
from manager.labels.definitions import is_replicated, volume_policy
from manager.orchestrator.canaries import Targets, holds_canary, targets_of
from manager.orchestrator.eviction import budget_of, plan_with_evictions
from manager.orchestrator.jobs import plan_run
from manager.orchestrator.majority import MemberBudget
from manager.orchestrator.slots import (
    Context,
    Slot,
    SlotPlan,
    has_outdated_traffic,
    is_dirty,
    is_node_excluded,
    may_stay_on_node,
    slots_of,
    takes_each,
    with_desired_state,
)
from manager.orchestrator.stop import stop_tasks
from manager.orchestrator.updater import UpdatePlan, plan_update
from manager.replication import scaling
from manager.spec import updatestatus
from manager.spec.capacity import replica_limit
from manager.startup import responses
from manager.startup.checks import awaits_first_port
from manager.startup.serving import is_serving
from manager.startup.versions import record_runs
from manager.store.store import ACTIONS_MAX
from manager.updates import canary, revisions

DOWN_FOR_GOOD_NS: Final = 24 * 3600 * NS
START_WAIT_POLL_NS: Final = NS
"""A change of another service does not make the orchestrator plan this one."""
FIRST_PORT_POLL_NS: Final = 10 * NS
"""Nor does the end of a time limit, or of the deployment that has watched the start."""


class ServicePlan(msgspec.Struct):
    """Groups of tasks, each for a single transaction, and the service after a change of its stored state."""

    groups: list[list[Task]] = msgspec.field(default_factory=list)
    service: Service | None = None
    wake_at: int | None = None
    follows_progress: bool = False
    """Whether the plan depends on the normal progress of tasks, such as a start."""

    @property
    def is_full(self) -> bool:
        """Whether it fills a transaction. The remaining slots are left to the next plan."""
        return len(self.groups) >= ACTIONS_MAX

    def add(self, plan: SlotPlan) -> None:
        if plan.puts:
            self.groups.append(plan.puts)
        self.wake(plan.wake_at)

    def amend(self, task: Task) -> None:
        """Writes the task in place of any change that is already planned for it."""
        planned = [group for group in self.groups if any(other.id == task.id for other in group)]
        for group in planned:
            group[:] = [task if other.id == task.id else other for other in group]
        if not planned:
            self.groups.append([task])

    def wake(self, when: int | None) -> None:
        if when is not None:
            self.wake_at = when if self.wake_at is None else min(self.wake_at, when)


def plan_service(context: Context, tasks: Sequence[Task], steady: Collection[int] = ()) -> ServicePlan:
    """The present changes of a service's tasks.

    `steady`: the numbers of slots that need no plan (`steady.py`). They are left out, unless the service is scaled down
    or its own state changes, as at the start of an update.
    """
    if steady:
        rest = [task for task in tasks if task.slot not in steady]
        if len(steady) + len(slots_of(rest)) <= replicas_of(context.service.spec):
            plan = _plan_service(context, rest, steady)
            if plan.service is None:
                return plan
    return _plan_service(context, tasks, ())


def _plan_service(context: Context, tasks: Sequence[Task], steady: Collection[int]) -> ServicePlan:
    stored, nodes = context.service, context.nodes.values()
    with_homes = homes.record_homes(stored, tasks, context.now, nodes)
    with_records = record_runs(hostnames.record_hostname(with_homes, tasks), tasks, context.now)
    context = replace(context, service=record_images(with_records, tasks))
    plan = _plan_tasks(context, tasks, steady)
    service = plan.service or context.service
    puts = {task.id: task for group in plan.groups for task in group}
    after = [*({task.id: task for task in tasks} | puts).values()] if puts else tasks
    if service.spec is not stored.spec:  # an automatic rollback, which may add or remove a schedule
        service = runs.with_state(service, after, handled_until=context.now)
    if puts or service.spec is not stored.spec:
        service = homes.record_homes(service, after, context.now, nodes)
    service = canary.promote_if_completed(service)
    plan.service = None if service is stored or service == stored else service
    if (
        context.start_wait
        and not service.stopped_at
        and (updatestatus.is_under_way(service) or _awaits_successor(after))
    ):
        plan.wake(context.now + START_WAIT_POLL_NS)
    if updatestatus.is_under_way(service) and any(awaits_first_port(service, task) for task in after):
        plan.wake(context.now + FIRST_PORT_POLL_NS)
    plan.follows_progress = homes.is_tracked(service) or _awaits_successor(after)
    return plan


def _awaits_successor(tasks: Sequence[Task]) -> bool:
    """Whether a task keeps running until another one does."""
    live = [task for task in tasks if task.desired_state <= TaskState.RUNNING]
    return any(task.eviction for task in live) or len({task.slot or task.node_id for task in live}) < len(live)


def _plan_tasks(context: Context, tasks: Sequence[Task], steady: Collection[int]) -> ServicePlan:
    plan, orphans = ServicePlan(), dict[str, Task]()
    for task in tasks:
        if (when := _orphan_time_of(task, context.nodes)) is not None and when > context.now:
            plan.wake(when)
        elif when is not None:
            orphans[task.id] = _mark_orphaned(task, context.now)
            plan.groups.append([orphans[task.id]])
    present = [orphans.get(task.id, task) for task in tasks]
    if context.service.stopped_at:
        _plan_stop(context, present, plan)
        return plan
    if context.service.job is not None or runs.has_runs(context.service):
        _plan_run(context, present, plan)
        return plan
    if canary.promoted_spec(context.service) is None:
        present = [_adopt_new_placement(context, task, plan) for task in present]
    slots = slots_of(present)
    if context.service.spec.mode.global_ is not None:
        _plan_global(context, slots, plan)
    else:
        _plan_replicated(context, slots, steady, plan)
    _end_waits_for_ports(slots, plan)
    if not steady:
        _end_listen_waits(present, plan)
    _revise_response_checks(context, present, plan, has_passed=bool(steady))
    return plan


def _plan_stop(context: Context, tasks: Sequence[Task], plan: ServicePlan) -> None:
    """A lower count still removes its slots, because the rules for data take a slot for present until then."""
    service, slots = context.service, slots_of(tasks)
    surplus: list[Slot] = []
    if service.spec.mode.replicated is not None and not runs.has_runs(service):
        surplus = _removal_order(context, slots)[: max(len(slots) - replicas_of(service.spec), 0)]
    removed = {task.id: task for slot in surplus for task in slot.tasks}
    plan.groups += plan_removal(list(removed.values()))
    plan.groups += [[task] for task in stop_tasks(context, (task for task in tasks if task.id not in removed))]


def _end_waits_for_ports(slots: dict[str, Slot], plan: ServicePlan) -> None:
    """Once a predecessor has crashed, or its drain has reached the time limit, the wait would only keep the other
    routes down."""
    changed = {task.id for group in plan.groups for task in group}
    for slot in slots.values():
        task = slot.wanted
        if task is None or not task.awaited_ports or task.status.state >= TaskState.RUNNING or task.id in changed:
            continue
        if not any(map(is_serving, slot.tasks)):
            plan.groups.append([replace(task, awaited_ports=[])])


def _end_listen_waits(tasks: Sequence[Task], plan: ServicePlan) -> None:
    """Once no other task serves, the wait saves no request, and would only keep the task's other ports down."""
    waiting = {task.id for task in tasks if task.listen_wait is not None and task.status.state < TaskState.RUNNING}
    changed = {task.id: task for group in plan.groups for task in group}
    if not waiting or any(is_serving(changed.get(task.id, task)) for task in tasks):
        return
    for task in tasks:
        if task.id in waiting:
            plan.amend(replace(changed.get(task.id, task), listen_wait=None))


def _revise_response_checks(context: Context, tasks: Sequence[Task], plan: ServicePlan, *, has_passed: bool) -> None:
    """`has_passed`: a task of the present version runs, and is not among `tasks`."""
    if not any(map(responses.is_checked, tasks)):
        return
    changed = {task.id: task for group in plan.groups for task in group}
    after = [changed.get(task.id, task) for task in tasks]
    for task in filter(responses.is_checked, after):
        if (has_passed or context.allows_closed_ports) and canary.has_template(task, context.service):
            check = None
        elif has_passed:  # another version serves, although `after` does not show it
            check = task.response_check
        else:
            check = responses.revise_check(context.service, task, after, context.now, context.find_changing_service)
        if check != task.response_check:
            plan.amend(replace(task, response_check=check))
    plan.wake(context.now + START_WAIT_POLL_NS)


def _plan_run(context: Context, tasks: Sequence[Task], plan: ServicePlan) -> None:
    slots, finished_at = plan_run(context, tasks)
    for other_slot in slots:
        plan.add(other_slot)
    status = context.service.schedule
    if status is not None and status.run is not None and status.run.finished_at != finished_at:
        run = replace(status.run, finished_at=finished_at)
        plan.service = replace(context.service, schedule=replace(status, run=run))


def _adopt_new_placement(context: Context, task: Task, plan: ServicePlan) -> Task:
    """The task with the service's present spec, if only the placement differs and the node meets it: no such task is
    replaced."""
    service = context.service
    placement = service.spec.task_template.placement
    same = (task.spec.placement or Placement()) == (placement or Placement())
    node = context.nodes.get(task.node_id)
    if same or task.desired_state > TaskState.RUNNING or node is None:
        return task
    placed = msgspec.structs.replace(task, spec=msgspec.structs.replace(task.spec, placement=placement))
    if is_dirty(placed, service) or not (
        may_stay_on_node(placed, context.nodes) and meets_placement(node, placed.spec)
    ):
        return task
    placed = msgspec.structs.replace(placed, spec_version=service.spec_version)
    plan.groups.append([placed])
    return placed


def plan_removal(tasks: Sequence[Task]) -> list[list[Task]]:
    """The service is gone: its tasks are to be stopped and forgotten."""
    wanted = (task for task in tasks if task.desired_state < TaskState.REMOVE)
    return [[with_desired_state(task, TaskState.REMOVE)] for task in islice(wanted, ACTIONS_MAX)]


def plan_excess(service: Service, tasks: Sequence[Task]) -> list[list[Task]]:
    """Removes the slots that an earlier release has created beyond the limit, if they never had a node. That comes
    before any other plan, which would take the time of all these slots."""
    if len({task.slot for task in tasks}) <= (limit := replica_limit(service.spec)):
        return []
    placed = {task.slot for task in tasks if task.node_id}  # their next tasks begin without a node too
    return plan_removal([task for task in tasks if task.slot > limit and task.slot not in placed])


def _plan_replicated(context: Context, slots: dict[str, Slot], steady: Collection[int], plan: ServicePlan) -> None:
    surplus = len(slots) + len(steady) - replicas_of(context.service.spec)
    removals = 1 if not surplus and not steady and _all_await_absent_member(context, slots) else surplus
    if removals > 0:
        for slot in _removal_order(context, slots)[:removals]:
            if plan.is_full:
                return
            plan.groups += [[with_desired_state(task, TaskState.REMOVE)] for task in slot.tasks]
            del slots[str(slot.number)]
            surplus -= 1
    present = dict(sorted(slots.items(), key=lambda item: item[1].number))
    taken = {*steady, *(slot.number for slot in slots.values())}
    returning = scaling.return_order(context.service, context.member_sets, taken)
    free = chain(returning, homes.free_numbers(context.service, {*taken, *returning}))
    missing = min(-surplus, replica_limit(context.service.spec) - len(taken), ACTIONS_MAX) if surplus < 0 else 0
    wanted = present | {str(number): Slot(number, "", []) for number in islice(free, max(missing, 0))}
    first_slot = min((slot.number for slot in present.values()), default=0)
    outdated_slots = frozenset(slot.number for slot in present.values() if has_outdated_traffic(context, slot))
    targets = targets_of(replace(context, first_slot=first_slot, outdated_slots=outdated_slots), wanted)
    update = plan_update(targets, present)
    if not update.roll_back:
        targets, budget = _with_update_status(targets, update), budget_of(context, present, update.may_update)
        member_budget = MemberBudget(context, present)
        for key, slot in wanted.items():
            if plan.is_full:
                break
            slot_plan = plan_with_evictions(targets.of(key), slot, budget, may_update=key in update.may_update)
            plan.add(member_budget.admit(slot, slot_plan))
        update = replace(update, status=member_budget.status_with_wait_reason(update.status))
    _add_update_status(context, plan, update)


def _all_await_absent_member(context: Context, slots: Mapping[str, Slot]) -> bool:
    """One of the slots then has to make room for the member that has the data."""
    if not scaling.lacks_current_member(context.member_sets, [slot.number for slot in slots.values()]):
        return False
    return not any(map(_is_running, slots.values()))


def _plan_global(context: Context, slots: dict[str, Slot], plan: ServicePlan) -> None:
    everywhere = dict(slots)
    for node_id in context.nodes:
        everywhere.setdefault(node_id, Slot(0, node_id, []))
    targets = targets_of(context, everywhere)
    taking = {key for key, node in context.nodes.items() if takes_each(targets.of(key).service, node)}
    # An update waits for no absent node: after its return, the node gets a task of the new spec at once.
    update = plan_update(targets, {key: slot for key, slot in slots.items() if key in taking})
    _add_update_status(context, plan, update)
    if update.roll_back:
        return
    targets, budget = _with_update_status(targets, update), budget_of(context, slots, update.may_update)
    for key, slot in everywhere.items():
        if is_node_excluded(targets.of(key), slot):
            plan.groups.append([with_desired_state(task) for task in slot.live])
        else:
            may_update, may_create = key in update.may_update, key in taking
            plan.add(plan_with_evictions(targets.of(key), slot, budget, may_update=may_update, may_create=may_create))


def _with_update_status(targets: Targets, update: UpdatePlan) -> Targets:
    """The contexts for the slots, with the update's new status. After a pause no new task may replace an old one."""

    def under(context: Context) -> Context:
        return replace(context, service=replace(context.service, update_status=update.status))

    return replace(targets, current=under(targets.current), promoted=targets.promoted and under(targets.promoted))


def _add_update_status(context: Context, plan: ServicePlan, update: UpdatePlan) -> None:
    """Add the update's status to the plan. With `roll_back`, the slots are planned next time, for the restored spec."""
    service = context.service
    plan.wake(update.wake_at)
    if update.status != service.update_status:
        plan.service = replace(service, update_status=update.status)
        if update.roll_back:
            spec = revisions.spec_after_failure(service, context.find_taken_hosts)
            status = canary.status_after_end(service) or canary.initial_status(spec)
            restored = replace(plan.service, spec=spec, previous_spec=None, canary=status)
            plan.service = record_rollback(service, restored)


def _removal_order(context: Context, slots: Mapping[str, Slot]) -> list[Slot]:
    """Slots with data go in the reverse order of their creation. Among other slots, a canary goes last."""
    if volume_policy(context.service.spec.labels):
        running = {slot.number for slot in slots.values() if _is_running(slot)}
        numbers = homes.removal_order(context.service, (slot.number for slot in slots.values()), context.nodes, running)
        if is_replicated(context.service.spec.labels):
            numbers = scaling.removal_order(context.service, context.member_sets, numbers, running)
        return [slots[str(number)] for number in numbers]
    return sorted(_sort_for_removal(list(slots.values())), key=lambda slot: holds_canary(context, slot))


def _sort_for_removal(slots: list[Slot]) -> list[Slot]:
    """In the order of removal: first slots without a running task, then slots on the fullest nodes, then the highest
    number."""
    order = sorted((slot for slot in slots if not _is_running(slot)), key=lambda slot: -slot.number)
    by_node: dict[str, list[Slot]] = {}
    for slot in sorted(slots, key=lambda slot: slot.number):
        if _is_running(slot):
            by_node.setdefault(_node_of(slot), []).append(slot)
    # An entry for each node: its number of slots and their highest number. The number falls with each taken slot.
    heap = [(-len(held), -held[-1].number, node_id) for node_id, held in by_node.items()]
    heapq.heapify(heap)
    while heap:
        node_id = heap[0][2]
        held = by_node[node_id]
        order.append(held.pop())
        if held:
            heapq.heapreplace(heap, (-len(held), -held[-1].number, node_id))
        else:
            heapq.heappop(heap)
    return order


def _is_running(slot: Slot) -> bool:
    task = slot.wanted
    return task is not None and task.status.state is TaskState.RUNNING and not task.unreachable


def _node_of(slot: Slot) -> str:
    return slot.wanted.node_id if slot.wanted is not None else ""


def _orphan_time_of(task: Task, nodes: Mapping[str, Node]) -> int | None:
    """The time from which nobody is expected to report on a task again, ns: at once if its node has left the swarm, and
    a day after the last word of a node that is down. None: somebody will."""
    if not TaskState.ASSIGNED <= task.status.state <= TaskState.RUNNING:
        return None
    node = nodes.get(task.node_id)
    if node is None:
        return fencing.fence_time_of(task, None) if is_exclusive(task.labels) else 0
    return node.meta.updated_at + DOWN_FOR_GOOD_NS if node.status.state is NodeState.DOWN else None


def _mark_orphaned(task: Task, now: int) -> Task:
    status = msgspec.structs.replace(
        task.status, state=TaskState.ORPHANED, timestamp=now, message="node left the swarm"
    )
    return msgspec.structs.replace(task, status=status, desired_state=max(task.desired_state, TaskState.SHUTDOWN))
