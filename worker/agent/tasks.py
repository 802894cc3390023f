"""The node's tasks, each with a controller, started from assignments and from the node's memory.

Invariant: a task is in the storage before its controller runs and until its container is gone. Without any reachable
manager, tasks run on; a complete assignment reconciles.
"""

import asyncio
import logging
from collections.abc import AsyncGenerator, Collection, Iterator, Sequence
from contextlib import contextmanager
from functools import partial

from msgspec.structs import replace

from api.errors import ShoalError, Unavailable
from api.types.dataplane import OverlayChange
from api.types.dispatch import AssignmentsMessage
from api.types.lease import is_exclusive
from api.types.logs import LogPiece, LogsWanted
from api.types.objects import Task, TaskState, TaskStatus
from api.types.swarm import STOP_GRACE_NS
from api.types.usage import CounterSample
from base.clock import Clock
from base.supervise import OnFailure, TaskOwner
from worker.agent.limits import LAG_TOLERATED_S
from worker.agent.localrestarts import LocalRestarts
from worker.agent.reporter import Reporter
from worker.agent.storage import AgentStorage, AssignedTask
from worker.exec.barrier import StartBarrier
from worker.exec.controller import RETRY_S, Controller, TaskEngine
from worker.exec.lease import Lease

log = logging.getLogger(__name__)


class TaskManager:
    """Owns the controllers. `close` ends them and leaves the containers alone."""

    def __init__(self, storage: AgentStorage, engine: TaskEngine, clock: Clock, lease: Lease | None = None) -> None:
        self.lease = lease
        self.reporter = Reporter(self._on_acknowledged)
        self.local_restarts = LocalRestarts(storage, self.reporter)
        self._storage = storage
        self._engine = engine
        self._clock = clock
        self._owner = TaskOwner("tasks")
        self._barrier = StartBarrier(clock)
        self._tasks: dict[str, AssignedTask] = {}
        self._controllers: dict[str, Controller] = {}
        self._exclusive: set[str] = set()
        """The tasks that need the lease while they run."""
        self._index, self._index_at = 0, 0.0
        self._watches: set[asyncio.Event] = set()
        self._strays_sought = False

    def statuses(self) -> dict[str, TaskStatus]:
        """The last recorded status of every task on this node."""
        return {task_id: item.status for task_id, item in self._tasks.items()}

    def find_disputed(self, running: Collection[str]) -> set[str]:
        """The tasks whose state here contradicts `running`, the tasks that the leader counts as running here."""
        here = {task_id: item for task_id, item in self._tasks.items() if item.status.state is TaskState.RUNNING}
        wanted = {task_id for task_id, item in here.items() if item.task.wanted and not item.retired}
        return (set(running) - here.keys()) | wanted.difference(running)

    def has_unreported_ends(self) -> bool:
        """Whether a task may have ended or crashed without the managers' knowledge."""
        if any(status.state.terminal or status.restarts for status in self.reporter.pending.values()):
            return True
        running = (
            controller for controller in self._controllers.values() if controller.status.state is TaskState.RUNNING
        )
        return not all(controller.has_observed for controller in running)

    def needs_lease(self) -> bool:
        return any(not self._tasks[task_id].status.state.terminal for task_id in self._exclusive)

    def pids(self, service_ids: Collection[str]) -> dict[str, int]:
        """The main processes of these services' running tasks."""
        running = ((item.task, item.status) for item in self._tasks.values() if item.status.state is TaskState.RUNNING)
        return {task.id: status.pid for task, status in running if status.pid and task.service_id in service_ids}

    def counters(self, pid: int) -> CounterSample | None:
        """As `TaskEngine.spent`."""
        return self._engine.counters(pid)

    def known_tasks(self) -> list[AssignedTask]:
        """Every task on this node, also tasks still to be removed."""
        return list(self._tasks.values())

    @contextmanager
    def watch(self) -> Iterator[asyncio.Event]:
        """An event, set at each change of a task's status."""
        moved = asyncio.Event()
        self._watches.add(moved)
        try:
            yield moved
        finally:
            self._watches.discard(moved)

    def logs(
        self, task_id: str, container_id: str, wanted: LogsWanted, over: asyncio.Event
    ) -> AsyncGenerator[LogPiece]:
        """As `worker.exec.logs.read`."""
        return self._engine.logs(task_id, container_id, wanted, over)

    async def start_up(self) -> None:
        """Take up again the tasks from before the restart; their containers are adopted by the controllers."""
        await self.local_restarts.start_up()
        self._remember_assigned_tasks(await self._storage.tasks())
        for item in self._tasks.values():
            if not item.reported and not item.retired:
                self.reporter.report(item.task.id, item.status)
            self._start_controller(item)

    async def assign(self, message: AssignmentsMessage) -> bool:
        """Take over a dispatcher's assignment. On return the tasks are durable and the controllers know them. Returns
        whether the networks are in force, too.

        Raises: Unavailable if the dispatcher lags behind an earlier one.

        Cancellation: the next complete assignment finishes the work.
        """
        self._refuse_lagging(message)
        dependencies = self._engine.dependencies
        dependencies.apply_update(message.update_dependencies, (), complete=False)
        networks = await self._engine.apply_networks(network_change(message))
        wanted = {task.id: task for task in message.update_tasks}
        if message.complete and not self._strays_sought:
            await self._remove_strays(wanted.keys() | self._tasks.keys())
        gone = {task_id for task_id in message.remove_tasks if task_id in self._tasks}
        if message.complete:
            gone |= self._tasks.keys() - wanted.keys()
        changed = {task.id: self._merge_assignment(task) for task in wanted.values()}
        changed |= {task_id: replace(self._tasks[task_id], retired=True) for task_id in gone - wanted.keys()}
        await self._save_and_apply(changed)
        # Only now: a task that is being prepared needs its secrets until it knows that it must stop.
        dependencies.apply_update(message.update_dependencies, message.remove_dependencies, complete=message.complete)
        self._index, self._index_at = max(self._index, message.index), self._clock.monotonic()
        return networks

    async def _save_and_apply(self, changed: dict[str, AssignedTask]) -> None:
        # Memory first, then the write, here and in `_moved`: writes then go to disk in the order of the changes.
        self._remember_assigned_tasks(changed)
        await self._storage.save(changed.values())
        for task_id in changed:
            if task_id in self._tasks:  # a task can end and be removed during the write
                self._apply_assigned_task(self._tasks[task_id])

    def _remember_assigned_tasks(self, items: dict[str, AssignedTask]) -> None:
        self._tasks.update(items)
        self._exclusive -= items.keys()
        self._exclusive |= {task_id for task_id, item in items.items() if is_exclusive(item.task.labels)}

    async def _remove_strays(self, known: Collection[str]) -> None:
        """Remove containers of tasks unknown to the managers and to our records: the records were lost, and the
        managers gave the tasks up meanwhile. Once after each start. Containers of wanted tasks are taken up by their
        controllers."""
        for container_id in await self._engine.strays(known):
            log.warning("removing the container of an unknown task container=%s", container_id)
            self._barrier.track_stray(container_id)
            self._owner.supervise(
                partial(self._remove_stray, container_id),
                name=f"stray {container_id[:12]}",
                on_failure=OnFailure.RESTART,
            )
        self._strays_sought = True

    async def _remove_stray(self, container_id: str) -> None:
        while True:
            try:
                await self._engine.stop(container_id, STOP_GRACE_NS)
                break
            except ShoalError as error:
                log.warning("failed to stop container, retrying container=%s error=%s", container_id, error)
                await asyncio.sleep(RETRY_S)
        self._barrier.release_stray(container_id)
        try:
            await self._engine.remove(container_id)
        except ShoalError as error:
            log.error("a container could not be removed container=%s error=%s", container_id, error)

    async def retire_all(self) -> None:
        """The node is none of the swarm's any more: stop and remove every task. Durable on return."""
        self._engine.dependencies.forget()
        changed = {task_id: replace(item, retired=True) for task_id, item in self._tasks.items() if not item.retired}
        await self._save_and_apply(changed)

    def _refuse_lagging(self, message: AssignmentsMessage) -> None:
        lags = message.complete and message.index < self._index
        if lags and self._clock.monotonic() - self._index_at < LAG_TOLERATED_S:
            raise Unavailable(f"the dispatcher is at index {message.index}, behind this node's {self._index}")
        if message.complete:
            self._index = message.index

    def _merge_assignment(self, task: Task) -> AssignedTask:
        """Our record of a task after an assignment: the desired state is theirs, the status is ours."""
        known = self._tasks.get(task.id)
        if known is None:
            return AssignedTask(task=task, status=task.status, reported=True)
        # The managers' state goes back when one is restored from a backup. Then they need the status again.
        known = replace(known, reported=known.reported and task.status.state >= known.status.state)
        if known.retired:  # it does not run again, but now the managers wait for its end
            return replace(known, task=replace(task, desired_state=TaskState.REMOVE), retired=False)
        # Nor does a stopped task run again: a new leader holds back the stop requests of the leader before.
        desired = max(task.desired_state, known.task.desired_state)
        return replace(known, task=replace(task, desired_state=desired))

    def _apply_assigned_task(self, item: AssignedTask) -> None:
        controller = self._controllers.get(item.task.id)
        if item.retired:
            self.reporter.forget(item.task.id)
        elif not item.reported:
            self.reporter.report(item.task.id, item.status)
        if controller is None:
            self._start_controller(item)
        elif item.retired:
            controller.retire()
        else:
            controller.update(item.task)

    def _start_controller(self, item: AssignedTask) -> None:
        task_id = item.task.id
        task = replace(item.task, desired_state=TaskState.REMOVE) if item.retired else item.task
        controller = Controller(
            task,
            item.status,
            self._engine,
            self._on_status_change,
            self._clock,
            self._barrier,
            self.lease,
            self.local_restarts,
        )
        self._controllers[task_id] = controller
        # A controller keeps no state that could be half changed, so it can start again.
        self._owner.supervise(
            partial(self._run_controller, task_id, controller),
            name=f"controller {task_id}",
            on_failure=OnFailure.RESTART,
        )

    async def _run_controller(self, task_id: str, controller: Controller) -> None:
        if self._controllers.get(task_id) is controller:  # otherwise only the removal of the record has failed
            await controller.run()
            del self._controllers[task_id]
            if self._tasks[task_id].retired:
                del self._tasks[task_id]
                self._exclusive.discard(task_id)
        if task_id not in self._tasks:
            await self._storage.remove(task_id)

    async def _on_status_change(self, task_id: str, status: TaskStatus) -> None:
        item = replace(self._tasks[task_id], status=status, reported=False)
        self._tasks[task_id] = item
        await self._storage.save([item])
        for moved in self._watches:
            moved.set()
        if not item.retired:
            self.reporter.report(task_id, status)

    async def _on_acknowledged(self, settled: dict[str, TaskStatus]) -> None:
        done = []
        for task_id, status in settled.items():
            known = self._tasks.get(task_id)
            if known is not None and known.status.state is status.state:
                self._tasks[task_id] = replace(known, reported=True)
                done.append(self._tasks[task_id])
        await self._storage.save(done)

    async def set_node_addresses(self, addresses: Sequence[str]) -> None:
        await self._engine.set_node_addresses(addresses)

    async def close(self) -> None:
        await self._owner.close()
        self._engine.dependencies.forget()


def network_change(message: AssignmentsMessage) -> OverlayChange:
    """An assignment's part about networks."""
    return OverlayChange(
        index=message.index,
        complete=message.complete,
        update=message.update_networks,
        remove=message.remove_networks,
        update_services=message.update_services,
        remove_services=message.remove_services,
        wireguard=message.wireguard,
    )
