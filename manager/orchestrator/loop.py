"""The orchestrator's shell: keeps a set of services to look at, plans each, commits in batches.

A service is looked at after a change of itself, its tasks or its nodes, and at the time requested by its last plan.
"""

from collections.abc import Callable, Iterable
from functools import partial

from msgspec.structs import replace

from api.types.labels import STACK_LABEL
from api.types.objects import Node, Service, Task
from api.types.stacks import StackLock
from base.clock import NS
from base.ids import swarm_id
from manager.httpproxy.routes import find_taken_hosts
from manager.orchestrator.completion import mark_completed
from manager.orchestrator.plan import ServicePlan, plan_excess, plan_removal, plan_service
from manager.orchestrator.slots import Context
from manager.orchestrator.steady import SteadySlots, steady_slots
from manager.orchestrator.unconfirmed import WAIT_MAX_NS, awaits_reports
from manager.replication import membersets
from manager.spec.updatestatus import is_under_way, starts_first
from manager.startup.order import find_wait_of_next_task
from manager.startup.responses import find_changing_service
from manager.store.memory import Change
from manager.store.store import Batch, Store
from manager.store.transitions import Component
from manager.throttle import STEP_TASKS, Throttle

PLAN_AGAIN_S = 5
"""A service without a possible plan is looked at again after this time, or after a change."""
REPORTS_POLL_NS = NS // 4
"""A node's confirmation of its tasks is no change in the store."""


class Orchestrator:
    """Leader only. Owns the creation of tasks, their desired state, `service.update_status` and `service.slots`."""

    def __init__(self, store: Store, has_confirmed_tasks: Callable[[str], bool] = lambda node_id: True) -> None:
        self._store = store
        self._has_confirmed_tasks = has_confirmed_tasks
        self._awaits_reports_since: dict[str, int] = {}
        self._dirty: dict[str, None] = {}
        """The services to plan, in their turns."""
        self._wake_at: dict[str, int] = {}
        self._following: set[str] = set()
        """Services whose plan depends on the normal progress of their tasks."""
        self._steady: dict[str, SteadySlots] = {}
        self._nodes: dict[str, Node] = {}
        """The nodes for which `_steady` is valid."""
        self._throttle = Throttle()

    async def run(self) -> None:
        """Runs until cancelled."""
        async with self._store.watch(("services", "tasks", "nodes")) as watch:
            self.mark_all()
            while True:
                await self.step()
                batch = await watch.next(self._sleep_s())
                if batch.rescan:
                    self.mark_all()
                for change in batch.changes:
                    self._mark_dirty(change)
                self._mark_due()

    async def step(self) -> bool:
        """Plan and commit one transaction. Returns whether services are left."""
        if self._dirty:
            await self._store.update(Component.ORCHESTRATOR, self._reconcile_batch)
            await self._throttle.rest()
        return bool(self._dirty)

    def _reconcile_batch(self, batch: Batch) -> None:
        """As many services as fit into a transaction. A service too large for this transaction is planned again after
        the others."""
        with self._throttle.work():
            nodes = {node.id: node for node in batch.view.all(Node)}
            if nodes != self._nodes:
                self._steady.clear()
            self._nodes = nodes
            examined = 0
            while self._dirty and not batch.full and examined < STEP_TASKS:
                del self._dirty[service_id := next(iter(self._dirty))]
                examined += 1 + len(batch.view.tasks_of_service(service_id))
                with batch.isolate_errors(service_id) as outcome:
                    self._write_plan(service_id, self._plan_service(service_id, batch, nodes), batch)
                if outcome.failed:
                    self._wake_at[service_id] = batch.now + PLAN_AGAIN_S * NS

    def _write_plan(self, service_id: str, plan: ServicePlan, batch: Batch) -> None:
        if plan.wake_at is not None:
            self._wake_at[service_id] = plan.wake_at
        if plan.follows_progress:
            self._following.add(service_id)
        if plan.service is not None:
            batch.put_state(plan.service)
        for group in plan.groups:
            if batch.full:
                break
            for task in group:
                batch.put(task)
        if batch.full:
            self._mark([service_id])

    def _plan_service(self, service_id: str, batch: Batch, nodes: dict[str, Node]) -> ServicePlan:
        tasks = batch.view.tasks_of_service(service_id)
        service = batch.view.get(Service, service_id)
        self._wake_at.pop(service_id, None)
        self._following.discard(service_id)
        before = self._steady.pop(service_id, SteadySlots())
        since = min(self._awaits_reports_since.pop(service_id, batch.now), batch.now)
        if service is None:
            return ServicePlan(plan_removal(tasks))
        if excess := plan_excess(service, tasks):
            return ServicePlan(excess)
        if awaits_reports(service, tasks, nodes, self._has_confirmed_tasks):
            self._awaits_reports_since[service_id] = since
            if batch.now - since < WAIT_MAX_NS:
                return ServicePlan([], wake_at=batch.now + REPORTS_POLL_NS)
        lock = batch.view.get(StackLock, service.spec.labels.get(STACK_LABEL, ""))
        if lock is not None and lock.is_live(batch.now) and (completed := mark_completed(service, tasks, lock)):
            return ServicePlan([completed], wake_at=batch.now)
        context = Context(service, nodes, batch.now, swarm_id, member_sets=membersets.find(batch.view, service))
        context = replace(context, find_taken_hosts=partial(find_taken_hosts, batch.view, [service]))
        context = replace(context, find_changing_service=partial(find_changing_service, batch.view, service, batch.now))
        if (wait := find_wait_of_next_task(batch.view, service, batch.now)) is not None:
            context = replace(context, start_wait=wait.reason, start_cause=wait.cause)
        if lock is not None and lock.is_live(batch.now):
            context = replace(
                context,
                has_client=True,
                allows_closed_ports=lock.allows_closed_ports,
                ignores_majority=lock.ignores_majority,
            )
        steady = self._steady[service_id] = steady_slots(context, tasks, before)
        return plan_service(context, tasks, steady.running)

    def mark_all(self) -> None:
        view = self._store.view()
        self._mark(service.id for service in view.all(Service))
        self._mark(task.service_id for task in view.all(Task) if task.service_id)

    def _mark(self, service_ids: Iterable[str]) -> None:
        self._dirty.update(dict.fromkeys(service_ids))

    def _mark_dirty(self, change: Change) -> None:
        if change.table == "services":
            self._mark([change.id])
        elif change.table == "tasks":
            task = change.new or change.old
            if task.service_id and (is_relevant_task_change(change) or self._is_updating(task.service_id)):
                self._mark([task.service_id])
        elif is_relevant_node_change(change):
            self._mark_node(change.id)

    def _mark_node(self, node_id: str) -> None:
        """A node came, went or changed: mark the services with tasks there, and global services."""
        view = self._store.view()
        self._mark(task.service_id for task in view.tasks_on_node(node_id) if task.service_id)
        self._mark(service.id for service in view.all(Service) if service.spec.mode.on_each_node)

    def _is_updating(self, service_id: str) -> bool:
        """Whether an update waits for the progress of the service's tasks, or an old task for its successor."""
        if service_id in self._following:
            return True
        service = self._store.view().get(Service, service_id)
        if service is None or service.update_status is None:
            return False
        return is_under_way(service) or starts_first(service)

    def _mark_due(self) -> None:
        now = self._store.clock.now_ns()
        self._mark(service_id for service_id, when in self._wake_at.items() if when <= now)

    def _sleep_s(self) -> float | None:
        if self._dirty:
            return 0
        if not self._wake_at:
            return None
        return max(min(self._wake_at.values()) - self._store.clock.now_ns(), 0) / NS


def is_relevant_task_change(change: Change) -> bool:
    """Whether a task's change can change the plan of its service. The normal progress of a healthy task can't."""
    old: Task | None = change.old
    new: Task | None = change.new
    if old is None or new is None or old.desired_state is not new.desired_state:
        return True
    return new.status.state.terminal or old.node_id != new.node_id or old.eviction != new.eviction


def is_relevant_node_change(change: Change) -> bool:
    """Whether a node's change can move tasks: the node came, went, or differs for the planners."""
    old, new = change.old, change.new
    if old is None or new is None:
        return True
    same_spec = (old.spec, old.role, old.description) == (new.spec, new.role, new.description)
    return not same_spec or old.status.state is not new.status.state
