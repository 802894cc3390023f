"""Restores the services that have to return after a deployment has failed."""

from __future__ import annotations

from collections.abc import Collection
from typing import Final

from api.client.client import Client
from api.errors import ShoalError
from api.types.mountsharing import has_writable_data
from api.types.stacks import Result, StackHistory
from api.types.swarm import ServiceSpec
from cli import output
from cli.swarm.deploy.apply.executor import Executor
from cli.swarm.deploy.apply.handover import has_started
from cli.swarm.deploy.apply.interruptions import has_left_data, undo_interrupted
from cli.swarm.deploy.apply.progress import is_listening
from cli.swarm.deploy.apply.readback import changes_by_others
from cli.swarm.deploy.lock import Lock, history_of
from cli.swarm.deploy.model import mounts_of
from cli.swarm.deploy.plan import replacement
from cli.swarm.deploy.plan.changes import Changes
from cli.swarm.deploy.plan.planner import Planner
from cli.swarm.deploy.plan.revert import specs_before_deployment
from cli.swarm.deploy.selection import with_dependencies
from cli.swarm.deploy.swarm import services_of

RESTORATION_FAILED: Final = "its restoration has failed"
STILL_STARTING: Final = "it is still starting"


class Recovery:
    """Each restore is planned and rolled out like a deployment, under the lock of the one that has failed."""

    def __init__(self, client: Client, name: str, lock: Lock, planner: Planner, executor: Executor) -> None:
        self._client = client
        self._name = name
        self._lock = lock
        self._planner = planner
        self._executor = executor
        self.restored: set[str] = set()
        self.reasons: dict[str, str] = {}
        """By service, why a restoration has left it as it is."""

    def restore_all(self, failed: Changes, before: StackHistory) -> tuple[Result, list[str]]:
        """For `--atomic`. Also returns a report."""
        output.note(f"the deployment failed: restoring {self._name}")
        earlier, report = undo_interrupted(before)
        if earlier.present != before.present:
            output.note("that includes the changes of the interrupted deployment before it")
        try:
            starting = self._find_interrupted_starts(failed, before, earlier)
            report += [self._leave(name, STILL_STARTING) for name in starting]
            kept = self._restore(failed, earlier, untouched=starting)
        except ShoalError as again:
            self.reasons = dict.fromkeys(failed.changed, RESTORATION_FAILED) | self.reasons
            return Result.FAILED, [f"failed to restore {self._name}: {again.message}"]
        report += [line for lines in kept.values() for line in lines]
        if report:
            lines = [*report, f"the rest of {self._name} was restored, apart from jobs and data"]
            return Result.FAILED, list(map(output.make_printable, lines))
        return Result.REVERTED, [f"{self._name} was restored, apart from jobs and data"]

    def restore_some(self, failed: Changes, before: StackHistory, returning: set[str]) -> list[str]:
        """After a broken address or a late crash: rolls back as after a failed update. Returns a report."""
        earlier, _ = undo_interrupted(before)
        # What an interrupted deployment has changed returns too, unless `undo_interrupted` has had to leave it.
        unchanged = {spec.name for spec in before.present if spec in earlier.present}
        returning = returning - (unchanged - {*failed.changed, *failed.removed_names})
        if not returning:
            return []
        listed = ", ".join(sorted(returning))
        output.note(f"the deployment failed: restoring {listed}")
        try:
            kept = self._restore(failed, earlier, untouched={*failed.current, *failed.changed} - returning)
        except ShoalError as again:
            self.reasons |= dict.fromkeys(returning, RESTORATION_FAILED)
            return [f"failed to restore {listed}: {again.message}"]
        restored = sorted(returning - kept.keys())
        report = [line for lines in kept.values() for line in lines]
        return [*(f"{name}: rolled back" for name in restored), *map(output.make_printable, report)]

    def settle_removals(self, failed: Changes, before: StackHistory) -> list[str]:
        """After a failed rollout: decides on the services that it has removed or was to remove. Returns a report."""
        report = []
        if self._planner.successions:
            try:
                report = self._undo_handovers(failed, before)
            except ShoalError as again:
                report = [f"failed to restore the removed services of {self._name}: {again.message}"]
        # The old web service may call a service that has returned, and the new one its missing successor.
        replaced = set() if report else self._remove_replaced(failed)
        if staying := [name for name in failed.removed_last if name not in replaced]:
            return [f"not removed: {', '.join(staying)}", *report]
        return report

    def _undo_handovers(self, failed: Changes, before: StackHistory) -> list[str]:
        """After a failure: a service that was removed for successors returns, unless one of them is ready or has
        started on its data: a database may have upgraded its files. All others stay as they are. Returns a report."""
        current = services_of(self._client, self._name)
        returning, unstarted = set(), set()
        for removed, (_, successors) in self._planner.successions.items():
            names = [service.spec.name for service in successors]
            started = any(has_started(self._client, name, self._name, failed.taken_over[name]) for name in names)
            if removed not in current and not started and failed.ready.isdisjoint(names):
                returning.add(removed)
                unstarted.update(names)
        report = [
            f"{name} was removed, and is not restored. shoal rollback {self._name} brings it back"
            for name in sorted(self._planner.successions.keys() - current.keys() - returning)
            if not failed.ready.issuperset(service.spec.name for service in self._planner.successions[name].successors)
        ]
        if not returning:
            return report
        listed = ", ".join(sorted(returning))
        output.note(f"the deployment failed: restoring {listed}")
        self._lock.confirm()
        specs = [spec for spec in self._specs_of(before, returning) if spec.name in returning | unstarted]
        self._executor.roll_out(
            self._planner.plan_return(specs, current, (), current.keys() - unstarted, is_restore=True)
        )
        self.restored.update(returning)
        return [*(f"{name} was restored, because its successor is not ready" for name in sorted(returning)), *report]

    def _remove_replaced(self, failed: Changes) -> set[str]:
        """After another service has failed: an old web service must not keep the requests of a healthy successor, since
        what it calls may be gone. Returns the names of the removed ones."""
        replaced = set()
        for name in failed.priorities:
            successors = replacement.services_on_routes_of(failed.current[name].spec, failed.stack)
            if failed.steady.issuperset(service.spec.name for service in successors):
                replaced.add(name)
        try:
            if replaced:
                self._lock.confirm()
                failed.remove(sorted(replaced))
        except ShoalError:  # the report names them as not removed
            return set()
        return replaced

    def _find_interrupted_starts(self, failed: Changes, before: StackHistory, earlier: StackHistory) -> list[str]:
        """Returns the services that only an interrupted deployment has changed, and that may still be migrating their
        data. Their earlier version must not start on those files."""
        names = []
        for spec in before.present:
            is_interrupted = spec not in earlier.present and spec.name not in failed.submitted
            if is_interrupted and has_writable_data(mounts_of(spec)) and not is_listening(self._client, spec.name):
                names.append(spec.name)
        return names

    def _restore(self, failed: Changes, before: StackHistory, untouched: Collection[str] = ()) -> dict[str, list[str]]:
        """Undoes only the deployment's own changes. A service that another command has changed too stays as it is,
        because its earlier spec could remove a protection. Returns a report on each one that keeps the new version."""
        self._lock.confirm()
        current = services_of(self._client, self._name)
        exempt = set(untouched)
        scaled = set()
        report: dict[str, list[str]] = {}
        for name, service in current.items():
            if name in untouched:
                continue
            planned_from, submitted = failed.current.get(name), failed.submitted.get(name)
            changes = changes_by_others(service, planned_from, submitted)
            created_by_others = planned_from is None and name not in failed.changed
            if changes or created_by_others:
                exempt.add(name)
            if changes and submitted is not None:
                report[name] = [self._leave(name, "another command has changed it"), *changes]
            elif name in failed.left_starting and submitted is not None:
                exempt.add(name)
                report[name] = [self._leave(name, STILL_STARTING)]
            elif planned_from is not None and name in failed.serving and has_left_data(planned_from.spec, service.spec):
                exempt.add(name)
                report[name] = [self._leave(name, "its earlier data lacks what it has written since")]
            known = [planned_from.spec if planned_from is not None else None, submitted]
            if service.spec.mode not in [spec.mode for spec in known if spec is not None]:
                scaled.add(name)
        # A service that keeps its new version needs the services that were created for it.
        needed = with_dependencies(failed.stack, exempt & failed.submitted.keys())
        for name in sorted((needed & current.keys()) - failed.current.keys() - exempt):
            exempt.add(name)
            report[name] = [f"{name}: was not removed, because a service that was not restored depends on it"]
        specs = self._specs_of(before, failed.current.keys() - exempt)
        restore = self._planner.plan_return(specs, current, scaled, exempt, is_restore=True)
        self._executor.wait_for_jobs(restore)
        self._executor.roll_out(restore)
        self.restored.update(restore.changed, restore.removed_names)
        return report

    def _leave(self, name: str, reason: str) -> str:
        """Returns the line for the report."""
        self.reasons[name] = reason
        return f"{name}: was not restored, because {reason}"

    def _specs_of(self, before: StackHistory, restored: Collection[str]) -> list[ServiceSpec]:
        specs, ended = specs_before_deployment(before, history_of(self._client, self._name).present)
        for name in ended:
            if name in restored:
                output.note(f"{name}: returns to its promoted version, without the canary that was waiting")
        return specs
