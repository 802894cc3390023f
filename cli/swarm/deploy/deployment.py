"""The steps that deployments and rollbacks share, from the placement to the clean-up."""

from __future__ import annotations

import argparse
import contextlib
import os
import sys
from collections.abc import Collection, Iterable, Mapping, Sequence
from functools import partial
from typing import Final

from api.client.client import Client
from api.errors import Cancelled, Conflict, InvalidArgument, NotInSwarm, ShoalError
from api.rules import confirmedplan
from api.types.dataplan import DataPlan, DataRequest, DataService, RefusalCode
from api.types.labels import CANARY
from api.types.mountsharing import has_writable_data
from api.types.stacks import Result, ResultBody, RevisionBody, SetVariable, StackHistory
from api.types.swarm import PinnedImage, ServiceSpec
from api.types.swarm_views import TaskView
from api.types.system import SystemInfo
from api.types.volumelocations import Location, Locations
from api.types.volumeviews import Images
from cli import output, prompt
from cli.parser import Parser
from cli.progress import Progress
from cli.swarm.common.polling import Poll
from cli.swarm.common.retry import retried
from cli.swarm.common.services import tasks_of
from cli.swarm.deploy.apply import addresses, leftstate
from cli.swarm.deploy.apply.handover import has_started
from cli.swarm.deploy.apply.interruptions import find_unsettled, has_left_data, undo_interrupted
from cli.swarm.deploy.apply.readback import changes_by_others
from cli.swarm.deploy.apply.rollout import CONTINUES, Rollout
from cli.swarm.deploy.apply.sitecheck import SiteBroken, SiteCheck, is_listening
from cli.swarm.deploy.apply.verdict import ALLOW_BROKEN
from cli.swarm.deploy.lock import Lock, history_of
from cli.swarm.deploy.model import IMAGE_ID, Stack, StackService, mounts_of
from cli.swarm.deploy.notes import digest, grouped
from cli.swarm.deploy.plan import dataplan, plantext, replacement, withdrawals
from cli.swarm.deploy.plan.changes import Changes, remove_old_versions
from cli.swarm.deploy.plan.revert import Present, Revert, before_deployment, is_migration, with_present_protection
from cli.swarm.deploy.plan.withdrawals import Withdrawal
from cli.swarm.deploy.selection import with_dependencies
from cli.swarm.deploy.swarm import Deployed, services_of
from cli.swarm.deploy.translate import images

TIMEOUT_S: Final = 600
POLL_S: Final = 0.5
_ACTIVE: Final = ("assigned", "accepted", "preparing", "starting", "running")
"""Not `ready`: a job that fails again and again waits in that state."""


def add_arguments(parser: Parser) -> None:
    add = parser.add_argument
    add("--dry-run", action="store_true", help="show the plan, but leave the stack unchanged")
    add("--show-values", action="store_true", help="also print the values of variables and arguments in the plan")
    add("--with-registry-auth", action="store_true", help="store your registry logins in the swarm, for nodes to pull")
    dataplan.add_arguments(parser)
    add(ALLOW_BROKEN, action="store_true", help="do not fail if a URL or port that worked gives an error or is closed")
    add("--ignore-majority", action="store_true", help="update members of a replicated service, however few serve")
    add("-y", "--yes", action="store_true", help="do not ask before a host name or port that works is taken away")
    add("-d", "--detach", action="store_true", help="do not wait, except before a service takes over data")
    add(
        "--timeout",
        type=int,
        default=TIMEOUT_S,
        metavar="SECONDS",
        help=f"time limit for the rollout, and for each wait before it (default {TIMEOUT_S})",
    )
    parser.add_target()


def manager_info(client: Client, given: argparse.Namespace) -> SystemInfo:
    """Also checks the arguments."""
    if given.timeout <= 0:
        raise InvalidArgument(f"invalid --timeout {given.timeout}: it must be at least 1 second")
    info = client.get("/info", SystemInfo)
    if not info.swarm.control_available or info.swarm.cluster is None:
        raise NotInSwarm(
            f"cannot deploy: {client.target.name} is not a swarm manager. Run docker swarm init, or use a manager"
        )
    return info


def refusal(reason: str, entries: Iterable[str], advice: str = "") -> InvalidArgument:
    lines = [f"nothing was deployed{reason}:", *(f"  {entry}" for entry in grouped(entries)), advice]
    return InvalidArgument("\n".join(map(output.printable, filter(None, lines))))


class Deployment:
    """Of one stack, while its lock is held."""

    def __init__(self, client: Client, name: str, lock: Lock, given: argparse.Namespace) -> None:
        self._client, self._name, self._lock, self._given = client, name, lock, given
        self.rollback_to = 0
        """The revision to which it returns."""
        self._data_request = DataRequest()
        self.notes: list[str] = []
        """About what this deployment does. Printed together with the next ones, before the plan."""
        self.standing_notes: list[str] = []
        """About the file or the swarm. Their cause lasts, so they are not repeated."""
        self.known_warnings: set[str] | None = None
        """The digests of those of the last deployment. None: no file is deployed."""
        self.warnings: list[str] | None = None
        """The digests to store with this one."""
        self.variables: list[SetVariable] | None = None
        """Likewise. None: no file is deployed."""
        self._withdrawals: list[Withdrawal] = []
        self._locations: list[Location] = []
        """Those to which the services of the last plan refer."""
        self._successions: dict[str, replacement.Succession] = {}
        """By name, the services that the last plan removes to make way for others."""

    def plan(
        self,
        stack: Stack,
        current: Mapping[str, Deployed],
        removed: Sequence[str],
        removed_last: Sequence[str] = (),
        *,
        orphans: Sequence[str] = (),
        is_restore: bool = False,
    ) -> Changes:
        """Places the services, and prints the plan. Raises ShoalError if any part of it cannot be carried out.

        `removed`: the services that may be removed before the rollout. `orphans`: the present services that are not in
        the file, whether they are removed or not. `is_restore`: it undoes a deployment that has just failed.
        """
        try:
            data = self._plan_data(
                stack, sorted({*orphans, *removed, *removed_last}), [*removed, *removed_last], is_restore=is_restore
            )
            heirs = dataplan.heirs(data, stack)
            first, last = self._order_removals(stack, current, heirs, removed, removed_last, is_restore=is_restore)
            self._refuse_data(data, stack, dataplan.order_handovers(data, stack, current))
            changes, refusals = self._checked_changes(stack, current, first, last)
            if refusals:
                early = replacement.refused_together(stack, current, [name for name in last if name in removed])
                if early:
                    self._successions |= early
                    last = [name for name in last if name not in early]
                    changes, refusals = self._checked_changes(stack, current, [*first, *early], last)
            if changes.lines:
                changes.lines += [line for service in stack.services for line in service.plan_lines]
                changes.lines += plantext.merge_node_lines(data.lines)
            for service in stack.services:
                changes.taken_over[service.spec.name] = set(data.gained.get(service.spec.name, ()))
                changes.givers[service.spec.name] = dataplan.givers(data, stack, service.spec.name)
            if not is_restore:
                present = {name: service.spec for name, service in current.items()}
                self._withdrawals = withdrawals.find(present, changes.changed_specs(), changes.removed_names)
                changes.lines += [withdrawal.plan_line for withdrawal in self._withdrawals]
                self._require_successor_images(current)
                self._note_outages(stack, current, set(orphans) - set(changes.removed_names))
                self.notes += replacement.skipped_canaries(stack, current, sorted(changes.removed_names))
            self.standing_notes += changes.notes
        finally:
            self._warn()
        for line in changes.lines:
            output.say(line)
        if refusals:
            raise refusal("", refusals)
        return changes

    def _warn(self) -> None:
        standing, known = list(filter(None, self.standing_notes)), self.known_warnings
        if known is not None:
            self.warnings = sorted({*(self.warnings or ()), *map(digest, standing)})
        output.warn(*grouped([*(note for note in standing if digest(note) not in (known or ())), *self.notes]))
        self.notes, self.standing_notes, self.known_warnings = [], [], None

    def _plan_data(self, stack: Stack, leaving: list[str], removed: list[str], *, is_restore: bool) -> DataPlan:
        """Asks the managers, and puts their placement into the specs."""
        self._data_request = DataRequest(
            services=[
                DataService(spec=found.spec, project_paths=found.project_paths, external_volumes=found.external_volumes)
                for found in stack.services
            ],
            unselected=stack.unselected,
            leaving=leaving,
            removed=removed,
            rollback_to=self.rollback_to,
            is_restore=is_restore,
            allow_empty=self._given.allow_empty_volumes,
            allow_empty_volumes=self._given.empty_volumes,
        )
        data = dataplan.ask(self._client, stack, self._data_request)
        if self._given.return_to_data:
            self._data_request = dataplan.with_returns(self._data_request, data, self._given.return_to_data)
            data = dataplan.ask(self._client, stack, self._data_request)
        self._data_request.allow_empty_volumes = [*self._data_request.allow_empty_volumes, *data.harmless]
        dataplan.apply_placements(data, stack)
        self._locations = data.locations
        self.notes += [text for text in data.warnings if text not in data.standing]
        self.standing_notes += data.standing
        return data

    def _order_removals(
        self,
        stack: Stack,
        current: Mapping[str, Deployed],
        heirs: Mapping[str, list[StackService]],
        removed: Sequence[str],
        removed_last: Sequence[str],
        *,
        is_restore: bool,
    ) -> tuple[list[str], list[str]]:
        """The services to remove before the rollout, and after it."""
        names = [*removed, *removed_last]
        candidates = [name for name in names if name in removed or name in heirs or is_restore]
        self._successions = replacement.successions(stack, current, candidates, heirs)
        first = set(self._successions)
        for name in removed:
            spec = current[name].spec
            is_unused = replacement.is_periodic_or_job(spec) or replacement.has_lost_its_routes(spec, stack, current)
            is_replaced = bool(replacement.on_routes_of(spec, stack))
            # With --detach, nobody is left to remove it later.
            if is_unused or not replacement.keeps_serving(spec, stack) or is_restore or self._given.detach:
                first.add(name)
            if self._given.detach and is_replaced and not is_unused and name not in self._successions:
                self.notes.append(f"{name}: is removed at once because of --detach. Expect an outage")
        return [name for name in names if name in first], [name for name in names if name not in first]

    def _checked_changes(
        self, stack: Stack, current: Mapping[str, Deployed], first: Sequence[str], last: Sequence[str]
    ) -> tuple[Changes, list[str]]:
        """Also returns what the managers would refuse."""
        changes = Changes(self._client, stack, current, first, last)
        for name in last:
            if labels := replacement.outranking_labels(current[name].spec, stack, current):
                changes.priorities[name] = labels
        return changes, changes.check(show_values=self._given.show_values)

    def _note_outages(self, stack: Stack, current: Mapping[str, Deployed], staying: Collection[str]) -> None:
        """`staying`: the services that are not in the file, and are not removed."""
        for name, (reason, successors) in self._successions.items():
            listed = ", ".join(service.spec.name for service in successors)
            self.notes.append(f"{name}: is removed before {listed} can start, because {reason}. Expect an outage")
        for name in sorted(staying):
            if outranked := replacement.outranked(current[name].spec, stack):
                self.notes.append(f"{name}: has a higher priority, and gets the requests of {', '.join(outranked)}")

    def _require_successor_images(self, current: Mapping[str, Deployed]) -> None:
        """A service is removed before its successor exists, so its node cannot get the new image beforehand."""
        reasons = []
        for name, (_, successors) in self._successions.items():
            present = current[name].spec.task_template.container_spec.image
            for service in successors:
                container = service.spec.task_template.container_spec
                if service.build or IMAGE_ID in container.labels or container.image == present:
                    continue
                if reason := images.why_unavailable(self._client, container.image):
                    reasons.append(
                        f"{service.spec.name}: replaces {name}, but no node can get {container.image}: {reason}"
                    )
        if reasons:
            raise refusal("", reasons, "Check the image's name. If its registry needs a login, run docker login")

    def _undo_handovers(self, failed: Changes, before: StackHistory) -> list[str]:
        """After a failure: a service that was removed for successors returns, unless one of them is ready or has
        started on its data: a database may have upgraded its files. All others stay as they are. Returns a report."""
        current = services_of(self._client, self._name)
        returning, unstarted = set(), set()
        for removed, (_, successors) in self._successions.items():
            names = [service.spec.name for service in successors]
            started = any(has_started(self._client, name, self._name, failed.taken_over[name]) for name in names)
            if removed not in current and not started and failed.ready.isdisjoint(names):
                returning.add(removed)
                unstarted.update(names)
        report = [
            f"{name} was removed, and is not restored. {output.program} rollback {self._name} brings it back"
            for name in sorted(self._successions.keys() - current.keys() - returning)
            if not failed.ready.issuperset(service.spec.name for service in self._successions[name].successors)
        ]
        if not returning:
            return report
        listed = ", ".join(sorted(returning))
        output.note(f"the deployment failed: restoring {listed}")
        self._lock.confirm()
        specs = [spec for spec in self._specs_of(before, returning) if spec.name in returning | unstarted]
        self._roll_out(self._plan_return(specs, current, (), current.keys() - unstarted, is_restore=True))
        return [*(f"{name} was restored, because its successor is not ready" for name in sorted(returning)), *report]

    def _remove_replaced(self, failed: Changes) -> set[str]:
        """After another service has failed: an old web service must not keep the requests of a healthy successor, since
        what it calls may be gone. Returns the names of the removed ones."""
        replaced = set()
        for name in failed.priorities:
            successors = replacement.on_routes_of(failed.current[name].spec, failed.stack)
            if failed.steady.issuperset(service.spec.name for service in successors):
                replaced.add(name)
        try:
            if replaced:
                self._lock.confirm()
                failed.remove(sorted(replaced))
        except ShoalError:  # the report names them as not removed
            return set()
        return replaced

    def _refuse_data(self, data: DataPlan, stack: Stack, cycles: Sequence[str]) -> None:
        by_code = {code: [found for found in data.refusals if found.code is code] for code in RefusalCode}
        if writers := [*(found.text for found in by_code[RefusalCode.SECOND_WRITER]), *cycles]:
            raise refusal(", because data would get a second writer", writers)
        if by_code[RefusalCode.NO_NODE]:
            raise refusal("", [found.text for found in by_code[RefusalCode.NO_NODE]])
        risks = [f"{service.spec.name}: {text}" for service in stack.services for text in service.risks]
        if self._given.allow_empty_volumes:
            self.notes += [f"{risk} (ignored)" for risk in risks]
        elif risks or data.refusals:
            advice = dataplan.advice(data.refusals, has_other_risks=bool(risks))
            texts = [*(found.text for found in data.refusals), *risks]
            raise refusal(", because these services might start without their data", texts, advice)

    def plan_return(self, specs: Sequence[ServiceSpec], scaled: Collection[str] = ()) -> Changes:
        """To earlier specs of the whole stack. `scaled`: see `revert.Present`."""
        return self._plan_return(specs, services_of(self._client, self._name), scaled)

    def _plan_return(
        self,
        specs: Sequence[ServiceSpec],
        current: Mapping[str, Deployed],
        scaled: Collection[str],
        exempt: Collection[str] = (),
        *,
        is_restore: bool = False,
    ) -> Changes:
        """`exempt`: the services that keep their present specs."""
        tasks = {name: tasks_of(self._client, service.id) for name, service in current.items()}
        states = {name: [task.status.state for task in found] for name, found in tasks.items()}
        history = history_of(self._client, self._name)
        present = Present(
            specs={spec.name: spec for spec in history.present},
            running={name for name, task_states in states.items() if "running" in task_states},
            down={name for name, found in tasks.items() if _is_down(found)},
            completed={name for name, task_states in states.items() if task_states[-1:] == ["complete"]},
            scaled=scaled,
            changing={name for name, service in current.items() if _is_changing(service) and not is_restore},
            deployed=[revision.services for revision in history.revisions if revision.result == Result.SUCCEEDED],
        )
        specs = [spec for spec in specs if spec.name not in exempt]
        specs += [spec for name, spec in present.specs.items() if name in exempt]
        if is_restore:
            specs = with_present_protection(specs, present.specs)
        revert = Revert(self._name, specs, present)
        self.notes += revert.notes
        self._require_builds(revert.new_builds)
        return self.plan(revert.stack, current, revert.removed_first, revert.removed_last, is_restore=is_restore)

    def _require_builds(self, builds: Mapping[str, PinnedImage]) -> None:
        """`builds`: by service. No registry has them, so a task would be stopped for one that cannot start."""
        if not builds:
            return
        body = Images(images=sorted({image for build in builds.values() for image in build.images}))
        missing = set(self._client.post("/swarm/missing-images", Images, body).images)
        gone = [
            f"{name}: no node that is up has its image {build.id}"
            for name, build in builds.items()
            if missing >= set(build.images)
        ]
        if gone:
            raise refusal("", gone, "Deploy that version from the Compose file, which builds the image again")

    def carry_out(self, changes: Changes, revision: RevisionBody, *, atomic: bool = False) -> str:
        """Returns the last line for the user. Raises ShoalError if the deployment fails."""
        confirmed = os.environ.get(confirmedplan.VARIABLE)
        # With the specs before and after, because the lines hide values, and have no settings of a new service.
        replaced = [changes.current[name].spec for name in sorted(changes.changed & changes.current.keys())]
        plan = (self.rollback_to, changes.lines, replaced, changes.changed_specs())
        if self._given.dry_run:
            last_line = "dry run: nothing was deployed" if changes.lines else "nothing would change"
            return last_line if confirmed is None else f"{last_line}\n{confirmedplan.digest(plan)}"
        if confirmed is not None:
            confirmedplan.require(confirmed, plan, self._name)
        self._wait_for_jobs(changes)
        before = history_of(self._client, self._name)
        unsettled = [] if self.rollback_to else find_unsettled(before, changes.changed_specs())
        site = SiteCheck(self._client, changes, unsettled)
        has_verdict = site.has_verdict and not self._given.detach and not self._given.allow_broken_addresses
        asks = bool(self._withdrawals) and not self._given.yes and prompt.is_interactive()
        if has_verdict or asks:
            site.try_before()
        if asks:
            self._confirm_withdrawals(changes, site)
        if has_verdict:
            revision.worked = {name: address.service for name, address in site.working.items()}
        revision.services, revision.removed = changes.changed_specs(), changes.removed_names
        revision.rollback_to, revision.data = self.rollback_to, self._data_request
        revision.allow_closed_ports = self._given.allow_broken_addresses
        revision.ignore_majority = self._given.ignore_majority
        self._lock.begin(revision)
        try:
            rows = self._apply(changes, site if has_verdict else None, before, atomic=atomic)
        except KeyboardInterrupt:
            raise Cancelled(leftstate.describe_interruption(self._client, changes)) from None
        return self._conclude(changes, rows)

    def _confirm_withdrawals(self, changes: Changes, site: SiteCheck) -> None:
        """Two projects in directories of the same name are one stack, and a mistyped label removes a route. A service
        that `--prune` removes needs no second consent."""
        subjects = [
            withdrawal.subject
            for withdrawal in self._withdrawals
            if withdrawal.works(site.working.values()) and withdrawal.service not in changes.removed_names
        ]
        if subjects and not prompt.confirm(f"This takes away {', '.join(subjects)}, where {self._name} serves now."):
            raise Cancelled("nothing was deployed")

    def _apply(
        self, changes: Changes, site: SiteCheck | None, before: StackHistory, *, atomic: bool
    ) -> list[tuple[str, str]]:
        """Rolls out, and waits for the verdict. Returns `addresses.report`."""
        try:
            self._roll_out(changes, atomic=atomic)
            if self._given.detach:
                return []
            if site is not None:
                site.await_verdict(self._given.timeout)
            allows_refusals = self._given.allow_broken_addresses
            return addresses.report(self._client, changes.stack, changes.changed, allows_refusals=allows_refusals)
        except Cancelled:
            raise
        except ShoalError as error:
            raise self._failed(error, changes, before, site, atomic=atomic) from None

    def _conclude(self, changes: Changes, rows: list[tuple[str, str]]) -> str:
        """Records a success, and prints the last lines but one. Returns that one."""
        rows = [*rows, *((withdrawal.subject, f"is no longer {withdrawal.what}") for withdrawal in self._withdrawals)]
        states: dict[str, str] = {}
        for subject, text in rows:
            states[subject] = f"{states[subject]}; {text}" if subject in states else text
        result = Result.SUBMITTED if self._given.detach else Result.SUCCEEDED
        self._lock.finish(ResultBody(result=result, warnings=self.warnings, variables=self.variables, addresses=states))
        self._clean_up()
        for line in addresses.format_report(rows):
            output.say(line)
        if self._given.detach:
            return f"{self._name} is submitted; {output.program} status {self._name} shows its rollout"
        if self.rollback_to:
            return f"{self._name} is {'back' if changes.lines else 'already'} at revision {self.rollback_to}"
        return f"{self._name} is deployed"

    def _roll_out(self, changes: Changes, *, atomic: bool = False) -> None:
        self._lock.confirm()
        if self._locations:
            body = Locations(stack=self._name, locations=self._locations)
            retried(lambda: self._client.request("POST", "/swarm/volumes/locations", body))
        changes.prepare()
        with Progress(sys.stdout) as display:
            rollout = Rollout(
                self._client, changes, display, self._lock.confirm, send_logins=self._given.with_registry_auth
            )
            rollout.run(self._given.timeout, detach=self._given.detach, atomic=atomic)
        output.warn(*rollout.warnings)
        if changes.removed_last:
            self._lock.confirm()
            changes.remove(changes.removed_last)

    def _failed(
        self, error: ShoalError, failed: Changes, before: StackHistory, site: SiteCheck | None, *, atomic: bool
    ) -> ShoalError:
        """Restores what has to return, and records the result. Returns the error for the user."""
        result = Result.FAILED
        lines = [error.message]
        if atomic:
            result, report = self._restore_all(failed, before)
            lines = [error.message.replace(CONTINUES, ""), *report]
        elif isinstance(error, SiteBroken):
            lines += self._restore_some(failed, before, error.returning)
        else:
            lines += self._settle_removals(failed, before)
        if site is not None and isinstance(error, SiteBroken) and (atomic or error.returning):
            lines += map(output.printable, site.describe_still_broken())
        if not atomic:
            lines += leftstate.describe_kept(self._client, failed)
        message = "\n".join(lines)
        broken = error.addresses if isinstance(error, SiteBroken) else {}
        self._lock.finish(ResultBody(result=result, addresses=broken, failure=leftstate.to_failure(message, failed)))
        self._clean_up()
        return InvalidArgument(message)

    def _settle_removals(self, failed: Changes, before: StackHistory) -> list[str]:
        """After a failed rollout: decides on the services that it has removed or was to remove. Returns a report."""
        report = []
        if self._successions:
            try:
                report = self._undo_handovers(failed, before)
            except ShoalError as again:
                report = [f"failed to restore the removed services of {self._name}: {again.message}"]
        # The old web service may call a service that has returned, and the new one its missing successor.
        replaced = set() if report else self._remove_replaced(failed)
        if staying := [name for name in failed.removed_last if name not in replaced]:
            return [f"not removed: {', '.join(staying)}", *report]
        return report

    def _restore_some(self, failed: Changes, before: StackHistory, returning: set[str]) -> list[str]:
        """After a broken address: rolls back as the managers do after a failed update. Returns a report."""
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
            return [f"failed to restore {listed}: {again.message}"]
        restored = sorted(returning - kept.keys())
        report = [line for lines in kept.values() for line in lines]
        return [*(f"{name}: rolled back" for name in restored), *map(output.printable, report)]

    def _restore_all(self, failed: Changes, before: StackHistory) -> tuple[Result, list[str]]:
        """For `--atomic`. Also returns a report."""
        output.note(f"the deployment failed: restoring {self._name}")
        earlier, report = undo_interrupted(before)
        if earlier.present != before.present:
            output.note("that includes the changes of the interrupted deployment before it")
        try:
            starting = self._find_interrupted_starts(failed, before, earlier)
            report += [f"{name}: was not restored, because it is still starting" for name in starting]
            kept = self._restore(failed, earlier, untouched=starting)
        except ShoalError as again:
            return Result.FAILED, [f"failed to restore {self._name}: {again.message}"]
        report += [line for lines in kept.values() for line in lines]
        if report:
            lines = [*report, f"the rest of {self._name} was restored, apart from jobs and data"]
            return Result.FAILED, list(map(output.printable, lines))
        return Result.REVERTED, [f"{self._name} was restored, apart from jobs and data"]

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
                report[name] = [f"{name}: was not restored, because another command has changed it", *changes]
            elif name in failed.left_starting and submitted is not None:
                exempt.add(name)
                report[name] = [f"{name}: was not restored, because it is still starting"]
            elif planned_from is not None and name in failed.serving and has_left_data(planned_from.spec, service.spec):
                exempt.add(name)
                report[name] = [f"{name}: was not restored, because its earlier data lacks what it has written since"]
            known = [planned_from.spec if planned_from is not None else None, submitted]
            if service.spec.mode not in [spec.mode for spec in known if spec is not None]:
                scaled.add(name)
        # A service that keeps its new version needs the services that were created for it.
        needed = with_dependencies(failed.stack, exempt & failed.submitted.keys())
        for name in sorted((needed & current.keys()) - failed.current.keys() - exempt):
            exempt.add(name)
            report[name] = [f"{name}: was not removed, because a service that was not restored depends on it"]
        specs = self._specs_of(before, failed.current.keys() - exempt)
        restore = self._plan_return(specs, current, scaled, exempt, is_restore=True)
        self._wait_for_jobs(restore)
        self._roll_out(restore)
        return report

    def _specs_of(self, before: StackHistory, restored: Collection[str]) -> list[ServiceSpec]:
        specs, ended = before_deployment(before, history_of(self._client, self._name).present)
        for name in ended:
            if name in restored:
                output.note(f"{name}: returns to its promoted version, without the canary that was waiting")
        return specs

    def _wait_for_jobs(self, changes: Changes) -> None:
        """The lock does not cover a migration whose client has detached or gone."""
        if not changes.lines:
            return
        poll = Poll(self._given.timeout, POLL_S)
        for name, service in changes.current.items():
            if is_migration(service.spec) and poll.await_end(partial(self._running_job, name, service)):
                raise Conflict(f"nothing was deployed: the job {name} still runs. docker service rm {name} ends it")

    def _running_job(self, name: str, job: Deployed) -> str:
        """Empty if it has ended."""
        tasks = retried(lambda: tasks_of(self._client, job.id))
        if any(task.status.state in _ACTIVE and task.desired_state in ("running", "complete") for task in tasks):
            return f"the job {name}"
        return ""

    def _clean_up(self) -> None:
        """Only with the lock: another deployment creates its secrets before its services. The next one tries again."""
        with contextlib.suppress(ShoalError):
            self._lock.confirm()
            kept = [spec for revision in history_of(self._client, self._name).revisions for spec in revision.services]
            remove_old_versions(self._client, self._name, kept)


def _is_changing(service: Deployed) -> bool:
    """A canary that waits counts as an update too, but a rollback that includes its service would promote it."""
    return service.update_state in ("updating", "rollback_started") and CANARY not in service.spec.labels


def _is_down(tasks: Sequence[TaskView]) -> bool:
    states = [task.status.state for task in tasks if task.desired_state in ("ready", "running")]
    return bool(states) and "running" not in states
