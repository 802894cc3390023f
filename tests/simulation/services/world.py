"""The real control API, store and leader's loops, with simulated nodes, on an event loop whose time is virtual.

The loops run as in a manager, woken by their own watches and timers, so a missing wake-up shows as a stuck service.
"""

import asyncio
import itertools
import math
import selectors
from collections.abc import Callable, Collection, Coroutine, Sequence
from contextlib import ExitStack
from dataclasses import dataclass, field
from typing import Any
from unittest import mock

from msgspec.structs import replace

from api.errors import Unavailable
from api.types.dispatch import TaskStatusUpdate
from api.types.objects import Cluster, Node, NodeState, NodeStatus, Service, Task, TaskState, TaskStatus
from api.types.swarm import SwarmSpec
from api.types.usage import TaskUsage
from base.clock import NS
from manager import operations as ops
from manager.allocator.loop import Allocator
from manager.autoscaler.loop import Scaler
from manager.controlapi.defaults import with_defaults
from manager.controlapi.mutations import Mutations
from manager.cron.loop import CronLoop
from manager.dispatcher.statuses import StatusWriter
from manager.migrations.store import migrate
from manager.orchestrator.loop import Orchestrator
from manager.orchestrator.plan import ServicePlan, plan_service
from manager.orchestrator.reaper import Reaper
from manager.orchestrator.rebalancer import Rebalancer
from manager.orchestrator.slots import Context
from manager.scheduler.loop import Scheduler
from manager.store.memory import Change
from manager.store.proposer import MemoryProposer
from manager.store.store import Batch, Store
from manager.store.transitions import Component
from manager.volumes.loop import VolumeController
from tests.support.controlapi import FakeMembers
from tests.unit.manager import make

S = TaskState
EPOCH_S = 1_800_000_020
"""Twenty seconds past a full minute."""
STEP_S = 0.4
"""A node takes this long for each step of a task."""
COMMITS_AT_ONCE_MAX = 2000
"""More commits without time passing mean that loops fight each other."""
POWER_LOSS = "task: non-zero exit (255): the container ended while the daemon was away"
_ID_USERS = ("controlapi.mutations", "orchestrator.loop", "orchestrator.rebalancer", "allocator.loop", "volumes.loop")


def _raise(_: object, error: BaseException, *args: object, **kwargs: object) -> None:
    """The loops skip an object after an unexpected error. Here that must fail the test."""
    raise error


def _checked_plan(context: Context, tasks: Sequence[Task], steady: Collection[int]) -> ServicePlan:
    """Leaving out the steady slots must never change a plan."""
    if steady:
        same_ids = replace(context, new_id=lambda: "new")
        assert plan_service(same_ids, tasks, steady) == plan_service(same_ids, tasks)
    return plan_service(context, tasks, steady)


class _Selector(selectors.SelectSelector):
    now = 0.0

    def select(self, timeout: float | None = None) -> list[Any]:
        assert timeout is not None, "everything waits, and no timer is set"
        self.now += timeout
        return []


class VirtualLoop(asyncio.SelectorEventLoop):
    """Jumps to its next timer instead of waiting for it."""

    def __init__(self) -> None:
        self._jumping = _Selector()
        super().__init__(self._jumping)

    def time(self) -> float:
        return self._jumping.now


class Clock:
    def __init__(self, loop: VirtualLoop) -> None:
        self._loop = loop
        self.offset_s = EPOCH_S

    def now_ns(self) -> int:
        return self.offset_s * NS + math.ceil(self._loop.time() * 1e6) * 1000

    def monotonic(self) -> float:
        return self._loop.time()


def image_of(task: Task) -> str:
    return task.spec.container_spec.image


def lifetime_s(task: Task) -> float:
    """The command `sleep N` exits with 0 after N seconds, and an image named `bad` fails after one."""
    args = task.spec.container_spec.args
    return 1 if image_of(task).startswith("bad") else float(args[1]) if args else math.inf


@dataclass
class Host:
    """A node's side of its tasks. Containers run on while it is not connected, unless it has no power."""

    id: str
    connected: bool = True
    tasks: dict[str, Task] = field(default_factory=dict)
    statuses: dict[str, TaskStatus] = field(default_factory=dict)
    containers: dict[str, float] = field(default_factory=dict)
    """By task: when the container exits by itself."""

    def step(self, clock: Clock) -> bool:
        """Take each task one state on. Returns whether any has changed."""
        before = dict(self.statuses)
        for task in self.tasks.values():
            state = self.statuses[task.id].state
            if state.terminal:
                continue
            if task.desired_state > S.RUNNING:
                self.end(task.id, S.SHUTDOWN, clock)
            elif state is S.RUNNING and self.containers[task.id] <= clock.monotonic():
                bad = image_of(task).startswith("bad")
                self.end(task.id, S.FAILED if bad else S.COMPLETE, clock, "task: non-zero exit (1)" * bad)
            elif state is S.STARTING:
                self.statuses[task.id] = TaskStatus(state=S.RUNNING, timestamp=clock.now_ns(), ran_at=clock.now_ns())
            elif state is S.READY and task.desired_state is S.RUNNING:
                self.containers[task.id] = clock.monotonic() + lifetime_s(task)
                self.statuses[task.id] = TaskStatus(state=S.STARTING, timestamp=clock.now_ns())
            elif state is S.ASSIGNED:
                self.statuses[task.id] = TaskStatus(state=S.READY, timestamp=clock.now_ns())
        return self.statuses != before

    def end(self, task_id: str, state: TaskState, clock: Clock, err: str = "") -> None:
        self.containers.pop(task_id, None)
        self.statuses[task_id] = replace(self.statuses[task_id], state=state, err=err, timestamp=clock.now_ns())

    def receive(self, tasks: list[Task]) -> None:
        self.tasks = {task.id: task for task in tasks if task.status.state >= S.ASSIGNED}
        self.statuses = {key: self.statuses.get(key, task.status) for key, task in self.tasks.items()}
        self.containers = {key: until for key, until in self.containers.items() if key in self.tasks}


class World:
    """`observe` gets the changes of each commit."""

    def __init__(self, nodes: int = 3) -> None:
        self._patches = ExitStack()
        ids = (f"id{number:05}" for number in itertools.count())
        for module in _ID_USERS:
            self._patches.enter_context(mock.patch(f"manager.{module}.swarm_id", ids.__next__))
        self._patches.enter_context(mock.patch("manager.throttle.SHORT_S", math.inf))  # it measures real time
        self._patches.enter_context(mock.patch("base.taskhealth.Health.record_failure", _raise))
        self._patches.enter_context(mock.patch("manager.orchestrator.loop.plan_service", _checked_plan))
        self.loop = VirtualLoop()
        self.clock = Clock(self.loop)
        self.store, proposer = Store(self.clock), MemoryProposer()
        proposer.apply = self._apply
        self.store.bind(proposer)
        self._handlers = Mutations(self.store, FakeMembers(), str).handlers()
        self.control = make.control_of(self.store, self)
        self.observe: Callable[[list[Change]], None] = lambda changes: None
        self.hosts: dict[str, Host] = {}
        self.cpu_percent = 50
        self._measured: Collection[str] = ()
        self._commits = (0.0, 0)
        self._errors: list[BaseException] = []
        self._woken = asyncio.Event()
        self._leader: list[asyncio.Task[None]] = []
        self._statuses = StatusWriter(self.store)
        self.write(lambda batch: batch.put(Cluster(id="swarm", spec=with_defaults(SwarmSpec()))))
        for _ in range(nodes):
            self.add_node()
        self._nodes = self._spawn(self._run_nodes())
        self.elect()
        self.wait(0.01)

    def close(self) -> None:
        self._cancel([*self._leader, self._nodes])
        self.loop.close()
        self._patches.close()

    def run[T](self, coroutine: Coroutine[Any, Any, T]) -> T:
        """Raises what a loop or the observer has raised meanwhile."""
        try:
            return self.loop.run_until_complete(coroutine)
        finally:
            if self._errors:
                raise self._errors[0]

    def wait(self, seconds: float) -> None:
        self.run(asyncio.sleep(seconds))

    def write(self, change: Callable[[Batch], None]) -> None:
        self.run(self.store.update(Component.MANAGER, change))

    def service(self, name: str) -> Service:
        service = self.store.view().service_named(name)
        assert service is not None
        return service

    def tasks(self, name: str) -> list[Task]:
        return self.store.view().tasks_of_service(self.service(name).id)

    def node(self, node_id: str) -> Node:
        node = self.store.view().get(Node, node_id)
        assert node is not None
        return node

    # --- the leader ---------------------------------------------------------------------------------------------

    def elect(self) -> None:
        """A leader that knows nothing but the store."""
        store = self.store
        self.run(migrate(store))
        self._statuses = StatusWriter(store)
        loops = (Allocator(store), Scheduler(store), Orchestrator(store), Rebalancer(store), CronLoop(store))
        self.volumes = VolumeController(store, lambda node_ids: None)
        self._handlers |= self.volumes.handlers()
        self._leader = [
            self._spawn(loop.run())
            for loop in (*loops, self.volumes, Scaler(store, self), Reaper(store), self._statuses)
        ]
        self._woken.set()

    def depose(self) -> None:
        leader, self._leader = self._leader, []
        self._cancel(leader)

    async def execute(self, operation: ops.Operation) -> Any:
        if isinstance(operation, ops.GetUsage):
            return {}
        return await self._handlers[type(operation)](operation)

    async def read_barrier(self) -> None:
        """There is only one store."""

    def measure(self, service_ids: Collection[str]) -> None:
        self._measured = set(service_ids)

    def task_usage(self) -> dict[str, TaskUsage]:
        tasks = (task for service_id in self._measured for task in self.store.view().tasks_of_service(service_id))
        return {task.id: TaskUsage(nano_cpus=self.cpu_percent * NS // 100, memory_bytes=0) for task in tasks}

    def _apply(self, index: int, data: bytes) -> Any:
        outcome = self.store.apply(index, data)
        at, count = self._commits
        self._commits = (at, count + 1) if at == self.loop.time() else (self.loop.time(), 0)
        if count > COMMITS_AT_ONCE_MAX:
            self._errors.append(AssertionError(f"the loops do not come to rest: {outcome}"))
            raise Unavailable("stopped by the test")
        self._woken.set()
        if isinstance(outcome, list):
            try:
                self.observe(outcome)
            except Exception as error:  # noqa: BLE001 (`run` raises it)
                self._errors.append(error)
        return outcome

    def _spawn(self, coroutine: Coroutine[Any, Any, None]) -> asyncio.Task[None]:
        def done(task: asyncio.Task[None]) -> None:
            if not task.cancelled() and (error := task.exception()) is not None:
                self._errors.append(error)

        task = self.loop.create_task(coroutine)
        task.add_done_callback(done)
        return task

    def _cancel(self, tasks: list[asyncio.Task[None]]) -> None:
        for task in tasks:
            task.cancel()
        if tasks:
            self.loop.run_until_complete(asyncio.wait(tasks))

    # --- nodes --------------------------------------------------------------------------------------------------

    def add_node(self) -> None:
        node_id = next(name for number in itertools.count(1) if (name := f"n{number}") not in self._known_nodes())
        self.hosts[node_id] = Host(node_id)
        self.write(lambda batch: batch.put(make.node(node_id, labels={"pool": "a"})))

    def _known_nodes(self) -> set[str]:
        cluster = self.store.view().cluster()
        return {*self.hosts, *(cluster.removed_nodes if cluster is not None else ())}

    def remove_node(self, node_id: str) -> None:
        del self.hosts[node_id]
        self.run(self.control.remove_node(node_id, force=True))

    def update_node(self, node_id: str, **changes: Any) -> None:
        node = self.node(node_id)
        self.run(self.control.update_node(node_id, replace(node.spec, **changes), node.meta.version))

    def lose_node(self, node_id: str, *, power: bool = False, unnoticed_s: float = 0) -> None:
        host = self.hosts[node_id]
        host.connected = False
        for task_id in list(host.containers) if power else ():
            host.end(task_id, S.FAILED, self.clock, POWER_LOSS)
        self.wait(unnoticed_s)
        self._set_state(node_id, NodeState.DOWN)

    def return_node(self, node_id: str) -> None:
        self._set_state(node_id, NodeState.READY)
        self.hosts[node_id].connected = True
        self._woken.set()

    def crash(self, task: Task) -> None:
        self.hosts[task.node_id].end(task.id, S.FAILED, self.clock, "task: non-zero exit (137)")
        self._woken.set()

    def _set_state(self, node_id: str, state: NodeState) -> None:
        def change(batch: Batch) -> None:
            node = batch.view.get(Node, node_id)
            assert node is not None
            batch.put(replace(node, status=NodeStatus(state=state)))

        self.write(change)

    async def _run_nodes(self) -> None:
        while True:
            self._woken.clear()
            await asyncio.sleep(STEP_S)
            busy = False
            for host in list(self.hosts.values()):
                reachable = host.connected and bool(self._leader)
                if reachable:
                    host.receive(self.store.view().tasks_on_node(host.id))
                busy |= host.step(self.clock)
                if reachable:
                    await self._report(host)
            exits = [until for host in self.hosts.values() for until in host.containers.values() if until < math.inf]
            if not busy:
                timer = self.loop.call_at(min(exits, default=self.loop.time() + 3600), self._woken.set)
                await self._woken.wait()
                timer.cancel()

    async def _report(self, host: Host) -> None:
        news = [key for key, task in host.tasks.items() if host.statuses[key].state > task.status.state]
        try:
            await self._statuses.report(host.id, [TaskStatusUpdate(task_id=k, status=host.statuses[k]) for k in news])
        except Unavailable:
            self._woken.set()  # the next leader gets the report
