"""The phases that deployments and rollbacks share: apply the plan, wait for the verdict, and record the result."""

from __future__ import annotations

import argparse
import contextlib
import os
from collections.abc import Callable

from api.client.client import Client
from api.errors import Cancelled, InvalidArgument, ShoalError
from api.rules import confirmedplan
from api.types.stacks import Result, ResultBody, RevisionBody, SetVariable, StackHistory
from cli import output, prompt
from cli.swarm.deploy.apply import addresses, leftstate
from cli.swarm.deploy.apply.executor import Executor
from cli.swarm.deploy.apply.interruptions import find_unsettled
from cli.swarm.deploy.apply.recovery import Recovery
from cli.swarm.deploy.apply.rollout import CONTINUES
from cli.swarm.deploy.apply.sitecheck import SiteBroken, SiteCheck
from cli.swarm.deploy.lock import Lock, history_of
from cli.swarm.deploy.plan.changes import Changes, remove_old_versions
from cli.swarm.deploy.plan.planner import Planner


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
        site = SiteCheck(self._client, changes, unsettled)
        has_verdict = site.has_verdict and not self._args.detach and not self._args.allow_broken_addresses
        asks = (
            bool(self.planner.withdrawals or self.planner.lost_commits)
            and not self._args.yes
            and prompt.is_interactive()
        )
        if has_verdict or asks:
            site.try_before()
        if asks:
            self._confirm_withdrawals(changes, site)
        if has_verdict:
            revision.worked = {name: address.service for name, address in site.working.items()}
        revision.services, revision.removed = changes.changed_specs(), changes.removed_names
        revision.rollback_to, revision.data = self.planner.rollback_to, self.planner.data_request
        revision.allow_closed_ports = self._args.allow_broken_addresses
        revision.ignore_majority = self._args.ignore_majority
        self._lock.begin_revision(revision)
        try:
            self.store_values()
        except ShoalError as error:
            self._lock.finish(ResultBody(result=Result.REVERTED, failure=leftstate.to_failure(error.message, changes)))
            raise
        try:
            rows = self._roll_out_and_verify(changes, site if has_verdict else None, before, atomic=atomic)
        except KeyboardInterrupt:
            raise Cancelled(leftstate.describe_interruption(self._client, changes)) from None
        return self._record_success(changes, rows)

    def _confirm_withdrawals(self, changes: Changes, site: SiteCheck) -> None:
        """Two projects in directories of the same name are one stack, and a mistyped label removes a route. A service
        that `--prune` removes needs no second consent."""
        subjects = [
            withdrawal.subject
            for withdrawal in self.planner.withdrawals
            if withdrawal.is_working(site.working.values()) and withdrawal.service not in changes.removed_names
        ]
        statements = [f"This takes away {', '.join(subjects)}, where {self._name} serves now."] if subjects else []
        if count := len(self.planner.lost_commits):
            statements.append(f"This takes away {count} commit{'s' if count > 1 else ''} that {self._name} runs now.")
        if statements and not prompt.confirm(" ".join(statements)):
            raise Cancelled("nothing was deployed")

    def _roll_out_and_verify(
        self, changes: Changes, site: SiteCheck | None, before: StackHistory, *, atomic: bool
    ) -> list[tuple[str, str]]:
        """Rolls out, and waits for the verdict. Returns `addresses.report`."""
        try:
            self._executor.roll_out(changes, atomic=atomic)
            return self._await_verdict(changes, site)
        except Cancelled:
            raise
        except ShoalError as error:
            raise self._handle_failure(error, changes, before, site, atomic=atomic) from None

    def _await_verdict(self, changes: Changes, site: SiteCheck | None) -> list[tuple[str, str]]:
        """Raises SiteBroken if an address that worked before the rollout no longer does."""
        if self._args.detach:
            return []
        if site is not None:
            site.await_verdict(self._args.timeout)
        allows_refusals = self._args.allow_broken_addresses
        return addresses.report(self._client, changes.stack, changes.changed, allows_refusals=allows_refusals)

    def _record_success(self, changes: Changes, rows: list[tuple[str, str]]) -> str:
        """Records a success, and prints the last lines but one. Returns that one."""
        rows = [
            *rows,
            *((withdrawal.subject, f"is no longer {withdrawal.what}") for withdrawal in self.planner.withdrawals),
        ]
        states: dict[str, str] = {}
        for subject, text in rows:
            states[subject] = f"{states[subject]}; {text}" if subject in states else text
        result = Result.SUBMITTED if self._args.detach else Result.SUCCEEDED
        self._lock.finish(
            ResultBody(result=result, warnings=self.planner.warnings, variables=self.variables, addresses=states)
        )
        self._clean_up()
        for line in addresses.format_report(rows):
            output.print_line(line)
        if self._args.detach:
            return f"{self._name} is submitted; {output.program} status {self._name} shows its rollout"
        if self.planner.rollback_to:
            return f"{self._name} is {'back' if changes.lines else 'already'} at revision {self.planner.rollback_to}"
        return f"{self._name} is deployed"

    def _handle_failure(
        self, error: ShoalError, failed: Changes, before: StackHistory, site: SiteCheck | None, *, atomic: bool
    ) -> ShoalError:
        """Restores what has to return, and records the result. Returns the error for the user."""
        result = Result.FAILED
        lines = [error.message]
        if atomic:
            result, report = self._recovery.restore_all(failed, before)
            lines = [error.message.replace(CONTINUES, ""), *report]
        elif isinstance(error, SiteBroken):
            lines += self._recovery.restore_some(failed, before, error.returning)
        else:
            lines += self._recovery.settle_removals(failed, before)
        if site is not None and isinstance(error, SiteBroken) and (atomic or error.returning):
            lines += map(output.make_printable, site.describe_still_broken())
        if not atomic:
            lines += leftstate.describe_kept(self._client, failed)
        lines += self.restore_values(failed)
        message = "\n".join(lines)
        broken = error.addresses if isinstance(error, SiteBroken) else {}
        self._lock.finish(ResultBody(result=result, addresses=broken, failure=leftstate.to_failure(message, failed)))
        self._clean_up()
        return InvalidArgument(message)

    def _clean_up(self) -> None:
        """Only with the lock: another deployment creates its secrets before its services. The next one tries again."""
        with contextlib.suppress(ShoalError):
            self._lock.confirm()
            kept = [spec for revision in history_of(self._client, self._name).revisions for spec in revision.services]
            remove_old_versions(self._client, self._name, kept)
