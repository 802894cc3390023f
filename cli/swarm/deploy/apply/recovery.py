"""Restores the services that have to return after a deployment has failed."""

import contextlib
from collections.abc import Collection

from msgspec.structs import replace

from api.client.client import Client
from api.errors import ShoalError
from api.rules.rollout.reasons import Code, Line
from api.rules.rollout.state import Fail, Observations
from api.types.labels import AFTER
from api.types.mountsharing import has_writable_data
from api.types.stacks import Result, StackHistory
from api.types.swarm import ServiceSpec
from cli import output
from cli.swarm.deploy.apply.driver import Driver
from cli.swarm.deploy.apply.explain import explain
from cli.swarm.deploy.apply.failure import Explained, describe_failed_restoration, indent, list_lines
from cli.swarm.deploy.apply.handover import has_started
from cli.swarm.deploy.apply.interruptions import has_left_data, undo_interrupted
from cli.swarm.deploy.apply.leftstate import find_updated
from cli.swarm.deploy.apply.prepare import wait_for_jobs
from cli.swarm.deploy.apply.readback import changes_by_others
from cli.swarm.deploy.apply.rollout import Rollout
from cli.swarm.deploy.apply.submit import Submitter
from cli.swarm.deploy.apply.terms import Scope
from cli.swarm.deploy.lock import Lock, history_of
from cli.swarm.deploy.model import mounts_of
from cli.swarm.deploy.options import Options
from cli.swarm.deploy.plan import replacement
from cli.swarm.deploy.plan.plan import Plan
from cli.swarm.deploy.plan.planner import Planner
from cli.swarm.deploy.plan.revert import is_migration, specs_before_deployment
from cli.swarm.deploy.plan.specstack import build_stack
from cli.swarm.deploy.progress import is_listening
from cli.swarm.deploy.selection import select_services, with_dependencies
from cli.swarm.deploy.swarm import services_of


class Recovery:
    """Each restoration is planned and rolled out like a deployment, under the lock of the one that has failed. The
    public methods return a report."""

    def __init__(
        self, client: Client, lock: Lock, planner: Planner, options: Options, failed: Rollout, before: StackHistory
    ) -> None:
        self._client, self._lock, self._planner, self._options = client, lock, planner, options
        self._failed, self._plan, self._name, self._before = failed, failed.plan, failed.plan.stack.name, before
        self._restored: set[str] = set()
        self._kept: list[str] = []
        self._on_taken_data: set[str] = set()
        """The removed services and their successors, if those have started on the data."""
        self.left: dict[str, Code] = {}
        """By service, why a restoration has left it as it is."""

    def restore_all(self, failure: Fail) -> tuple[Result, list[Line]]:
        """For `--atomic`."""
        output.note(f"the deployment failed: restoring {self._name}")
        earlier, notes = undo_interrupted(self._before)
        report = list(map(Line, notes))
        if earlier.present != self._before.present:
            output.note("that includes the changes of the interrupted deployment before it")
        try:
            starting = self._find_interrupted_starts(earlier)
            report += [self._leave(name, Code.STILL_STARTING) for name in starting]
            kept = self._restore(failure, earlier, untouched=starting)
        except ShoalError as again:
            self.left = dict.fromkeys(self._plan.changed | self._failed.removed, Code.RESTORATION_FAILED) | self.left
            return Result.FAILED, describe_failed_restoration(self._name, list_lines(again))
        report += [line for lines in kept.values() for line in lines]
        jobs = self._restore_values_of_jobs() if self._plan.stack.is_patch else []
        restored = f"was restored, apart from {'data' if self._plan.stack.is_patch else 'jobs and data'}"
        if report:
            return Result.FAILED, [*report, *jobs, Line(f"the rest of {self._name} {restored}")]
        return Result.REVERTED, [*jobs, Line(f"{self._name} {restored}")]

    def _restore_values_of_jobs(self) -> list[Line]:
        """After a failed `shoal env set`, a job would keep the rejected value for its next run. An update runs a job,
        but this is the same program with the values that it had. It comes last, so that no service waits for it."""
        sent = {name: spec for name, spec in self._failed.submitted.items() if is_migration(spec)}
        if not sent:
            return []
        try:
            current = services_of(self._client, self._name)
            earlier = {spec.name: spec for spec in self._before.present}
            jobs = {
                name
                for name in sent.keys() & current.keys() & earlier.keys()
                if not changes_by_others(current[name], self._plan.current[name], sent[name])
            }
            specs = []
            for spec in history_of(self._client, self._name).present:
                labels = earlier.get(spec.name, spec).labels
                # The restoration has ended each wait for a job that had failed.
                waits = {AFTER: labels[AFTER]} if AFTER in labels else {}
                specs.append(earlier[spec.name] if spec.name in jobs else replace(spec, labels=spec.labels | waits))
            waiting = {
                spec.name
                for spec in specs
                if spec.name in current and spec.labels.get(AFTER) != current[spec.name].spec.labels.get(AFTER)
            }
            whole = replace(build_stack(self._name, specs, specs), is_patch=True, is_rollback=True)
            plan = self._planner.plan(select_services(whole, jobs | waiting), current, [], is_restore=True)
            self._lock.confirm()
            self._roll_out(plan)
        except ShoalError as error:
            return [
                Line(f"the run of {', '.join(sorted(sent))} with the earlier values has failed"),
                *indent(list_lines(error)),
            ]
        return [Line(f"{name}: has run again with the earlier values") for name in sorted(jobs - plan.stopped)]

    def restore_some(self, failure: Fail, *, settles_removals: bool) -> list[Line]:
        """Rolls the services back that the failure names, as after a failed update."""
        report = self._settle_removals(failure) if settles_removals and not failure.addresses else []
        earlier, _ = undo_interrupted(self._before)
        # What an interrupted deployment has changed returns too, unless `undo_interrupted` has had to leave it.
        unchanged = {spec.name for spec in self._before.present if spec in earlier.present}
        named = set(failure.restoration.returning or ())
        returning = named - (unchanged - {*self._plan.changed, *self._plan.removed_names})
        self.left |= dict.fromkeys(named - returning, Code.LEFT_DATA)
        if not returning:
            return report
        listed = ", ".join(sorted(returning))
        output.note(f"the deployment failed: restoring {listed}")
        try:
            kept = self._restore(failure, earlier, untouched={*self._plan.current, *self._plan.changed} - returning)
        except ShoalError as again:
            self.left |= dict.fromkeys(returning, Code.RESTORATION_FAILED)
            return [*report, *describe_failed_restoration(listed, list_lines(again))]
        self._restored |= returning - kept.keys()
        report += [Line(f"{name}: rolled back") for name in sorted(returning - kept.keys())]
        return [*report, *(line for lines in kept.values() for line in lines)]

    def observe(self, restorable: Collection[str]) -> Observations:
        """Reads which of these services still have their change. Raises ShoalError."""
        plan = self._plan
        self._kept = [name for name in find_updated(self._client, self._failed) if name in plan.current]
        created = self._failed.submitted.keys() - plan.current.keys()
        undone = {*plan.changed, *plan.removed_names} - {*self._kept, *created, *self._failed.removed}
        # A start may have ended by now, so such a service gets another chance.
        settled = {name for name, code in self.left.items() if code is not Code.STILL_STARTING}
        return Observations(
            restorable=frozenset(restorable) - undone - settled - self._restored - self._on_taken_data,
            has_restored=bool(self._restored or undone & self._failed.submitted.keys()),
        )

    def describe_kept(self) -> list[Line]:
        """Names the services that keep their new version beside the old ones. A rollback runs no job again."""
        kept = [name for name in self._kept if not is_migration(self._plan.current[name].spec)]
        if self._plan.stack.is_rollback or not kept:
            return []
        return [Line(f"have the new version: {', '.join(kept)}. To go back, run shoal rollback {self._name}")]

    def _settle_removals(self, failure: Fail) -> list[Line]:
        """After a failed rollout: decides on the services that it has removed or was to remove."""
        report = []
        if self._planner.successions:
            try:
                report = self._undo_handovers(failure.restoration.ready)
            except ShoalError as again:
                self._on_taken_data.update(self._plan.removed_names)
                report = describe_failed_restoration(f"the removed services of {self._name}", list_lines(again))
        # The old web service may call a service that has returned, and the new one its missing successor.
        if not report:
            self._remove_replaced(failure.steady)
        if staying := [name for name in self._plan.removed_last if name not in self._failed.removed]:
            return [Line(f"not removed: {', '.join(staying)}"), *report]
        return report

    def _undo_handovers(self, ready: Collection[str]) -> list[Line]:
        """After a failure: a service that was removed for successors returns, unless one of them is ready or has
        started on its data: a database may have upgraded its files. All others stay as they are."""
        current = services_of(self._client, self._name)
        returning, unstarted = set(), set()
        for removed, (_, successors) in self._planner.successions.items():
            names = [service.spec.name for service in successors]
            started = any(has_started(self._client, name, self._name, self._plan.taken_over[name]) for name in names)
            if started:
                self._on_taken_data.update([removed, *names])
            if removed not in current and not started and set(ready).isdisjoint(names):
                returning.add(removed)
                unstarted.update(names)
        report = [
            Line(f"{name} was removed, and is not restored. shoal rollback {self._name} brings it back")
            for name in sorted(self._planner.successions.keys() - current.keys() - returning)
            if not set(ready).issuperset(service.spec.name for service in self._planner.successions[name].successors)
        ]
        if not returning:
            return report
        listed = ", ".join(sorted(returning))
        output.note(f"the deployment failed: restoring {listed}")
        self._lock.confirm()
        specs = [spec for spec in self._specs_of(self._before, returning) if spec.name in returning | unstarted]
        self._roll_out(self._planner.plan_return(specs, current, (), current.keys() - unstarted, is_restore=True))
        restored = [Line(f"{name} was restored, because its successor is not ready") for name in sorted(returning)]
        return [*restored, *report]

    def _remove_replaced(self, steady: frozenset[str]) -> None:
        """After another service has failed: an old web service must not keep the requests of a healthy successor, since
        what it calls may be gone."""
        replaced = []
        for name in sorted(self._plan.priorities.keys() - self._failed.removed):
            successors = replacement.services_on_routes_of(self._plan.current[name].spec, self._plan.stack)
            if steady.issuperset(service.spec.name for service in successors):
                replaced.append(name)
        with contextlib.suppress(ShoalError):  # the report names them as not removed
            self._failed.remove(replaced)

    def _roll_out(self, plan: Plan) -> None:
        """Raises ShoalError if that fails too."""
        rollout = Rollout(self._client, Submitter(self._client, plan, self._lock.confirm, self._options))
        driver = Driver(self._client, rollout, Scope(plan).list_terms(self._options.timeout, None))
        verdict = driver.start(detaches=self._options.detach)
        if isinstance(verdict, Fail):
            raise Explained(explain(self._client, driver, verdict.reasons))
        output.warn(*rollout.list_warnings())
        self._restored.update(plan.changed, plan.removed_names)

    def _find_interrupted_starts(self, earlier: StackHistory) -> list[str]:
        """Returns the services that only an interrupted deployment has changed, and that may still be migrating their
        data. Their earlier version must not start on those files."""
        names = []
        for spec in self._before.present:
            is_interrupted = spec not in earlier.present and spec.name not in self._failed.submitted
            if is_interrupted and has_writable_data(mounts_of(spec)) and not is_listening(self._client, spec.name):
                names.append(spec.name)
        return names

    def _restore(self, failure: Fail, before: StackHistory, untouched: Collection[str]) -> dict[str, list[Line]]:
        """Undoes only the deployment's own changes. A service that another command has changed too stays as it is,
        because its earlier spec could remove a protection. Returns a report on each one that keeps the new version."""
        self._lock.confirm()
        current = services_of(self._client, self._name)
        exempt = {*untouched, *self._failed.removed.intersection(failure.restoration.left_starting)}
        scaled = set()
        report: dict[str, list[Line]] = {}
        for name, service in current.items():
            if name in untouched:
                continue
            planned_from, submitted = self._plan.current.get(name), self._failed.submitted.get(name)
            changes = changes_by_others(service, planned_from, submitted)
            created_by_others = planned_from is None and name not in self._plan.changed
            if changes or created_by_others:
                exempt.add(name)
            if changes and submitted is not None:
                report[name] = [self._leave(name, Code.CHANGED_BY_OTHERS), *(Line("", line) for line in changes)]
            elif name in failure.restoration.left_starting and submitted is not None:
                exempt.add(name)
                report[name] = [self._leave(name, Code.STILL_STARTING)]
            elif (
                planned_from is not None
                and name in failure.restoration.serving
                and has_left_data(planned_from.spec, service.spec)
            ):
                exempt.add(name)
                report[name] = [self._leave(name, Code.LEFT_DATA)]
            known = [planned_from.spec if planned_from is not None else None, submitted]
            if service.spec.mode not in [spec.mode for spec in known if spec is not None]:
                scaled.add(name)
        # A service that keeps its new version needs the services that were created for it.
        needed = with_dependencies(self._plan.stack, exempt & self._failed.submitted.keys())
        for name in sorted((needed & current.keys()) - self._plan.current.keys() - exempt):
            exempt.add(name)
            self.left[name] = Code.NEEDED
            report[name] = [Line(f"{name}: was not removed, because {Code.NEEDED.value}")]
        specs = self._specs_of(before, self._plan.current.keys() - exempt)
        restore = self._planner.plan_return(specs, current, scaled, exempt, is_restore=True)
        wait_for_jobs(self._client, restore, self._options.timeout)
        self._roll_out(restore)
        self.left = {name: code for name, code in self.left.items() if name not in self._restored}
        return report

    def _leave(self, name: str, code: Code) -> Line:
        self.left[name] = code
        return Line(Code.STAYS.value.format(service=name, why=code.value))

    def _specs_of(self, before: StackHistory, restored: Collection[str]) -> list[ServiceSpec]:
        specs, ended = specs_before_deployment(before, history_of(self._client, self._name).present)
        for name in ended:
            if name in restored:
                output.note(f"{name}: is rolled back to its promoted version, without the canary that was waiting")
        return specs
