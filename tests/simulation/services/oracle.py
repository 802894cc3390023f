"""What must hold after every commit. The oracle sees what users see, and keeps its own record of their commands.

- An unpromoted spec stays within the canary count, only a promotion promotes, and a rollback returns to the promoted
  spec.
- A slot with `shoal.volumes=stay` gets no other node while its home node is a member.
- Each scheduled time starts one run with all its tasks. Only the overlap policy, a command or a node ends it early.
- An unchanged stack file changes nothing.
- A drain keeps `start-first` and `shoal.min-available`, and shares no volume. A task on a down node stays until it is
  replaced.
"""

from collections.abc import Iterable
from dataclasses import dataclass, field

from api.types.objects import Node, NodeState, Service, Task, TaskState
from api.types.swarm import ServiceSpec
from base.clock import NS
from manager.store.memory import Change
from tests.simulation.services.world import POWER_LOSS, World, image_of

S = TaskState
MINUTE_NS = 60 * NS
DRAIN_TIMEOUT_S = 300
UNDER_WAY = ("updating", "rollback_started")


def image(spec: ServiceSpec) -> str:
    return spec.task_template.container_spec.image


def is_scheduled(spec: ServiceSpec) -> bool:
    return "shoal.schedule" in spec.labels or "swarm.cronjob.enable" in spec.labels


def keeps_running(spec: ServiceSpec) -> bool:
    return not spec.mode.is_job and not spec.task_template.container_spec.args


def replicas(spec: ServiceSpec) -> int:
    return spec.mode.replicated.replicas or 0 if spec.mode.replicated is not None else 0


def key_of(task: Task) -> int | str:
    return task.slot or task.node_id


def side_settings(spec: ServiceSpec) -> dict[str, object]:
    """Those that apply at once, whatever version the tasks have."""
    return {"mode": spec.mode} | {name: spec.labels.get(name) for name in ("unrelated", "shoal.volumes", "shoal.scale")}


def serves(task: Task) -> bool:
    return task.status.state is task.desired_state is S.RUNNING


def lives(task: Task) -> bool:
    return task.desired_state <= S.RUNNING and not task.status.state.terminal


@dataclass
class Run:
    number: int
    started: float
    size: int
    slots: set[int | str] = field(default_factory=set)


@dataclass
class Record:
    """Of one service."""

    promoted: ServiceSpec | None = None
    """While the current spec is unpromoted."""
    count: int = 0
    later: dict[str, object] = field(default_factory=dict)
    """What commands have changed beside the waiting canary, as `side_settings` has it."""
    awaits_command: bool = False
    """The update has reached all replicas as canaries, and nobody has promoted it."""
    earlier: set[str] = field(default_factory=set)
    """Tasks from before the unpromoted spec. They have its image if it has been deployed before."""
    failed_images: set[str] = field(default_factory=set)
    homes: dict[int, tuple[int, str]] = field(default_factory=dict)
    """By slot: the creation time and node of the newest task that was seen running."""
    maybe_homes: dict[int, set[str]] = field(default_factory=dict)
    """Nodes on which a task was seen starting since."""
    times: list[int] = field(default_factory=list)
    """The scheduled times that have started a run, in minutes."""
    run: Run | None = None
    busy_until: float = 0
    """When the service last had a live task."""
    schedule_since: float = 0
    commanded_at: float = -100
    """The last command that may end tasks."""
    updated_at: float = 0


class Oracle:
    def __init__(self, world: World) -> None:
        self.world = world
        self.records: dict[str, Record] = {}
        self.commanding = False
        """A user's command is being applied."""
        self.disturbed_at = 0.0
        """The last change of a node, the leader or the clock."""
        self.unfit_since: dict[str, float] = {}
        """By node: when it was last drained or lost its label."""
        self.jumped_at = -1000.0
        world.observe = self._observe

    @property
    def now(self) -> float:
        return self.world.clock.monotonic()

    def _observe(self, changes: list[Change]) -> None:
        view = self.world.store.view()
        for change in changes:
            if change.table == "services" and change.old is not None and change.new is not None:
                self._service(change.old, change.new)
            if change.table != "tasks" or change.new is None:
                continue
            service = view.get(Service, change.new.service_id)
            if service is not None:
                self._task(service, change.old, change.new)

    def _record(self, service: Service) -> Record:
        return self.records.setdefault(service.spec.name, Record(schedule_since=self.now))

    # --- services -----------------------------------------------------------------------------------------------

    def _service(self, old: Service, new: Service) -> None:
        record = self._record(new)
        if self.commanding:
            return
        if image(old.spec) != image(new.spec):
            assert image(old.spec) in record.failed_images, "rollback: no task of the version has failed"
            if record.promoted is not None:
                assert image(new.spec) == image(record.promoted), "rollback: not to the last promoted spec"
                assert record.later.items() <= side_settings(new.spec).items(), "rollback: a later change is undone"
            record.promoted, record.commanded_at, record.awaits_command = None, self.now, False
        elif record.promoted is not None and new.update_status is not None and new.update_status.state == "completed":
            # From now on, `_check_version` accepts no task of the old version, also from the autoscaler.
            slots = {key_of(task) for task in self.world.tasks(new.spec.name) if lives(task)}
            assert len(slots) <= record.count, "canary: an update has completed without a promotion"
            record.promoted, record.awaits_command = None, True
        elif is_scheduled(new.spec) and new.spec.task_template.force_update > old.spec.task_template.force_update:
            self._run_starts(new, record)
        elif old.spec.mode != new.spec.mode:
            assert "shoal.scale" in old.spec.labels or record.failed_images, "scaling: nobody asked for it"
            record.commanded_at = self.now

    def _run_starts(self, service: Service, record: Record) -> None:
        spec = service.spec
        delay = 0 if "shoal.schedule" in spec.labels else 10 * NS
        time = (self.world.clock.now_ns() - delay) // MINUTE_NS
        if spec.labels.get("shoal.schedule.overlap") != "queue":  # a queued time starts its run late
            # A schedule starts over if the clock returns by over two minutes to a time that it has jumped over, or
            # to before the schedule's beginning. Neither has had a run.
            if record.times and time not in record.times and time <= record.times[-1] - 2:
                record.times.clear()
            assert time > max(record.times, default=0), "schedule: two runs for one time"
            record.times.append(time)
        job = spec.mode.replicated_job
        if job is not None and record.run is not None and not _replaces(spec):  # the run is over
            record.run.size = job.total_completions or 0
        self.check_run(service, record)
        size = int(spec.labels.get("swarm.cronjob.replicas", 1)) if delay else replicas(spec) or 1
        if job is not None:
            size = job.max_concurrent or 0
        elif spec.mode.on_each_node:
            size = sum(self.takes(spec, node) for node in self.world.store.view().all(Node))
        record.run = Run(spec.task_template.force_update, self.now, size)

    def check_run(self, service: Service, record: Record) -> None:
        run = record.run
        if run is None or not max(self.disturbed_at, record.commanded_at) < run.started < self.now - 10:
            return
        if record.updated_at < run.started or not (service.spec.mode.is_job or service.spec.mode.on_each_node):
            assert len(run.slots) >= run.size, f"schedule: a run lacks tasks: {run}"

    def check_due_runs(self) -> None:
        """A time at which the service was idle has started a run, 15 s later."""
        now_ns = self.world.clock.now_ns()
        time = (now_ns - 15 * NS) // MINUTE_NS
        due = self.now - (now_ns - time * MINUTE_NS) / NS
        for service in self.world.store.view().all(Service):
            record = self._record(service)
            quiet = max(record.schedule_since, record.commanded_at, self.disturbed_at, record.busy_until) < due - 1
            idle = not any(lives(task) for task in self.world.tasks(service.spec.name))
            if is_scheduled(service.spec) and quiet and idle and self.jumped_at < due - 200:
                assert record.run is not None, "schedule: a time started no run"
                assert record.run.started >= due - 0.01, "schedule: a time started no run"

    def takes(self, spec: ServiceSpec, node: Node) -> bool:
        placement = spec.task_template.placement
        wanted = [
            constraint.partition("==")[2] for constraint in (placement.constraints if placement is not None else ())
        ]
        up = node.status.state is NodeState.READY and node.spec.availability == "active"
        return up and all(node.spec.labels.get("pool") == pool for pool in wanted)

    # --- tasks --------------------------------------------------------------------------------------------------

    def _task(self, service: Service, old: Task | None, task: Task) -> None:
        record, tasks = self._record(service), self.world.store.view().tasks_of_service(service.id)
        state = task.status.state
        if lives(task) or (old is not None and lives(old)):
            record.busy_until = self.now
        if state in (S.FAILED, S.COMPLETE) and task.status.err != POWER_LOSS:
            record.failed_images.add(image_of(task))
        if record.run is not None and task.spec.force_update == record.run.number:
            record.run.slots.add(key_of(task))
        if old is None or image_of(old) != image_of(task):
            self._check_version(service, record, task, tasks)
        if old is not None and old.status.state < S.ASSIGNED <= state:
            self._check_home(service, record, task)
        if task.slot and task.spec.container_spec.mounts:
            self._note_home(record, task)
        if old is not None and serves(old) and task.desired_state > S.RUNNING:
            self._check_stop(service, record, task, tasks)
        if task.desired_state is S.RUNNING and (old is None or old.desired_state is S.READY):
            self._check_single_writer(service, task, tasks)

    def _check_version(self, service: Service, record: Record, task: Task, tasks: list[Task]) -> None:
        if record.promoted is not None and image_of(task) == image(record.promoted):
            return
        assert image_of(task) == image(service.spec), "canary: a task has neither the current nor the promoted spec"
        if record.promoted is not None:
            new = [other_task for other_task in tasks if lives(other_task) and other_task.id not in record.earlier]
            slots = {key_of(new_task) for new_task in new if image_of(new_task) == image_of(task)}
            assert len(slots) <= record.count, "canary: an unpromoted spec has too many tasks"

    def _note_home(self, record: Record, task: Task) -> None:
        if task.status.ran_at and task.meta.created_at > record.homes.get(task.slot, (0, ""))[0]:
            record.homes[task.slot] = (task.meta.created_at, task.node_id)
            record.maybe_homes[task.slot] = set()
        elif not task.status.ran_at and task.status.state in (S.STARTING, S.FAILED, S.COMPLETE):
            record.maybe_homes.setdefault(task.slot, set()).add(task.node_id)

    def _check_home(self, service: Service, record: Record, task: Task) -> None:
        _, home = record.homes.get(task.slot, (0, ""))
        allowed = {home, *record.maybe_homes.get(task.slot, ())}
        if service.spec.labels.get("shoal.volumes") == "stay" and allowed <= self.world.hosts.keys():
            assert task.node_id in allowed, "volumes: a slot has left its home node"

    def _check_stop(self, service: Service, record: Record, task: Task, tasks: list[Task]) -> None:
        """A running task is told to stop."""
        spec, node = service.spec, self.world.store.view().get(Node, task.node_id)
        updating = service.update_status is not None and service.update_status.state != "completed"
        outdated = task.spec != spec.task_template or (record.promoted is not None and updating)
        if node is None or self.now - record.commanded_at < 1:
            return
        others = [
            other_task
            for other_task in tasks
            if other_task.id != task.id and key_of(other_task) == key_of(task) and lives(other_task)
        ]
        if is_scheduled(spec):
            replaced = task.spec.force_update != spec.task_template.force_update and _replaces(spec)
            fit = self.takes(ServiceSpec(task_template=task.spec), node) or node.spec.availability == "pause"
            excused = self.now - self.disturbed_at < 1 or not fit or node.status.state is NodeState.DOWN
            assert replaced or excused or not self.world.hosts[node.id].connected, "schedule: a run was ended early"
        elif not keeps_running(spec) or outdated or task.desired_state is S.REMOVE:
            return
        elif node.status.state is NodeState.DOWN:
            succeeded = any(other.status.state >= S.ASSIGNED for other in others)
            assert succeeded, "node loss: a task was given up although nothing replaces it"
        elif not any(map(serves, others)) and not self._has_drain_timed_out(node):
            serving = {key_of(task) for task in self._reachable(tasks) if serves(task)}
            assert len(serving) >= int(spec.labels.get("shoal.min-available", 0)), "drain: too few tasks serve"
            can_overlap = spec.labels.get("shoal.volumes") != "stay" and not _is_shared(task) and task.slot
            if can_overlap and not any(other.moved_from for other in others):
                assert not _starts_first(spec), "drain: the task stops before its replacement serves"

    def _has_drain_timed_out(self, node: Node) -> bool:
        """The clock is a float, so a stop exactly at the deadline can appear to be 1e-13 s early."""
        waited_s = self.now - self.unfit_since.get(node.id, self.now)
        return round(waited_s, 6) >= DRAIN_TIMEOUT_S

    def _check_single_writer(self, service: Service, task: Task, tasks: list[Task]) -> None:
        """Only an update with `start-first` runs two tasks of a slot on one volume, as its user has asked."""
        for other in self._reachable(tasks):
            running = other.id != task.id and key_of(other) == key_of(task) and other.status.state is S.RUNNING
            if running and _is_shared(task) and other.desired_state < S.REMOVE:
                assert other.spec != task.spec or _starts_first(service.spec), "drain: two tasks share a volume"
                leaving = self.world.node(other.node_id).spec.availability == "drain"
                assert not (leaving and other.spec == task.spec), "drain: two tasks share a volume"

    def _reachable(self, tasks: Iterable[Task]) -> list[Task]:
        up = {node.id for node in self.world.store.view().all(Node) if node.status.state is NodeState.READY}
        return [task for task in tasks if task.node_id in up]

    # --- at the end ---------------------------------------------------------------------------------------------

    def unconverged(self) -> str:
        """What is still missing once nothing blocks any service; empty if nothing."""
        for service in self.world.store.view().all(Service):
            spec, tasks = service.spec, self.world.tasks(service.spec.name)
            record, status = self._record(service), service.update_status
            if is_scheduled(spec):
                if record.run is None or self.now - record.run.started > 200:
                    return f"{spec.name} starts no runs"
                continue
            if status is not None and status.state in UNDER_WAY:
                return f"the update of {spec.name} does not end: {status}"
            if not keeps_running(spec):
                if any(map(lives, tasks)):
                    return f"{spec.name} does not complete"
                continue
            wanted = len(self.world.hosts) if spec.mode.on_each_node else replicas(spec)
            live = [task for task in tasks if lives(task)]
            running = [task for task in live if serves(task) and task.id in self.world.hosts[task.node_id].containers]
            if not len(live) == len(running) == wanted:
                return f"{spec.name} runs {len(running)} of {wanted} tasks, and wants {len(live)}"
            if {image_of(task) for task in live} - {image(spec)} and not (status and "paused" in status.state):
                return f"{spec.name} has tasks of an earlier version"
            if self.world.control.count_tasks([service])[0].running_tasks != wanted:
                return f"docker service ls is wrong about {spec.name}"
        return ""


def _replaces(spec: ServiceSpec) -> bool:
    cronjob = "shoal.schedule" not in spec.labels and "swarm.cronjob.skip-running" not in spec.labels
    return cronjob or spec.labels.get("shoal.schedule.overlap") == "replace"


def _starts_first(spec: ServiceSpec) -> bool:
    return spec.update_config is not None and spec.update_config.order == "start-first"


def _is_shared(task: Task) -> bool:
    return any(mount.volume_options is not None for mount in task.spec.container_spec.mounts)
