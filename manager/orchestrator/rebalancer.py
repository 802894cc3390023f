"""The rebalancer's shell: a single move at a time in the whole swarm, each decided on and written in a single
transaction.

The orchestrator does the rest, as in an update: the new task is prepared, the old task stops, the new task runs. With
the order `start-first` the new task runs before the old one stops (`eviction.py`).
"""

import asyncio
import logging
from collections.abc import Sequence
from typing import Final

import msgspec

from api.types.objects import Cluster, Eviction, EvictionCause, Node, Service, Task, TaskState
from base.clock import NS
from base.ids import swarm_id
from manager.labels.definitions import REBALANCE
from manager.orchestrator import balance
from manager.orchestrator.eviction import starts_beside
from manager.orchestrator.slots import Context, Slot, make_task, slots_of, with_desired_state
from manager.store.store import Batch, Store
from manager.store.transitions import Component
from manager.store.view import View

log = logging.getLogger(__name__)

LOOK_EVERY_S: Final = 1.0
"""Not more often: a busy moment is not the time to even a swarm out."""
LOOK_AGAIN_S: Final = 30.0
"""At least so often while a service has a budget: the other services' tasks count too."""


class Rebalancer:
    """Leader only. Shares the orchestrator's ownership of tasks' creation and desired state."""

    def __init__(self, store: Store) -> None:
        self._store = store

    async def run(self) -> None:
        """Runs until cancelled."""
        async with self._store.watch(("services", "tasks", "nodes", "clusters")) as watch:
            while True:
                wake_at = await self.step()
                sleep_s = None if wake_at is None else max(wake_at - self._store.clock.now_ns(), 0) / NS
                await watch.next(sleep_s)
                await asyncio.sleep(LOOK_EVERY_S)

    async def step(self) -> int | None:
        """Make a move, if any is due. Returns the time of the next look, ns; None: after the next change."""
        return await self._store.update(Component.ORCHESTRATOR, _start_due_moves)


def _start_due_moves(batch: Batch) -> int | None:
    view = batch.view
    budgets = budgets_of(view.all(Service), view.cluster())
    if not budgets:
        return None
    wake_at = batch.now + int(LOOK_AGAIN_S * NS)
    tasks = view.all(Task)
    if balance.is_moving(tasks):
        return wake_at
    nodes = {node.id: node for node in view.all(Node)}
    for service, moves_a_minute in budgets:
        with batch.isolate_errors(service.id):
            due = balance.next_allowed_time(view.tasks_of_service(service.id), moves_a_minute, batch.now)
            if due > batch.now:
                wake_at = min(wake_at, due)
            elif (move := balance.next_move(service, tasks, nodes, batch.now)) is not None:
                log.info("moving a task of service=%s slot=%d from=%s", service.spec.name, move.task.slot, move.source)
                _write_move(batch, service, move, nodes)
                return wake_at
    return wake_at


def _write_move(batch: Batch, service: Service, move: balance.Move, nodes: dict[str, Node]) -> None:
    slot = slots_of(batch.view.tasks_of_service(service.id))[str(move.task.slot)]
    leaving = with_desired_state(move.task)
    if starts_beside(service):
        leaving = msgspec.structs.replace(move.task, eviction=Eviction(cause=EvictionCause.REBALANCE, since=batch.now))
    others = [leaving if task.id == leaving.id else task for task in slot.tasks]
    successor = make_task(Context(service, nodes, batch.now, swarm_id), Slot(slot.number, "", others))
    batch.put(leaving)
    batch.put(msgspec.structs.replace(successor, moved_from=move.source, desired_state=TaskState.READY))


def budgets_of(services: Sequence[Service], cluster: Cluster | None) -> list[tuple[Service, int]]:
    """The services with a budget, each with its moves a minute."""
    if cluster is None or REBALANCE not in cluster.spec.labels:
        services = [service for service in services if REBALANCE in service.spec.labels]
    return [(service, count) for service in services if (count := balance.moves_per_minute(service, cluster))]


class Preview(msgspec.Struct, frozen=True):
    """The helpful moves of a service. With a budget of 0 none is made."""

    service: Service
    moves_a_minute: int
    moves: list[balance.Move]
    waits: str = ""
    """The reason for a delay of the next move; empty without a delay, or with a budget of 0."""


def preview_moves(view: View, now: int) -> list[Preview]:
    """All helpful moves of all services, also without a budget, or the reason against moves now. Even services are left
    out."""
    cluster, tasks = view.cluster(), list[Task](view.all(Task))
    nodes = {node.id: node for node in view.all(Node)}
    previews: list[Preview] = []
    for service in view.all(Service):
        hindrance = balance.why_blocked(service, tasks, nodes, now)
        moves, after = balance.plan_all_moves(service, tasks, nodes, now)
        budget = balance.moves_per_minute(service, cluster)
        if moves and budget:
            due = balance.next_allowed_time(view.tasks_of_service(service.id), budget, now)
            hindrance = f"the rate limit allows the next move in {(due - now) // NS + 1} s" if due > now else ""
        if moves or hindrance:
            previews.append(Preview(service, budget, moves, hindrance))
            tasks = list(after)
    return previews
