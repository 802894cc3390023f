"""What users and faults do to the swarm, in any order and at any moment."""

import itertools
import sys
from collections.abc import Callable, Coroutine
from typing import Any

from hypothesis import strategies as st
from hypothesis.stateful import RuleBasedStateMachine, initialize, invariant, rule
from msgspec.structs import replace

from api.errors import Conflict
from api.types.objects import Service, TaskState
from api.types.swarm import ServiceSpec
from manager.store.memory import Change
from tests.simulation.services import specs
from tests.simulation.services.oracle import (
    MINUTE_NS,
    UNDER_WAY,
    Oracle,
    Record,
    image,
    is_scheduled,
    keeps_running,
    lives,
    side_settings,
)
from tests.simulation.services.scenarios import Scenario
from tests.simulation.services.world import image_of

CANARY, PROMOTE = "shoal.canary", "shoal.promote"
CONVERGE_S = 900
some = st.integers(0, 11)
"""Chooses among services, nodes or tasks."""
pauses = st.sampled_from([3, 0, 0.5, 8, 20, 45])
"""The time until the next operation."""


class Swarm(RuleBasedStateMachine):
    def __init__(self) -> None:
        super().__init__()
        self.world = Scenario()
        self.oracle = Oracle(self.world)
        self.file: dict[str, ServiceSpec] = {}
        """The stack file, by service."""
        self.deployed: set[str] = set()
        """Services that nothing but the clock has changed since the last deployment."""
        self.written: Change | None = None
        """By the last command."""
        self.numbers = itertools.count(1)

    def _name(self, choice: int) -> str:
        return sorted(self.file)[choice % len(self.file)]

    def _node(self, choice: int) -> str:
        return sorted(self.world.hosts)[choice % len(self.world.hosts)]

    def _command(self, request: Coroutine[Any, Any, Any]) -> None:
        """The oracle's record is up to date before the loops see the result."""
        self.oracle.commanding = True
        observe = self.world.observe

        def once(changes: list[Change]) -> None:
            observe(changes)
            if self.oracle.commanding and changes[0].table == "services":
                self.oracle.commanding, self.written = False, changes[0]

        self.world.observe = once
        try:
            self.world.run(request)
        finally:
            self.oracle.commanding, self.world.observe = False, observe

    def _quiet(self, name: str) -> Service:
        """The service, with no write of the loops on its way."""
        while True:
            index = self.world.store.view().index
            self.world.wait(0.001)
            if index == self.world.store.view().index:
                return self.world.service(name)

    def _update(
        self, name: str, change: Callable[[ServiceSpec], ServiceSpec], *, promotes: bool = False, ends: bool = False
    ) -> None:
        """`ends`: the command is meant to end or replace running tasks."""
        service, record = self._quiet(name), self.oracle.records[name]
        old, spec = service.spec, change(service.spec)
        count = int(spec.labels.get(CANARY, 0)) if keeps_running(spec) else 0
        promoted = record.promoted or old
        if record.promoted is None:
            record.later = {}
        elif spec.task_template == old.task_template:
            before, after = side_settings(old), side_settings(self._with_count(spec, old))
            record.later |= {key: value for key, value in after.items() if value != before[key]}
        if promotes or spec.task_template != old.task_template:
            record.awaits_command = False
        if promotes or spec.task_template == promoted.task_template:
            record.promoted = None
        elif spec.task_template != old.task_template:
            status, previous = service.update_status, service.previous_spec
            unfinished = record.promoted is None and status is not None and status.state in ("updating", "paused")
            goes_back = unfinished and previous is not None and previous.task_template == spec.task_template
            record.promoted, record.count = promoted if count and not goes_back else None, count
            record.earlier = {task.id for task in self.world.tasks(name)}
        elif count:
            record.count = count if spec.labels[CANARY] != old.labels.get(CANARY) else record.count
        elif CANARY in old.labels and specs.with_label(old, CANARY, None) == self._with_count(spec, old):
            record.promoted = None
        if ends or not is_scheduled(spec):
            record.commanded_at = self.oracle.now
        record.updated_at = self.oracle.now
        self.deployed.discard(name)
        self._command(self.world.control.update_service(name, spec, service.meta.version))

    @staticmethod
    def _with_count(spec: ServiceSpec, old: ServiceSpec) -> ServiceSpec:
        unsaid = spec.mode.replicated is not None and spec.mode.replicated.replicas is None
        return replace(spec, mode=old.mode) if unsaid else spec

    def _deploy(self, promotes: str = "") -> None:
        """As `docker stack deploy`: the file's spec replaces the service's, but for `ForceUpdate`."""
        for name, spec in self.file.items():
            if name not in self.oracle.records:
                self.oracle.records[name] = Record(schedule_since=self.oracle.now)
                self._command(self.world.control.create_service(spec))
                self.deployed.add(name)
                continue

            def from_file(old: ServiceSpec, spec: ServiceSpec = spec) -> ServiceSpec:
                return replace(
                    spec, task_template=replace(spec.task_template, force_update=old.task_template.force_update)
                )

            before = self._quiet(name)
            unchanged = name in self.deployed and image(before.spec) == image(spec) and _is_repeatable(before)
            self._update(name, from_file, promotes=name == promotes)
            self.deployed.add(name)
            if (
                unchanged
                and before.spec.labels == spec.labels
                and before.spec.task_template.placement == spec.task_template.placement
            ):
                assert self.written is not None
                old, new = self.written.old, self.written.new  # the loops see no difference, so no task changes
                if new.meta.updated_at < old.meta.updated_at:  # the clock went back, and this write corrected the times
                    assert new.spec == old.spec, "redeploy: the spec has changed"
                else:
                    assert replace(new, meta=old.meta) == old, "redeploy: the service has changed"

    def _disturb(self) -> None:
        self.oracle.disturbed_at = self.oracle.now

    # --- users --------------------------------------------------------------------------------------------------

    @initialize(first=specs.services("app_a"), pause=pauses)
    def begin(self, first: ServiceSpec, pause: float) -> None:
        self.file[first.name] = first
        self._deploy()
        self.world.wait(pause)

    @rule(second=specs.services("app_b"), pause=pauses)
    def create(self, second: ServiceSpec, pause: float) -> None:
        self.file.setdefault(second.name, second)
        self._deploy()
        self.world.wait(pause)

    @rule(pause=pauses)
    def deploy_same_file(self, pause: float) -> None:
        self._deploy()
        self.world.wait(pause)

    @rule(service=some, kind=st.sampled_from(["good", "good", "bad", "promote"]), pause=pauses)
    def deploy_next_file(self, service: int, kind: str, pause: float) -> None:
        name, number = self._name(service), next(self.numbers)
        spec = self.file[name]
        promotes = kind == "promote"
        self.file[name] = (
            specs.with_label(spec, PROMOTE, f"file{number}") if promotes else specs.with_image(spec, f"{kind}:{number}")
        )
        self.deployed.discard(name)
        self._deploy(promotes=name if promotes else "")
        self.world.wait(pause)

    @rule(service=some, kind=st.sampled_from(["good", "good", "good", "bad"]), pause=pauses)
    def update_image(self, service: int, kind: str, pause: float) -> None:
        self._update(self._name(service), lambda spec: specs.with_image(spec, f"{kind}:{next(self.numbers)}"))
        self.world.wait(pause)

    @rule(service=some, constraint=st.sampled_from(["", specs.POOL, specs.TYPO]), pause=pauses)
    def update_constraint(self, service: int, constraint: str, pause: float) -> None:
        def change(spec: ServiceSpec) -> ServiceSpec:  # with a new image, by which the oracle tells versions apart
            return specs.with_image(specs.with_constraint(spec, constraint), f"good:{next(self.numbers)}")

        self._update(self._name(service), change)
        self.world.wait(pause)

    @rule(service=some, count=st.sampled_from([0, 1, 5, 2]), pause=pauses)
    def scale(self, service: int, count: int, pause: float) -> None:
        name = self._name(service)
        if self.file[name].mode.replicated is not None:
            self._update(name, lambda spec: specs.with_replicas(spec, count), ends=True)
        self.world.wait(pause)

    @rule(service=some, label=st.sampled_from(sorted(specs.LABELS)), value=some, pause=pauses)
    def change_label(self, service: int, label: str, value: int, pause: float) -> None:
        name, values = self._name(service), [*specs.LABELS[label], None]
        if specs.is_allowed(self.file[name], label):
            self._update(name, lambda spec: specs.with_label(spec, label, values[value % len(values)]))
        self.world.wait(pause)

    @rule(service=some, count=st.sampled_from([1, 2, 4]), autoscales=st.booleans(), pause=pauses)
    def begin_canary(self, service: int, count: int, autoscales: bool, pause: float) -> None:
        """The other rules rarely bring a canary, a small service and the autoscaler together."""
        name = self._name(service)
        if not specs.is_allowed(self.file[name], "shoal.scale"):
            return
        labels = {CANARY: "1"} | ({"shoal.scale": "1-4 cpu=50%"} if autoscales else {})
        self._update(
            name, lambda spec: replace(specs.with_replicas(spec, count), labels=spec.labels | labels), ends=True
        )
        self.world.wait(8)
        self._update(name, lambda spec: specs.with_image(spec, f"good:{next(self.numbers)}"))
        self.world.wait(pause)

    @rule(service=some, pause=pauses)
    def promote_by_label(self, service: int, pause: float) -> None:
        token = f"hand{next(self.numbers)}"
        self._update(self._name(service), lambda spec: specs.with_label(spec, PROMOTE, token), promotes=True)
        self.world.wait(pause)

    @rule(service=some, pause=pauses)
    def promote_by_command(self, service: int, pause: float) -> None:
        name = self._name(service)
        self._quiet(name)
        record = self.oracle.records[name]
        waited = record.promoted is not None or record.awaits_command
        record.promoted, record.awaits_command = None, False
        try:
            self._command(self.world.control.promote_service(name))
        except Conflict:
            assert not waited, "canary: the promotion was refused"
        else:
            assert waited, "canary: nothing waited for the promotion"
        self.world.wait(pause)

    @rule(service=some, pause=pauses)
    def roll_back(self, service: int, pause: float) -> None:
        name = self._name(service)
        before, record = self._quiet(name), self.oracle.records[name]
        promoted, record.promoted = record.promoted, None
        record.awaits_command &= before.previous_spec is None
        assert promoted is None or before.previous_spec is not None, "rollback: the promoted spec is lost"
        if before.previous_spec is not None:
            assert image(before.previous_spec) == image(promoted or before.previous_spec), "rollback: wrong target"
            record.commanded_at = record.updated_at = self.oracle.now
            self.deployed.discard(name)
            self._command(self.world.control.update_service(name, before.spec, before.meta.version, roll_back=True))
        self.world.wait(pause)

    @rule(service=some, pause=pauses)
    def force_run(self, service: int, pause: float) -> None:
        def change(spec: ServiceSpec) -> ServiceSpec:
            template = spec.task_template
            return replace(spec, task_template=replace(template, force_update=template.force_update + 1))

        name = self._name(service)
        if is_scheduled(self.file[name]):
            self._update(name, change, ends=True)
            self.oracle.records[name].schedule_since = self.oracle.now
        self.world.wait(pause)

    @rule(node=some, availability=st.sampled_from(["drain", "active", "drain", "pause"]), pause=pauses)
    def set_availability(self, node: int, availability: str, pause: float) -> None:
        self._update_node(self._node(node), availability=availability)
        self.world.wait(pause)

    @rule(node=some, pool=st.sampled_from(["b", "a"]), pause=pauses)
    def label_node(self, node: int, pool: str, pause: float) -> None:
        self._update_node(self._node(node), labels={"pool": pool})
        self.world.wait(pause)

    def _update_node(self, node_id: str, **changes: Any) -> None:
        self._quiet("app_a")
        self._disturb()
        spec = replace(self.world.node(node_id).spec, **changes)
        if spec.availability == "drain" or spec.labels["pool"] != "a":
            self.oracle.unfit_since.setdefault(node_id, self.oracle.now)
        self.world.update_node(node_id, **changes)
        if spec.availability != "drain" and spec.labels["pool"] == "a":
            self.oracle.unfit_since.pop(node_id, None)

    @rule(node=some, pause=pauses)
    def replace_node(self, node: int, pause: float) -> None:
        self._disturb()
        if not self.world.hosts[self._node(node)].connected:
            self.world.remove_node(self._node(node))
        if len(self.world.hosts) < 4:
            self.world.add_node()
        self.world.wait(pause)

    # --- faults and time ----------------------------------------------------------------------------------------

    @rule(node=some, power=st.booleans(), unnoticed_s=st.sampled_from([0, 15]), pause=pauses)
    def lose_or_return_node(self, node: int, power: bool, unnoticed_s: float, pause: float) -> None:
        node_id = self._node(node)
        self._disturb()
        if self.world.hosts[node_id].connected:
            self.world.lose_node(node_id, power=power, unnoticed_s=unnoticed_s)
        else:
            self.world.return_node(node_id)
        self._disturb()
        self.world.wait(pause)

    @rule(task=some, pause=pauses)
    def crash_task(self, task: int, pause: float) -> None:
        hosts = self.world.hosts.values()
        running = [host.tasks[task_id] for host in hosts if host.connected for task_id in host.containers]
        if running:
            victim = running[task % len(running)]
            name = victim.service_name
            record, spec = self.oracle.records[name], self._quiet(name).spec
            calm = self.oracle.now - max(self.oracle.disturbed_at, record.commanded_at) > 15
            waiting = self.world.service(name).update_status
            canary = record.promoted is not None and victim.spec == spec.task_template
            canary = canary and waiting is not None and waiting.message.startswith("canary")
            self.world.crash(victim)
            if canary and calm and lives(victim) and victim.meta.created_at >= (waiting.started_at if waiting else 0):
                self.world.wait(2)
                assert record.promoted is None, "canary: its failure has caused no rollback"
        self.world.wait(pause)

    @rule(gap_s=st.sampled_from([0, 2, 70]), old_release=st.booleans(), pause=pauses)
    def change_leader(self, gap_s: float, old_release: bool, pause: float) -> None:
        self.world.depose()
        self.world.wait(0.001)
        for name in self.file if old_release else ():
            self._write_as_old_leader(name)
        self.world.wait(gap_s)
        self._disturb()
        for record in self.oracle.records.values():  # what a command has caused may only happen now
            if self.oracle.now - record.commanded_at < gap_s + 2:
                record.commanded_at = self.oracle.now
        self.world.elect()
        self.world.wait(pause)

    def _write_as_old_leader(self, name: str) -> None:
        """A leader of 0.1.0 drops the fields that it does not know. Left out: states that it cannot represent."""
        service, record, tasks = self.world.service(name), self.oracle.records[name], self.world.tasks(name)
        spec, status = service.spec, service.update_status
        images = {image_of(task) for task in tasks if task.desired_state <= TaskState.RUNNING}
        if record.promoted is not None:
            waits = status is not None and status.state == "updating" and CANARY in spec.labels
            if not waits or images - {image(spec), image(record.promoted)}:
                return
            record.count = max(int(spec.labels[CANARY]), record.count)
        elif keeps_running(spec) and (images - {image(spec)} or (status is not None and status.state in UNDER_WAY)):
            return
        if PROMOTE in self.file[name].labels and self.file[name].labels[PROMOTE] != spec.labels.get(PROMOTE):
            return
        if is_scheduled(spec) and spec.mode.replicated is not None:  # the spec has the run's size in a mixed swarm
            return
        witnesses = {(task.slot, task.meta.created_at) for task in tasks}
        record.homes = {slot: home for slot, home in record.homes.items() if (slot, home[0]) in witnesses}
        # Without the state, only the time of the last change tells which runs are over. The clock may have gone back.
        record.times = [time for time in record.times if time * MINUTE_NS <= service.meta.updated_at]
        record.schedule_since = self.oracle.now
        record.awaits_command = False
        self.world.drop_state(name)

    @rule(seconds=st.sampled_from([-90, -5, 40, 150]), pause=pauses)
    def jump_clock(self, seconds: int, pause: float) -> None:
        self.world.clock.offset_s += seconds
        self.oracle.jumped_at = self.oracle.now + max(-seconds, 0) + max(self.oracle.jumped_at - self.oracle.now, 0)
        self._disturb()
        if seconds > 0:  # deadlines come nearer
            self.oracle.unfit_since = {node: since - seconds for node, since in self.oracle.unfit_since.items()}
        self.world.wait(pause)

    @rule(percent=st.sampled_from([100, 5, 50]), seconds=st.sampled_from([20, 70, 330]))
    def let_time_pass(self, percent: int, seconds: float) -> None:
        self.world.cpu_percent = percent
        self.world.wait(seconds)

    @invariant()
    def due_runs_have_started(self) -> None:
        self.oracle.check_due_runs()

    # --- the end ------------------------------------------------------------------------------------------------

    def teardown(self) -> None:
        try:
            if sys.exc_info()[0] is None and self.file:
                self._unblock()
                self._converge()
        finally:
            self.world.close()

    def _unblock(self) -> None:
        """Removes each obstacle with the smallest command, so that a service is not repaired by accident."""
        self.world.cpu_percent = 50
        for node_id, host in self.world.hosts.items():
            self._update_node(node_id, availability="active", labels={"pool": "a"})
            if not host.connected:
                self.world.return_node(node_id)
        for _ in range(2):  # a late rollback may bring an obstacle back
            for name in self.file:
                self._repair(name)
            self.world.wait(20)

    def _repair(self, name: str) -> None:
        def change(spec: ServiceSpec) -> ServiceSpec:
            placement = spec.task_template.placement
            if image(spec).startswith("bad") or (placement is not None and specs.TYPO in placement.constraints):
                spec = specs.with_image(specs.with_constraint(spec, ""), f"good:{next(self.numbers)}")
            after = spec.labels.get("shoal.after")
            if after == "typo" or (after and not keeps_running(self.file["app_a"])):
                spec = specs.with_label(spec, "shoal.after", None)
            return spec

        service = self._quiet(name)
        paused = service.update_status is not None and "paused" in service.update_status.state
        if paused or change(service.spec) != service.spec:
            self._update(name, change)
        if self.oracle.records[name].promoted is not None:
            token = f"last{next(self.numbers)}"
            self._update(name, lambda spec: specs.with_label(spec, PROMOTE, token), promotes=True)

    def _converge(self) -> None:
        deadline = max(self.oracle.now, self.oracle.jumped_at) + CONVERGE_S
        while missing := self.oracle.unconverged():
            assert self.oracle.now < deadline, f"convergence: {missing}"
            self.world.wait(20)
            self.oracle.check_due_runs()
        for name, record in self.oracle.records.items():
            self.oracle.check_run(self.world.service(name), record)


def _is_repeatable(service: Service) -> bool:
    """As in Docker, the same spec runs a job again, resumes a paused update, and counts without `shoal.*` labels."""
    spec, status = service.spec, service.update_status
    if is_scheduled(spec):
        return True
    labelled = any(name.startswith("shoal.") for name in spec.labels)
    return labelled and not spec.mode.is_job and not (status is not None and "paused" in status.state)
