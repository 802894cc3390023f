"""The scheduler's shell: PENDING tasks that shall run become ASSIGNED, or get the reason against it."""

import asyncio
from collections import deque
from collections.abc import Mapping
from contextlib import suppress
from functools import partial

import msgspec

from api.rules.labels import publishing
from api.types.lease import is_exclusive
from api.types.objects import Hold, Node, Service, Task, TaskState
from base.taskhealth import isolate_errors
from manager import fencing
from manager.data import locations, volumesets
from manager.replication import seeds
from manager.scheduler import restoring
from manager.scheduler.decide import Decision, decide
from manager.scheduler.load import Load
from manager.spec.reservations import occupies_resources
from manager.startup import order
from manager.startup.checks import choose_start_checks
from manager.startup.listening import choose_listen_wait
from manager.startup.responses import choose_response_check
from manager.startup.serving import lacks_node
from manager.startup.versions import record_start
from manager.store.memory import Change
from manager.store.store import Batch, Store
from manager.store.transitions import Component
from manager.store.view import View
from manager.throttle import STEP_TASKS, Throttle
from manager.updates.pendingtasks import sync_with_service

ASSIGNED = "scheduler assigned task to node"
CONFIRMED = "scheduler confirmed task can run on preassigned node"
POLL_S = 1.0
TABLES = ("tasks", "nodes", "services", "volumesets", "data_locations", "site_restore")


class Scheduler:
    """Leader only. Owns PENDING → ASSIGNED."""

    def __init__(self, store: Store, is_confirmed: order.IsConfirmed = lambda node_id: True) -> None:
        self._store = store
        self._is_confirmed = is_confirmed
        self._throttle = Throttle()
        self._load = Load()
        self._held = False
        """Whether some tasks wait for other services or for their volumes."""
        self._polls = False
        """Whether some of them wait for something that no change announces, such as the end of a lease."""

    async def run(self) -> None:
        """Runs until cancelled."""
        async with self._store.watch(TABLES) as watch:
            await self.schedule()
            while True:
                batch = await watch.next(POLL_S if self._polls else None)
                if batch.rescan or self._held or any(_is_relevant_change(change) for change in batch.changes):
                    await self.schedule()

    async def schedule(self) -> None:
        """Schedule all pending tasks."""
        while await self._schedule_each_once():
            pass

    async def _schedule_each_once(self) -> bool:
        """Up to `STEP_TASKS` are decided together. Returns whether another change has overtaken a decision."""
        self._held = self._polls = stale = False
        decided: set[str] = set()
        while True:
            await self._throttle.rest()
            with self._throttle.work():
                view = self._store.view()
                nodes = {node.id: node for node in view.all(Node)}
                pending = _pending_in_order(view, decided)
                decided.update(task.id for task in pending[:STEP_TASKS])
                left = deque(self._make_decisions(view, nodes, pending[:STEP_TASKS]))
            while left:
                stale |= await self._store.update(
                    Component.SCHEDULER, partial(_commit_decisions, left=left, nodes=nodes)
                )
            if len(pending) <= STEP_TASKS:
                return stale
            await asyncio.sleep(0)  # decisions without news commit nothing, and so have not waited

    def _make_decisions(self, view: View, nodes: Mapping[str, Node], pending: list[Task]) -> list[Decision]:
        if not pending:
            return []
        now = self._store.clock.now_ns()
        held: list[Decision] = []
        free: list[Task] = []
        limits: dict[str, locations.NodeLimit] = {}
        polls = False
        for stored in pending:
            with isolate_errors(stored.service_id):
                task = _refresh_task(view, stored)
                if (wait := _find_wait(view, task, nodes, now, self._is_confirmed)) is not None:
                    held.append(Decision(task, "", wait.reason, wait.hold, wait.cause))
                    polls |= wait.ends_unannounced
                elif volumesets.shares_with(view, task, free):
                    held.append(Decision(task, "", "waiting for the node of another task that uses its volume"))
                else:
                    if (limit := locations.limit_of(view, task)) is not None:
                        limits[task.id] = limit
                    free.append(task)
        self._held |= bool(held)
        self._polls |= polls or any(is_exclusive(decision.task.labels) for decision in held)
        self._load.update(view.by_id(Task))
        return held + _decide_placements(
            free, nodes, self._load, now, limits, _find_replaced_tasks(view, free), _find_successor_ids(view, free)
        )


def _pending_in_order(view: View, decided: set[str]) -> list[Task]:
    undecided = (task for task in view.tasks_in_state(TaskState.PENDING) if task.id not in decided)
    pending = [task for task in undecided if task.desired_state <= TaskState.RUNNING]
    return _successors_first(view, pending) if pending else []


def _successors_first(view: View, pending: list[Task]) -> list[Task]:
    """A replica that has had no node must not take the room that an update has freed for another one, whose task may
    still be with the allocator. The gap would move through the slots, and look like a fault of the new version."""
    new = view.tasks_in_state(TaskState.NEW)
    replacing = {task.service_id for task in new if task.replaces_running and task.wanted and not task.status.err}
    successors = [task for task in pending if task.replaces_running]
    others = [task for task in pending if not task.replaces_running]
    return successors + [task for task in others if not (lacks_node(task) and task.service_id in replacing)]


def _find_wait(
    view: View, task: Task, nodes: Mapping[str, Node], now: int, is_confirmed: order.IsConfirmed
) -> order.Wait | None:
    """Returns why the task must not get any node now; None if it may."""
    if reason := restoring.why_blocked(view, task):
        return order.Wait(reason, Hold.NONE)
    if (wait := order.find_wait(view, task, now, is_confirmed)) is not None:
        return wait
    if reason := fencing.why_blocked(view, task, nodes, now):
        return order.Wait(reason, Hold.NONE)
    if seeds.awaits_report(view, task, is_confirmed):
        return order.Wait("waiting for a report from a member that has the data", Hold.NONE, ends_unannounced=True)
    placement = volumesets.find_placement(view, task)
    return order.Wait(placement.reason, placement.hold) if placement.reason else None


def _find_successor_ids(view: View, pending: list[Task]) -> set[str]:
    """The IDs of those that replace an earlier task of their slot."""
    return {task.id for task in pending if task.slot and len(view.tasks_of_slot(task.service_id, task.slot)) > 1}


def _find_replaced_tasks(view: View, pending: list[Task]) -> list[Task]:
    """The tasks that run beside their successors, in the services of the pending tasks that are such successors. Most
    tasks follow one that has been told to stop, and then no service has to be read."""
    successors = (
        task for task in pending if any(map(occupies_resources, view.tasks_of_slot(task.service_id, task.slot)))
    )
    replaced: list[Task] = []
    for service_id in dict.fromkeys(task.service_id for task in successors if task.slot):
        wanted = [task for task in view.tasks_of_service(service_id) if task.wanted]
        wanted.sort(key=lambda task: task.meta.created_at)
        newest = {task.slot: task for task in wanted}
        replaced += [task for task in wanted if task is not newest[task.slot] and occupies_resources(task)]
    return replaced


def _decide_placements(
    tasks: list[Task],
    nodes: Mapping[str, Node],
    load: Load,
    now: int,
    limits: Mapping[str, locations.NodeLimit],
    replaced: list[Task],
    successors: set[str],
) -> list[Decision]:
    """All tasks are decided together. If that fails, the services that fail on their own are left out."""
    with suppress(Exception):  # raised again below, unless a service is the cause
        return decide(tasks, nodes.values(), load.others.values(), now, load.totals, limits, replaced, successors)
    by_service: dict[str, list[Task]] = {}
    for task in tasks:
        by_service.setdefault(task.service_id, []).append(task)
    sound: list[Task] = []
    for service_id, own in by_service.items():
        with isolate_errors(service_id):
            decide(own, nodes.values(), (), now)
            sound += own
    return decide(sound, nodes.values(), load.others.values(), now, load.totals, limits, replaced, successors)


def _refresh_task(view: View, task: Task) -> Task:
    service = view.get(Service, task.service_id)
    return task if service is None else volumesets.find_placement(view, sync_with_service(task, service)).task


def _commit_decisions(batch: Batch, *, left: deque[Decision], nodes: Mapping[str, Node]) -> bool:
    """Write as many decisions as fit into a transaction. True if another change overtook some of them: they have to be
    made again."""
    stale = False
    while left and not batch.full:
        decision = left.popleft()
        with batch.isolate_errors(decision.task.service_id):
            if not _is_still_valid(decision, batch.view, nodes):
                stale = True
            elif (decided := _apply_decision(decision, nodes.get(decision.node_id), batch.now)) is not None:
                if decision.node_id:
                    _put_assigned(batch, decided)
                else:
                    batch.put(decided)
    return stale


def _put_assigned(batch: Batch, task: Task) -> None:
    """Only now are the task's spec and labels final, so only now can the rules of its start be chosen."""
    service = batch.view.get(Service, task.service_id)
    if service is not None:
        task = msgspec.structs.replace(
            task,
            start_checks=choose_start_checks(batch.view, service, task),
            listen_wait=choose_listen_wait(batch.view, service, task, batch.now),
            response_check=choose_response_check(batch.view, service, task, batch.now),
        )
    batch.put(task)
    if service is not None and (recorded := record_start(service, task)) != service:
        batch.put_state(recorded)


def _is_still_valid(decision: Decision, view: View, nodes: Mapping[str, Node]) -> bool:
    task = view.get(Task, decision.task.id)
    if task is None or task.meta.version != decision.task.meta.version:
        return False
    if msgspec.structs.replace(decision.task, generic_resources=task.generic_resources) != _refresh_task(view, task):
        return False  # its service has changed
    if decision.node_id and volumesets.find_placement(view, decision.task).reason:
        return False  # its volumes have begun to move
    limit = locations.limit_of(view, decision.task) if decision.node_id else None
    if limit is not None and (decision.node_id in limit.excluded or limit.only not in ("", decision.node_id)):
        return False  # its data has another location
    return not decision.node_id or _is_node_unchanged(nodes[decision.node_id], view.get(Node, decision.node_id))


def _is_node_unchanged(known: Node, now: Node | None) -> bool:
    """Whether the node is unchanged since the decision."""
    if now is known:
        return True
    return now is not None and (known.spec, known.role, known.description, known.status.state) == (
        now.spec, now.role, now.description, now.status.state,
    )  # fmt: skip


def _apply_decision(decision: Decision, node: Node | None, now: int) -> Task | None:
    """The task after the decision; None for a decision without news. `node`: the chosen node."""
    task, replace = decision.task, msgspec.structs.replace
    if not decision.node_id:
        status = replace(task.status, err=decision.reason, hold=decision.hold, wait=decision.cause)
        return None if status == task.status else replace(task, status=replace(status, timestamp=now))
    message = CONFIRMED if task.node_id else ASSIGNED
    status = replace(
        task.status, state=TaskState.ASSIGNED, timestamp=now, message=message, err="", hold=Hold.NONE, wait=None
    )
    labels = (
        publishing.labels_on_node(task.labels, node.spec.labels)
        if task.host_ports and node is not None
        else task.labels
    )
    return replace(task, node_id=decision.node_id, status=status, labels=labels)


def _is_relevant_change(change: Change) -> bool:
    """Whether a change can make a pending task fit: anything but a task's own progress."""
    if change.table != "tasks" or change.new is None:
        return True
    task: Task = change.new
    return (
        task.status.state is TaskState.PENDING or task.status.state.terminal or task.desired_state > TaskState.RUNNING
    )
