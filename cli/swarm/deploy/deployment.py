"""What deployments and rollbacks share: begin a revision, run the loop for the verdict, and record the result."""

import contextlib
import os
from collections.abc import Callable, Iterator, Mapping, Sequence
from functools import partial
from pathlib import Path

from api.client.client import Client, Unreachable
from api.errors import Cancelled, ShoalError, Unavailable
from api.rules.rollout.reasons import Line
from api.rules.rollout.state import Fail, LiveButBroken, Report, Succeed, Verdict
from api.rules.stacks import confirmedplan
from api.types.stacks import Result, ResultBody, RevisionBody, SetVariable, StackHistory
from api.types.swarm import ServiceSpec
from api.types.takeover import VerdictOptions
from cli import consent, output
from cli.swarm.common.failover import has_managers, replace_manager
from cli.swarm.deploy import questions
from cli.swarm.deploy.apply import leaderverdict, leftstate, summary
from cli.swarm.deploy.apply.driver import Driver
from cli.swarm.deploy.apply.explain import explain
from cli.swarm.deploy.apply.failure import Explained, list_lines, to_record
from cli.swarm.deploy.apply.interruptions import find_unsettled, list_earlier_specs
from cli.swarm.deploy.apply.prepare import wait_for_jobs
from cli.swarm.deploy.apply.probes import Prober, list_http_ports
from cli.swarm.deploy.apply.recovery import Recovery
from cli.swarm.deploy.apply.rollout import Rollout
from cli.swarm.deploy.apply.submit import Submitter
from cli.swarm.deploy.apply.terms import Evidence, Scope
from cli.swarm.deploy.lock import Lock, history_of
from cli.swarm.deploy.options import Options
from cli.swarm.deploy.plan.changes import remove_old_versions
from cli.swarm.deploy.plan.plan import Plan
from cli.swarm.deploy.plan.planner import Planner
from cli.swarm.deploy.progress import is_listening
from cli.swarm.deploy.swarm import list_versions
from cli.swarm.deploy.values.restore import restore_interrupted


class Deployment:
    """A deployment or rollback of one stack, while its lock is held."""

    def __init__(self, client: Client, name: str, lock: Lock, options: Options) -> None:
        self._client = client
        self._name = name
        self._lock = lock
        self._options = options
        self.planner = Planner(client, name, options)
        self.variables: list[SetVariable] | None = None
        """The variables to store with this deployment. None: no file is deployed."""
        self.store_values: Callable[[], None] = lambda: None
        """Called before the first change, so that no service gets a value that a killed client would take with it."""
        self.restore_values: Callable[[Mapping[str, ServiceSpec]], list[Line]] = lambda submitted: []
        """Called after a failure, once the services are restored. Returns a report."""
        self.success = f"{name} is deployed"
        """The last line if all is well."""

    def carry_out(self, plan: Plan, revision: RevisionBody, before: StackHistory, *, atomic: bool = False) -> str:
        """Returns the last line for the user. Raises ShoalError if the deployment fails. `before`: with specs, read
        under the lock and after any build."""
        options, confirmed = self._options, os.environ.get(confirmedplan.VARIABLE)
        # With the specs before and after, because the lines hide values, and have no settings of a new service.
        replaced = [plan.current[name].spec for name in sorted(plan.changed & plan.current.keys())]
        content = (self.planner.rollback_to, plan.lines, replaced, plan.changed_specs())
        if options.dry_run:
            last_line = "dry run: nothing was deployed" if plan.lines else "nothing would change"
            return last_line if confirmed is None else f"{last_line}\n{confirmedplan.digest_plan(content)}"
        if confirmed is not None:
            confirmedplan.require(confirmed, content, self._name)
        wait_for_jobs(self._client, plan, options.timeout)
        unsettled = [] if self.planner.rollback_to else find_unsettled(before, plan.changed_specs())
        scope = Scope(plan, list_earlier_specs(before, unsettled), unsettled, partial(is_listening, self._client))
        revision.http_ports = list_http_ports(before, plan.stack)
        prober = Prober(self._client, self._name, None if plan.stack.is_rollback else revision.http_ports)
        # The web UI's user has confirmed this plan.
        evidence = self._try_and_confirm(plan, scope, before, prober, is_confirmed=options.yes or confirmed is not None)
        if evidence is not None:
            revision.worked, revision.statuses = evidence.worked, evidence.statuses
        self._describe_revision(plan, revision, atomic=atomic)
        rollout = Rollout(self._client, Submitter(self._client, plan, self._lock.confirm, options))
        terms = scope.list_terms(options.timeout, evidence, is_atomic=atomic)
        with self._begin_revision(revision, rollout):
            try:
                with self._client.on_unavailable(partial(self._switch_managers, rollout)):
                    last_line = self._roll_out(Driver(self._client, rollout, terms, prober), before)
            except KeyboardInterrupt:
                message = leftstate.describe_interruption(self._client, rollout, has_takeover=self._lock.has_takeover)
                raise Cancelled(message) from None
        if self.planner.lost_safeguards:
            last_line += f", without {', '.join(self.planner.lost_safeguards)} (deploy again to restore that)"
        return last_line

    def _try_and_confirm(
        self, plan: Plan, scope: Scope, before: StackHistory, prober: Prober, *, is_confirmed: bool
    ) -> Evidence | None:
        """Returns None if no address counts. Raises ShoalError unless the user confirms what the plan takes away."""
        has_verdict = not self._options.detach and not self._options.allow_broken_addresses
        compares = has_verdict and scope.compares_addresses
        is_doubtful = not is_confirmed and questions.list_doubtful_addresses(self.planner, plan, before)
        tried = list(prober.try_before(plan.current).values()) if compares or is_doubtful else []
        working = [address for address in tried if address.works]
        if not is_confirmed and (losses := [*questions.list_losses(self.planner, plan, before, working)]):
            consent.require(self._options, " ".join(losses), outcome="nothing was deployed")
        if not compares:
            return Evidence() if has_verdict else None
        evidence = Evidence(
            worked={address.name: address.service for address in working},
            broken={address.name for address in tried if not address.works and not address.is_off_on_purpose},
        )
        if not plan.stack.is_rollback:  # an older version may lack a page
            evidence.statuses = {address.name: address.good_status for address in tried if address.good_status}
        scope.complete(evidence)
        return evidence

    def _describe_revision(self, plan: Plan, revision: RevisionBody, *, atomic: bool) -> None:
        revision.services, revision.removed = plan.changed_specs(), plan.removed_names
        revision.rollback_to, revision.data = self.planner.rollback_to, self.planner.data_request
        revision.allow_closed_ports = self._options.allow_broken_addresses
        revision.ignore_majority, revision.stopped = self._options.ignore_majority, sorted(plan.stopped)
        if not self._options.detach:
            revision.verdict = VerdictOptions(atomic=atomic, timeout_s=self._options.timeout)

    @contextlib.contextmanager
    def _begin_revision(self, revision: RevisionBody, rollout: Rollout) -> Iterator[None]:
        """Also stores the values. The block's rollout gets its first reads with the last of these changes."""
        begin = partial(self._lock.begin_revision, revision)
        with self._client.read_ahead([begin, rollout.read_next_states]):
            begin()
            if marker := os.environ.get(confirmedplan.BEGUN_VARIABLE):
                Path(marker).touch()
            with self._client.read_ahead([self.store_values, rollout.read_next_states]):
                try:
                    self.store_values()
                except ShoalError as error:
                    failure = to_record(list_lines(error), sorted(rollout.plan.changed))
                    self._lock.finish(ResultBody(result=Result.REVERTED, failure=failure))
                    raise
                yield

    def _switch_managers(self, rollout: Rollout) -> None:
        """The lock's token is valid at each manager, and the caller repeats its request as after an election."""
        if rollout.may_switch_managers and replace_manager(self._client):
            self._lock.restart_renewals()

    def _roll_out(self, driver: Driver, before: StackHistory) -> str:
        """Returns the last line."""
        try:
            verdict = driver.start(detaches=self._options.detach)
        except Unreachable as error:
            way = "" if has_managers(self._client.target) else " through another manager"
            lines = [error.message, f"Updates that have started continue. Run the command again{way}"]
            if unsent := driver.rollout.list_unsent():
                lines.append(f"not deployed: {', '.join(unsent)}")
            if self._lock.has_takeover:
                lines.append(leftstate.describe_takeover(self._name))
            raise Unavailable("\n".join(lines)) from None
        if not isinstance(verdict, Fail):
            return self.record_live(driver, verdict)
        if (last_line := self._read_leaders_verdict()) is not None:
            return last_line
        raise self.restore(driver, verdict, self.explain_failure(driver, verdict), before)

    def _read_leaders_verdict(self) -> str | None:
        """As `leaderverdict.read_verdict`. None also while this client has the lock."""
        if not self._lock.has_takeover or not self._lock.is_lost():
            return None
        return leaderverdict.read_verdict(self._client, self._name, self._lock.revision, self._options.timeout)

    def record_live(self, driver: Driver, verdict: Verdict) -> str:
        """For a version that stays. Prints the summary, and returns the last line, or raises it for a broken one."""
        plan, rows = driver.rollout.plan, []
        if not isinstance(verdict, LiveButBroken):
            output.warn(*driver.rollout.list_warnings())
        if not self._options.detach:
            rows = summary.report(
                self._client, plan, driver.rollout.list_new_tasks(), waits=not driver.state.terms.checked
            )
        rows += summary.list_idle(plan)
        rows += [(withdrawal.subject, f"is no longer {withdrawal.what}") for withdrawal in self.planner.withdrawals]
        is_untried = self._options.detach or bool(plan.replaced & plan.stopped)
        result = ResultBody(
            result=Result.SUBMITTED if is_untried else Result.SUCCEEDED,
            warnings=self.planner.warnings,
            variables=self.variables,
            addresses=summary.by_subject(rows),
        )
        lines = []
        if isinstance(verdict, LiveButBroken):
            advice = "Nothing was rolled back. Deploy a fix, or deploy again to repeat the check"
            lines = [
                Line(f"{self._name} is live but broken"),
                *explain(self._client, driver, verdict.reasons),
                Line(advice),
            ]
            result.result, result.failure = Result.SUBMITTED, to_record(lines, [])
            result.addresses = {address.name: address.state for address in verdict.addresses}
        # The managers refuse the result if the lock is lost, so it need not wait for that answer.
        with self._client.read_ahead([self._lock.confirm, partial(self._finish, result)]):
            if (last_line := self._read_leaders_verdict()) is not None:
                return last_line
            self._finish(result)
        for line in summary.format_report(rows):
            output.print_message(line)
        if self.planner.removed_safeguards and not self.planner.rollback_to:
            # A commit or --yes may have confirmed it, and the end of a job's log is what people read.
            output.warn(f"this deployment has removed {', '.join(self.planner.removed_safeguards)}")
        if lines:
            raise Explained(lines)
        if self._options.detach:
            return f"{self._name} is submitted; shoal status {self._name} shows its rollout"
        if self.planner.rollback_to:
            return f"{self._name} is {'back' if plan.lines else 'already'} at revision {self.planner.rollback_to}"
        if isinstance(verdict, Succeed) and verdict.still_broken:
            names = ", ".join(address.name for address in verdict.still_broken)
            return f"{self._name} is deployed, but is still down at {names}, as before this deployment"
        return self.success

    def explain_failure(self, driver: Driver, failure: Fail) -> list[Line]:
        what = "failed"
        if failure.is_late:
            terms = driver.state.terms
            continues = not (terms.is_atomic or terms.worked or failure.restoration.returning)
            what = f"is not ready after {terms.timeout_s:g} s"
            what += ", and continues in the background" if continues else ""
        return [Line(f"the deployment of {self._name} {what}"), *explain(self._client, driver, failure.reasons)]

    def restore(self, driver: Driver, failure: Fail, cause: Sequence[Line], before: StackHistory) -> ShoalError:
        """Restores services until `decide` names no more, and records the result. Returns the error for the user."""
        rollout, terms = driver.rollout, driver.state.terms
        recovery = Recovery(self._client, self._lock, self.planner, self._options, rollout, before)
        recorded, shown, broken = list(cause), list(cause), dict(failure.addresses)
        verdict: Verdict = failure
        is_atomic, result, has_addresses = terms.is_atomic, Result.FAILED, bool(terms.worked or terms.broken_before)
        while isinstance(verdict, Fail):
            if self._lock.has_takeover:  # a half restored stack may work, and would pass for an interrupted healthy one
                record = to_record(recorded, rollout.list_unsent())
                self._lock.finish(
                    ResultBody(result=Result.RUNNING, addresses=broken, failure=record, restoration=verdict.restoration)
                )
            if is_atomic or verdict.restoration.returning:  # the restoration may take minutes
                for line in shown[0 if verdict is failure else 1 :]:
                    output.note(line.text)
                del shown[1:]
            if is_atomic:
                (result, lines), is_atomic = recovery.restore_all(verdict), False
            else:
                lines = recovery.restore_some(verdict, settles_removals=verdict is failure)
            try:
                verdict = driver.run(recovery.observe(driver.state.restorable))
            except ShoalError as error:
                verdict, has_addresses = Report(), False
                lines.append(Line(f"cannot check the addresses of {self._name}: ", error.message))
            if isinstance(verdict, Fail):
                lines += explain(self._client, driver, verdict.reasons)
                broken |= verdict.addresses
            recorded += lines
            shown += lines
        assert isinstance(verdict, Report)
        lines = recovery.describe_kept() if not terms.is_atomic else []
        lines += self.restore_values(rollout.submitted)
        lines += restore_interrupted(self._client, self._lock, self._name, before)
        if verdict.broken:
            changed_jobs = {name for name, service in terms.services.items() if service.is_job and service.is_changed}
            jobs = sorted(changed_jobs.difference(rollout.list_unsent()))
            lines += map(
                Line, leftstate.describe_site(rollout.plan.stack, verdict, {**verdict.staying, **recovery.left}, jobs)
            )
        elif verdict.still_broken:
            lines.append(
                Line(leftstate.describe_unrepaired(rollout.plan.stack, verdict, has_others=bool(terms.worked)))
            )
        elif has_addresses:
            lines.append(Line(f"the addresses of {self._name} work"))
        broken |= {address.name: address.state for address in verdict.broken}
        record = to_record([*recorded, *lines], rollout.list_unsent())
        self._finish(ResultBody(result=result, addresses=broken, failure=record))
        return Explained([*shown, *lines])

    def _finish(self, result: ResultBody) -> None:
        """Records the result, and removes old secrets and configs. If that fails, the next deployment does it."""
        record, read_history = partial(self._lock.finish, result), partial(history_of, self._client, self._name)
        with self._client.read_ahead([record, read_history, partial(list_versions, self._client, self._name)]):
            record()
            with contextlib.suppress(ShoalError):
                kept = [spec for revision in read_history().revisions for spec in revision.services]
                # Only with the lock: another deployment creates its secrets before its services.
                remove_old_versions(self._client, self._name, kept, self._lock.confirm)
