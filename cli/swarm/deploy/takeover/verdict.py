"""Waits for the services that an abandoned deployment has sent, tries the addresses, and records the result."""

import contextlib
from collections.abc import Collection, Sequence
from functools import partial
from typing import Final

from msgspec.structs import replace

from api.client.client import Client
from api.client.target import Target
from api.errors import ShoalError, Unavailable
from api.rules.rollout import decide
from api.rules.rollout.reasons import Line
from api.rules.rollout.state import Fail, Stage, Terms, Verdict
from api.types.stacks import Failure, Result, ResultBody
from api.types.takeover import Restoration, Takeover
from cli import output
from cli.swarm.deploy.apply.driver import Driver
from cli.swarm.deploy.apply.explain import explain
from cli.swarm.deploy.apply.failure import Explained, describe_failed_restoration, from_record, to_record
from cli.swarm.deploy.apply.probes import Prober
from cli.swarm.deploy.apply.terms import Evidence, Scope
from cli.swarm.deploy.deployment import Deployment
from cli.swarm.deploy.lock import Lock
from cli.swarm.deploy.options import Options
from cli.swarm.deploy.takeover.state import AbandonedDeployment
from cli.swarm.deploy.values.restore import restore_stored_by

WATCH_MIN_S: Final = 60
"""The leader watches the tasks for their whole `monitor` time again, and gets at least this much more."""


def main(host: str, order: Takeover) -> int:
    """Returns the exit status. After an error the revision has no result, and the leader runs this again."""
    with Client(Target(host)) as client:
        lock = Lock(client, order.stack)
        lock.adopt(order.token)
        try:
            _Verdict(client, order, lock).give()
        except ShoalError as error:
            output.print_error(error.message)
            return 1
        finally:
            lock.release()
    return 0


class _Verdict:
    def __init__(self, client: Client, order: Takeover, lock: Lock) -> None:
        self._client = client
        self._order = order
        self._lock = lock
        self._pending = order.pending
        self._options = Options(
            timeout=order.pending.options.timeout_s,
            allow_broken_addresses=order.pending.allows_closed_ports,
            ignore_majority=order.pending.ignores_majority,
        )
        self._deployment = Deployment(client, order.stack, lock, self._options)

    def give(self) -> None:
        state = AbandonedDeployment(self._client, self._order)
        if self._pending.restoration is not None:
            self._continue_restoration(state, self._pending.restoration)
            return
        if self._leave_to_user(state):
            return
        names = state.extent.sent | (set(self._pending.selected) - state.extent.unsent)
        driver = self._follow(state, names, self._options.timeout - self._order.age_s)
        verdict = self._run(driver, state)
        # The managers may have rolled services back until now.
        state = AbandonedDeployment(self._client, self._order)
        if self._leave_to_user(state):
            return
        if isinstance(verdict, Fail):
            self._restore(state, driver, verdict, self._deployment.explain_failure(driver, verdict))
        elif state.extent.unsent:  # the user may have cancelled on purpose, so they are neither sent nor a failure
            self._record_interruption(
                state, "the leader deploys no further service, and the site may not work without the remaining ones"
            )
        else:
            with contextlib.suppress(Explained):  # the revision says that it is live but broken
                self._deployment.record_live(driver, verdict)

    def _leave_to_user(self, state: AbandonedDeployment) -> bool:
        """Whoever has changed a service since is at work on the stack, and the verdict would be about their change."""
        if names := ", ".join(sorted(state.extent.changed_by_others)):
            self._record_interruption(
                state, f"the leader does not check it, because another command has changed {names}"
            )
        return bool(names)

    def _record_interruption(self, state: AbandonedDeployment, reason: str) -> None:
        failure = to_record([Line(reason)], sorted(state.extent.unsent))
        self._lock.finish(ResultBody(result=Result.INTERRUPTED, failure=failure))

    def _follow(self, state: AbandonedDeployment, names: Collection[str], remaining_s: float) -> Driver:
        revision, rollout = state.revision, state.to_rollout(self._lock.confirm, self._options, names)
        evidence = Evidence(worked=revision.worked, statuses=revision.statuses)
        sent = replace(rollout.plan, changed=frozenset(state.extent.sent))
        terms = Scope(
            sent, self._pending.restorable, state.list_repeated(), listens=lambda name: name in self._pending.listening
        ).list_terms(
            self._options.timeout,
            None if self._options.allow_broken_addresses else evidence,
            is_atomic=self._pending.options.atomic,
        )
        driver = Driver(self._client, rollout, terms, Prober(self._client, self._order.stack, revision.http_ports))
        monitor_s = max((terms.services[name].monitor_s for name in rollout.watches), default=0)
        driver.state = decide.resume(terms, driver.state.began_at, max(remaining_s, monitor_s + WATCH_MIN_S))
        return driver

    def _run(self, driver: Driver, state: AbandonedDeployment) -> Verdict:
        """Raises Unavailable, because then nothing is known against the new version."""
        for removed, successors in state.extent.successors.items():
            if state.extent.unsent.issuperset(successors):
                line = Line(
                    f"it was interrupted: it has removed {removed}, and has not deployed {', '.join(successors)}"
                )
                return driver.fail(Explained([line]))
        verdict = driver.run()
        if isinstance(driver.error, Unavailable):
            raise driver.error
        return verdict

    def _continue_restoration(self, state: AbandonedDeployment, known: Restoration) -> None:
        """A service whose restoration was sent has its earlier spec again, but its tasks may not have that yet."""
        cause, obstacles = from_record(state.revision.failure or Failure()), []
        if others := ", ".join(sorted(state.extent.changed_by_others - state.list_restored())):
            obstacles = [Line(f"another command has changed {others}")]
        elif returning := state.list_updating() & (state.extent.unsent | state.extent.changed_by_others):
            driver = self._follow(state, returning, self._options.timeout)
            driver.state.terms = Terms(services=driver.state.terms.services, timeout_s=self._options.timeout)
            if isinstance(verdict := driver.run(), Fail):
                obstacles = explain(self._client, driver, verdict.reasons)
            if isinstance(driver.error, Unavailable):
                raise driver.error
        if obstacles:
            lines = [*cause, *describe_failed_restoration(self._order.stack, obstacles)]
            failure = to_record(lines, sorted(state.extent.unsent))
            self._lock.finish(ResultBody(result=Result.FAILED, addresses=state.revision.addresses, failure=failure))
            return
        state = AbandonedDeployment(self._client, self._order)
        driver = self._follow(state, state.extent.sent, self._options.timeout)
        driver.state.stage, driver.state.returning = Stage.RESTORATION, frozenset(known.returning or ())
        self._restore(state, driver, Fail(reasons=(), restoration=known, addresses=state.revision.addresses), cause)

    def _restore(self, state: AbandonedDeployment, driver: Driver, failure: Fail, cause: Sequence[Line]) -> None:
        seen, watches = driver.rollout.seen, driver.rollout.watches
        driver.rollout = state.to_rollout(self._lock.confirm, self._options)
        driver.rollout.seen, driver.rollout.watches = seen, watches
        self._deployment.planner.successions = state.list_successions()
        if state.revision.origin.changed_values:
            arguments = self._client, self._lock, self._order.stack, state.revision
            self._deployment.restore_values = partial(restore_stored_by, *arguments)
        self._deployment.restore(driver, failure, cause, state.history_before())
