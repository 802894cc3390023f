"""The phases that deployments and rollbacks share: apply the plan, wait for the verdict, and record the result."""

from __future__ import annotations

import argparse
import contextlib
import os
from collections.abc import Callable
from functools import partial
from pathlib import Path

from api.client.client import Client, Unreachable
from api.errors import Cancelled, InvalidArgument, ShoalError, Unavailable
from api.rules import confirmedplan, pagestatus
from api.types.stacks import Result, ResultBody, RevisionBody, SetVariable, StackHistory
from api.types.swarm import ServiceSpec
from api.types.takeover import VerdictOptions
from cli import consent, output
from cli.swarm.deploy import questions
from cli.swarm.deploy.apply import addresses, leaderverdict, leftstate, verdict
from cli.swarm.deploy.apply.crashes import CrashWatch
from cli.swarm.deploy.apply.executor import Executor
from cli.swarm.deploy.apply.failures import SiteBroken, TaskCrashed, VersionFailed
from cli.swarm.deploy.apply.interruptions import find_unsettled, list_earlier_specs
from cli.swarm.deploy.apply.livecheck import LiveCheck
from cli.swarm.deploy.apply.recovery import Recovery
from cli.swarm.deploy.apply.rollout import CONTINUES
from cli.swarm.deploy.apply.sitecheck import SiteCheck
from cli.swarm.deploy.lock import Lock, history_of
from cli.swarm.deploy.plan.changes import Changes, remove_old_versions
from cli.swarm.deploy.plan.planner import Planner
from cli.swarm.deploy.swarm import list_versions
from cli.swarm.deploy.values.restore import restore_interrupted


class Deployment:
    """A deployment or rollback of one stack, while its lock is held."""

    def __init__(self, client: Client, name: str, lock: Lock, args: argparse.Namespace) -> None:
        self._client = client
        self._name = name
        self._lock = lock
        self._args = args
        self.planner = Planner(client, name, args)
        self._executor = Executor(client, name, lock, self.planner, args)
        self._recovery = Recovery(client, name, lock, self.planner, self._executor)
        self.variables: list[SetVariable] | None = None
        """The variables to store with this deployment. None: no file is deployed."""
        self.store_values: Callable[[], None] = lambda: None
        """Called before the first change, so that no service gets a value that a killed client would take with it."""
        self.restore_values: Callable[[Changes], list[str]] = lambda changes: []
        """Called after a failure, once the services are restored. Returns a report."""

    def carry_out(self, changes: Changes, revision: RevisionBody, *, atomic: bool = False) -> str:
        """Returns the last line for the user. Raises ShoalError if the deployment fails."""
        confirmed = os.environ.get(confirmedplan.VARIABLE)
        # With the specs before and after, because the lines hide values, and have no settings of a new service.
        replaced = [changes.current[name].spec for name in sorted(changes.changed & changes.current.keys())]
        plan = (self.planner.rollback_to, changes.lines, replaced, changes.changed_specs())
        if self._args.dry_run:
            last_line = "dry run: nothing was deployed" if changes.lines else "nothing would change"
            return last_line if confirmed is None else f"{last_line}\n{confirmedplan.digest_plan(plan)}"
        if confirmed is not None:
            confirmedplan.require(confirmed, plan, self._name)
        self._executor.wait_for_jobs(changes)
        before = history_of(self._client, self._name)
        unsettled = [] if self.planner.rollback_to else find_unsettled(before, changes.changed_specs())
        earlier = list_earlier_specs(before, unsettled)
        site = SiteCheck(self._client, changes, unsettled, earlier)
        has_verdict = site.has_verdict and not self._args.detach and not self._args.allow_broken_addresses
        is_confirmed = self._args.yes or confirmed is not None  # the web UI's user has confirmed this plan
        revision.http_ports = verdict.list_http_ports(before, changes.stack)
        if has_verdict or (not is_confirmed and questions.list_doubtful_addresses(self.planner, changes, before)):
            site.try_before(revision.http_ports)
        if not is_confirmed and (
            losses := [*questions.list_losses(self.planner, changes, before, site.working.values())]
        ):
            consent.require(self._args, " ".join(losses), outcome="nothing was deployed")
        if has_verdict:
            revision.worked = {name: address.service for name, address in site.working.items()}
            revision.statuses = site.statuses
        revision.services, revision.removed = changes.changed_specs(), changes.removed_names
        revision.rollback_to, revision.data = self.planner.rollback_to, self.planner.data_request
        revision.allow_closed_ports = self._args.allow_broken_addresses
        revision.ignore_majority = self._args.ignore_majority
        if not self._args.detach:
            revision.verdict = VerdictOptions(atomic=atomic, timeout_s=self._args.timeout)
        self._lock.begin_revision(revision)
        if marker := os.environ.get(confirmedplan.BEGUN_VARIABLE):
            Path(marker).touch()
        try:
            self.store_values()
        except ShoalError as error:
            self._lock.finish(ResultBody(result=Result.REVERTED, failure=leftstate.to_failure(error.message, changes)))
            raise
        try:
            last_line = self._roll_out_and_verify(
                changes, site if has_verdict else None, before, earlier, atomic=atomic
            )
        except KeyboardInterrupt:
            message = leftstate.describe_interruption(self._client, changes, has_takeover=self._lock.has_takeover)
            raise Cancelled(message) from None
        if self.planner.lost_safeguards:
            last_line += f", without {', '.join(self.planner.lost_safeguards)} (deploy again to restore that)"
        return last_line

    def _roll_out_and_verify(
        self,
        changes: Changes,
        site: SiteCheck | None,
        before: StackHistory,
        earlier: list[ServiceSpec],
        *,
        atomic: bool,
    ) -> str:
        """Rolls out, waits for the verdict, and records it. Returns the last line."""
        live = LiveCheck(changes, CrashWatch(self._client, changes, earlier), site, self._args.timeout)
        try:
            self._executor.roll_out(changes, atomic=atomic, live=live)
            rows = self._await_verdict(changes, live)
        except Cancelled:
            raise
        except ShoalError as error:
            # Without its manager, this client knows nothing against the new version, and could restore nothing.
            if self._lock.has_takeover and isinstance(error.__cause__ or error, Unreachable):
                raise Unavailable(f"{error.message}\n{leftstate.describe_takeover(self._name)}") from None
            failure = live.complete_verdict(error, atomic=atomic)
            if (last_line := self._read_leaders_verdict()) is not None:
                return last_line
            raise self.restore_after_failure(failure, changes, before, site, atomic=atomic) from None
        return self._read_leaders_verdict() or self._record_success(changes, rows)

    def _read_leaders_verdict(self) -> str | None:
        """Returns None unless the leader has taken over. Raises as `leaderverdict.read_verdict`."""
        if not self._lock.has_takeover or not self._lock.is_lost():
            return None
        return leaderverdict.read_verdict(self._client, self._name, self._lock.revision, self._args.timeout)

    def _await_verdict(self, changes: Changes, live: LiveCheck) -> list[tuple[str, str]]:
        """Raises as `LiveCheck`."""
        if self._args.detach:
            return []
        live.await_addresses()
        allows_refusals = self._args.allow_broken_addresses
        rows, errors = addresses.report(self._client, changes.stack, changes.changed, allows_refusals=allows_refusals)
        addresses.warn_of_errors(self._client, errors, changes.changed - changes.current.keys())
        return rows

    def _record_success(self, changes: Changes, rows: list[tuple[str, str]]) -> str:
        """Records a success, and prints the last lines but one. Returns that one."""
        rows = [
            *rows,
            *((withdrawal.subject, f"is no longer {withdrawal.what}") for withdrawal in self.planner.withdrawals),
        ]
        states = addresses.by_subject(rows)
        result = Result.SUBMITTED if self._args.detach else Result.SUCCEEDED
        self._lock.finish(
            ResultBody(result=result, warnings=self.planner.warnings, variables=self.variables, addresses=states)
        )
        self._clean_up()
        for line in addresses.format_report(rows):
            output.print_line(output.with_target(line))
        if self.planner.removed_safeguards and not self.planner.rollback_to:
            # A commit or --yes may have confirmed it, and the end of a job's log is what people read.
            output.warn(f"this deployment has removed {', '.join(self.planner.removed_safeguards)}")
        if self._args.detach:
            return f"{self._name} is submitted; shoal status {self._name} shows its rollout"
        if self.planner.rollback_to:
            return f"{self._name} is {'back' if changes.lines else 'already'} at revision {self.planner.rollback_to}"
        return f"{self._name} is deployed"

    def restore_after_failure(
        self, error: ShoalError, failed: Changes, before: StackHistory, site: SiteCheck | None, *, atomic: bool
    ) -> ShoalError:
        """Restores what has to return, and records the result. Returns the error for the user."""
        broken = error.addresses if isinstance(error, SiteBroken) else {}
        if self._lock.has_takeover:  # a half restored stack may work, and would pass for an interrupted healthy one
            failure, restoration = leftstate.to_failure(error.message, failed), leftstate.to_restoration(error, failed)
            self._lock.finish(
                ResultBody(result=Result.RUNNING, addresses=broken, failure=failure, restoration=restoration)
            )
        result = Result.FAILED
        cause = shown = error.message.replace(CONTINUES, "") if atomic else error.message
        returning = error.returning if isinstance(error, VersionFailed) else set()
        if atomic or returning:  # the restoration may take minutes
            for line in cause.splitlines():
                output.note(line)
            shown = cause.partition("\n")[0]
        if atomic:
            result, lines = self._recovery.restore_all(failed, before)
        elif isinstance(error, SiteBroken):
            lines = self._recovery.restore_some(failed, before, returning)
        else:
            lines = self._recovery.settle_removals(failed, before)
            lines += self._recovery.restore_some(failed, before, returning)
            if isinstance(error, TaskCrashed):
                lines += [f"{name}: was not restored, because {reason}" for name, reason in error.staying.items()]
            # This deployment has taken the verdict on an interrupted one from the leader, and still owes it.
            if site is not None and (inherited := site.find_inherited_failure()) is not None:
                broken = inherited.addresses
                lines += [output.make_printable(f"{name} is broken: {state}") for name, state in broken.items()]
                lines += self._recovery.restore_some(failed, before, inherited.returning)
        kept = leftstate.find_kept(self._client, failed)
        if not atomic:
            lines += leftstate.describe_kept(failed.stack, kept)
        lines += self.restore_values(failed)
        lines += restore_interrupted(self._client, self._lock, self._name, before)
        if site is not None and site.has_verdict and (site.working or site.broken_before):
            lines += self._describe_site(site, error, failed, kept)
        failure = leftstate.to_failure("\n".join([cause, *lines]), failed)
        self._lock.finish(ResultBody(result=result, addresses=broken, failure=failure))
        self._clean_up()
        return InvalidArgument("\n".join([shown, *lines]))

    def _describe_site(self, site: SiteCheck, error: ShoalError, failed: Changes, kept: list[str]) -> list[str]:
        """Returns the last lines of a failure. `kept`: as `leftstate.find_kept`."""
        # An earlier version without a health check may still be starting.
        has_returned = bool(self._recovery.restored or (failed.submitted.keys() & failed.current.keys()) - {*kept})
        try:
            broken = site.find_broken(pagestatus.ERROR_S if has_returned else 0)
            if not broken and (unrepaired := site.find_unrepaired()):
                return [leftstate.describe_unrepaired(failed.stack, unrepaired, has_others=bool(site.working))]
        except ShoalError as again:
            return [f"cannot check the addresses of {self._name}: {again.message}"]
        reasons = {}
        for spec in site.changed:
            is_inherited = spec.name not in failed.changed and spec.name not in self._recovery.restored
            if spec.name in failed.left_starting:
                reasons[spec.name] = "it may be changing its data"
            elif spec.name in self._recovery.reasons:
                reasons[spec.name] = self._recovery.reasons[spec.name]
            elif spec.name in kept and spec.name in failed.ready and not isinstance(error, SiteBroken):
                reasons[spec.name] = "none of its tasks has failed"
            elif (spec.name in kept or is_inherited) and (reason := site.why_staying(spec)):
                reasons[spec.name] = reason
            elif spec.name in kept:
                reasons[spec.name] = "its update has not ended"
        return leftstate.describe_site(failed.stack, broken, reasons)

    def _clean_up(self) -> None:
        """Only with the lock: another deployment creates its secrets before its services. The next one tries again."""
        read_history = partial(history_of, self._client, self._name)
        reads = (self._lock.confirm, read_history, partial(list_versions, self._client, self._name))
        with contextlib.suppress(ShoalError), self._client.read_ahead(reads):
            self._lock.confirm()
            kept = [spec for revision in read_history().revisions for spec in revision.services]
            remove_old_versions(self._client, self._name, kept)
