"""The one function that decides whether a deployment has succeeded, and which services a failure restores. Pure.

Success needs evidence: the changed services run, none crashes, and the addresses respond. `judge.py` says how far a
single service has come, and the managers' rollback of a failed update is an observation here. The client and the leader
run the same loop around this function (`cli.swarm.deploy.apply.driver`).
"""

from collections.abc import Collection, Iterable, Mapping, Sequence
from typing import Final

from api.rules.rollout import pagestatus
from api.rules.rollout.addresses import Address, Certificate
from api.rules.rollout.reasons import Code, Reason
from api.rules.rollout.state import (
    Ask,
    Complete,
    DeploymentState,
    Fail,
    LiveButBroken,
    Observations,
    Question,
    Report,
    Seen,
    Service,
    ServiceState,
    Stage,
    Step,
    Succeed,
    Terms,
    Wait,
)
from api.types.progress import Phase
from api.types.readiness import DATA_QUIET_S, RESPONSE_S
from api.types.takeover import Restoration

POLL_S: Final = 0.1
POLL_MAX_S: Final = 1.0
READ_S: Final = 0.5
"""Between two observations of a finished service, for its crashes."""
UNSCHEDULABLE_S: Final = 20.0
UNCHANGED_S: Final = 20.0
"""How long to wait for a task of an unchanged service that happens to be starting."""
FIRST_START_S: Final = 60.0
"""A new service may exit for this long after the deployment's other new services have started. Many programs exit until
their database accepts connections, and a database without a health check counts as running before it does."""
WORKER_S: Final = 15.0
"""How long a worker is watched. Only its exit can show that it is broken."""
WORKERS_MAX_S: Final = FIRST_START_S + 2 * WORKER_S
"""Each excused crash begins a watch again."""
PASSES: Final = 3
"""In a row, for an address that worked. A single good response may come from an old task that is just leaving."""
PASS_PAUSE_S: Final = 0.15
RETRY_S: Final = 1.0
DATA_POLL_S: Final = 5.0
CERTIFICATE_S: Final = 15.0
"""Most orders of a certificate take less."""
OTHER_START_PERIOD_S: Final = 60.0
"""A database often has a `start_period` of many minutes, which must not keep another service's broken version live."""


def begin(terms: Terms, now: float) -> DeploymentState:
    changed = {name for name, service in terms.services.items() if service.is_changed}
    return DeploymentState(
        terms=terms, began_at=now, deadline=now + terms.timeout_s, restorable=terms.removed | changed, read_at=now
    )


def decide(state: DeploymentState, seen: Observations, now: float) -> tuple[DeploymentState, Step]:
    """Returns the next state, and what the loop does next."""
    after = state.copy()
    try:
        return after, _Decision(after, seen, now).choose_step()
    except _Unanswered as unanswered:
        return state, unanswered.ask


def is_patient(state: DeploymentState, services: Mapping[str, Seen], name: str, now: float) -> bool:
    """For `ProgressRequest.is_patient`: whether a new service may be exiting only because another new one has not
    finished its start."""
    facts = state.terms.services
    others = [other for other in services if other != name and _is_new_server(facts[other])]
    if not _is_new_server(facts[name]):
        return False
    if name not in state.services or any(services[other].progress.starting for other in others):
        return True
    # Services that both keep exiting must not excuse each other, so only a lasting start counts.
    known = [state.services[other] for other in others if other in state.services]
    began_at = max([state.services[name].sent_at, *(other.since for other in known if other.is_finished)])
    return bool(others) and now - began_at < max(FIRST_START_S, facts[name].start_period_s)


def choose_returning(terms: Terms, restorable: Collection[str], owners: Collection[str]) -> set[str]:
    """After a broken address, nothing shows which service is at fault. So all changed ones return, unless that could
    damage their data. `owners`: the services that had or have the broken addresses."""
    changed = {name: terms.services[name] for name in restorable if name in terms.services}
    updated = {name for name, service in changed.items() if not service.is_new and not service.is_job}
    new = {name for name, service in changed.items() if service.is_new and _is_server(service)}
    rolling_back = {name for name in updated | new if changed[name].failure_action == "rollback"}
    returning = {name for name in updated if why_staying(changed[name], is_owner=name in owners) is None}
    removed = terms.removed.intersection(restorable)
    if not removed:
        return returning | (new & rolling_back).intersection(owners)
    # A new service may be the successor of a removed one, and have its routes or ports.
    returning |= new
    if rolling_back != updated | new and not returning & rolling_back:
        return set()  # the user has asked to keep the failed state
    return returning | removed


def why_staying(service: Service, *, is_owner: bool = False) -> Code | None:
    """Returns None if an updated service returns to its earlier version."""
    if service.failure_action != "rollback":
        return Code.CONTINUES if service.failure_action == "continue" else Code.PAUSES
    return Code.UPGRADED_FILES if service.may_upgrade_files and not is_owner else None


def _is_server(service: Service) -> bool:
    return not service.is_job and not service.is_scheduled


def _is_new_server(service: Service) -> bool:
    return service.is_new and _is_server(service)


class _Unanswered(Exception):
    def __init__(self, ask: Ask) -> None:
        self.ask = ask


class _Decision:
    """Changes the state that it gets."""

    def __init__(self, state: DeploymentState, seen: Observations, now: float) -> None:
        self._state, self._seen, self._now = state, seen, now
        self._terms, self._facts = state.terms, state.terms.services
        self._is_read_back = seen.has_read_all and state.stage is Stage.ROLLOUT and self._is_all_finished()

    def choose_step(self) -> Step:
        state = self._state
        self._record_progress()
        if state.stage in (Stage.RESTORATION, Stage.RECHECK):
            return self._check_after_restoration()
        if self._seen.error is not None:
            return self._fail([self._seen.error], spared=self._list_migrating())
        if self._list_in_phase(Phase.FAILED, Phase.ROLLING_BACK):
            return self._find_failed_update() or self._continue_rollout()
        if failure := self._find_crashes() or self._find_broken_addresses():
            return failure
        if state.stage is Stage.ROLLOUT:
            return self._continue_rollout()
        return self._watch_workers() if state.stage is Stage.WORKERS else self._conclude()

    def _ask(self, question: Question, name: str) -> bool:
        if (question, name) not in self._seen.answers:
            raise _Unanswered(Ask(question, name))
        return self._seen.answers[question, name]

    def _fail(
        self,
        reasons: Sequence[Reason],
        returning: Iterable[str] = (),
        *,
        spared: Collection[str] = (),
        broken: Sequence[Address] = (),
        is_late: bool = False,
    ) -> Fail:
        """The one exit of every failure. `spared`: the services that must not be stopped now."""
        state = self._state
        if self._terms.is_atomic and state.stage is not Stage.RECHECK:
            # It restores all services, and one without a health check is live while it may still upgrade its files.
            live = [name for name in self._list_in_phase(Phase.READY, Phase.DONE) if not self._has_crashed(name)]
            upgrading = [name for name in live if self._facts[name].may_upgrade_files and self._is_changing_data(name)]
            spared = {*spared, *upgrading}
        if state.stage is not Stage.RECHECK:
            has_timed_out = is_late or (state.stage is Stage.ADDRESSES and self._now > state.deadline)
            state.deadline = self._now + (0 if has_timed_out else self._terms.timeout_s)
        state.stage, state.returning = Stage.RESTORATION, frozenset(returning).difference(spared)
        # An unchanged service is finished also if it does not run.
        running = (
            name for name, seen in self._seen.services.items() if seen.is_awaited or seen.progress.phase is Phase.DONE
        )
        passed = {name for name in running if state.services[name].phase is Phase.DONE and not self._has_crashed(name)}
        left = [Reason(Code.LEFT_RUNNING, {"service": name}) for name in sorted(spared) if not self._facts[name].is_new]
        restoration = Restoration(
            returning=sorted(state.returning),
            left_starting=sorted(spared),
            serving=sorted(name for name, service in state.services.items() if service.running),
            ready=sorted(passed),
        )
        return Fail(
            reasons=[*reasons, *left],
            restoration=restoration,
            addresses={address.name: address.state for address in broken},
            steady=frozenset(name for name in passed if state.services[name].is_finished),
            is_late=is_late,
        )

    # --- the rollout ------------------------------------------------------------------------------------------

    def _record_progress(self) -> None:
        state = self._state
        if self._seen.has_read_all:
            state.read_at = self._now
        # A finished service keeps its phase until all are read back, so that its excused crashes fail nothing.
        for name, seen in self._seen.services.items():
            first = ServiceState(sent_at=self._now, since=self._now, needs_watch=self._facts[name].may_be_worker)
            service = state.services.setdefault(name, first)
            if service.is_finished and not self._is_read_back:
                continue
            if seen.is_awaited:
                self._record_awaited(service, self._facts[name], seen)
            else:
                self._record_unchanged(service, seen)

    def _record_awaited(self, service: ServiceState, facts: Service, seen: Seen) -> None:
        progress, now = seen.progress, self._now
        lacks_node = progress.phase is Phase.UNSCHEDULABLE
        if progress.fresh != list(service.running) or lacks_node != (service.phase is Phase.UNSCHEDULABLE):
            service.since = now
        started = frozenset({*progress.fresh, *(task.id for task in progress.starting)})
        if started - service.started:
            service.started_at = now
        service.running, service.started = progress.fresh, started
        service.extra_watch_s = max(service.extra_watch_s, progress.extra_watch_s)
        if lacks_node and now - service.since > UNSCHEDULABLE_S + service.extra_watch_s:
            service.fault = Code.NO_NODE
        elif seen.is_superseded:
            service.fault = Code.SUPERSEDED
        service.phase = Phase.FAILED if service.fault else progress.phase
        is_monitored = not progress.fresh or now - service.since >= facts.monitor_s
        service.is_finished = service.phase is Phase.FAILED or (service.phase is Phase.DONE and is_monitored)

    def _record_unchanged(self, service: ServiceState, seen: Seen) -> None:
        task = seen.progress.task
        is_starting = seen.progress.phase in (Phase.WORKING, Phase.READY) and not (task and task.status.err)
        allowed_s = min(UNCHANGED_S, self._terms.timeout_s / 2)
        service.is_finished = not is_starting or self._now - service.sent_at > allowed_s
        service.phase = Phase.DONE if service.is_finished else Phase.WORKING

    def _list_in_phase(self, *phases: Phase) -> list[str]:
        return [name for name, service in self._state.services.items() if service.phase in phases]

    def _is_all_finished(self) -> bool:
        services = self._state.services
        is_all_known = self._seen.is_all_sent and services.keys() == self._seen.services.keys()
        return is_all_known and all(service.is_finished for service in services.values())

    def _is_rollout_late(self) -> bool:
        """The managers' longer watch of a task belongs to no wait, because the new version already serves."""
        extra_s = max((service.extra_watch_s for service in self._state.services.values()), default=0)
        return self._now > self._state.deadline + extra_s

    def _find_failed_update(self) -> Fail | None:
        if self._list_in_phase(Phase.ROLLING_BACK):
            return None
        migrating = self._list_migrating()
        # `--atomic` would stop a task in the middle of its migration.
        if self._terms.is_atomic and migrating and not self._is_rollout_late():
            return None
        return self._fail([*map(self._explain_service, self._list_in_phase(Phase.FAILED))], spared=migrating)

    def _continue_rollout(self) -> Step:
        state = self._state
        if self._is_all_finished() and not self._list_in_phase(Phase.FAILED):
            # A service that was ready early may have failed, or been changed, since.
            if not self._is_read_back:
                return Wait(reads_all=True)
            state.stage, state.deadline = Stage.WORKERS, self._now + min(self._terms.timeout_s, WORKERS_MAX_S)
            return self._watch_workers()
        if self._is_rollout_late():
            return self._fail_at_time_limit()
        watch_s = max(map(self._find_remaining_watch_s, state.services), default=0.0)
        return self._wait_beside_watch(min(max(POLL_S, (self._now - state.began_at) / 50), POLL_MAX_S), watch_s)

    def _find_remaining_watch_s(self, name: str) -> float:
        service = self._state.services[name]
        watched_until = service.since + self._facts[name].monitor_s + service.extra_watch_s
        return watched_until - self._now if service.running else 0.0

    def _fail_at_time_limit(self) -> Fail:
        """The managers cannot tell a program that never opens its port from a slow one, so its update would wait for
        ever. It returns, unless it may be working on its data."""
        closed = []
        for name in self._list_in_phase(Phase.WORKING):
            starting, facts = self._seen.services[name].progress.starting, self._facts[name]
            is_closed = any(task.status.port_check or task.status.listens is False for task in starting)
            if is_closed and facts.is_changed and not facts.is_new and facts.failure_action == "rollback":
                closed.append(name)
        late = [name for name, service in self._state.services.items() if not service.is_finished]
        reasons = [*map(self._explain_service, (*self._list_in_phase(Phase.FAILED), *late))]
        return self._fail(reasons, closed, spared=self._list_migrating(), is_late=True)

    def _explain_service(self, name: str) -> Reason:
        progress, fault = self._seen.services[name].progress, self._state.services[name].fault
        task = None if fault is Code.SUPERSEDED else progress.task
        return Reason(fault or Code.SERVICE_FAILED, {"service": name}, "" if fault else progress.text, task)

    def _list_migrating(self) -> list[str]:
        """Returns the services whose starting task may be migrating or recovering its data. One that listens on another
        port than its route names has finished its start, unless its data still changes."""
        names = []
        for name in self._list_in_phase(Phase.WORKING):
            seen = self._seen.services[name]
            if not (seen.is_awaited and seen.progress.starting and self._facts[name].has_data):
                continue
            listens_elsewhere = all(task.status.port_check and task.status.listens for task in seen.progress.starting)
            if not listens_elsewhere or self._ask(Question.CHANGES_DATA, name):
                names.append(name)
        return names

    # --- late crashes: the imports of a large program can take longer than the managers' watch ----------------

    def _find_crashes(self) -> Fail | None:
        services = self._state.services
        for name in services:
            if self._facts[name].counts_crashes:
                self._record_crashes(name)
        # Only now, because a crash that is new in this observation has happened before it.
        for name, service in services.items():
            is_live = service.phase is Phase.DONE or (service.is_live and not self._facts[name].is_job)
            if is_live and service.live_at is None:
                service.live_at = self._now
        if not (crashed := list(filter(self._has_crashed, services))):
            return None
        reasons = [
            Reason(Code.CRASHED, {"service": name}, task=[*services[name].crashes.values()][-1]) for name in crashed
        ]
        # `--atomic` restores the others too. One without a health check is live while it may still migrate its data.
        others = [name for name in self._facts if name not in crashed] if self._terms.is_atomic else []
        returning = []
        for name in crashed:
            if (code := why_staying(self._facts[name])) is None:
                returning.append(name)
            elif not self._terms.is_atomic:
                reasons.append(Reason(Code.STAYS, {"service": name, "why": code.value}))
        return self._fail(reasons, returning, spared=list(filter(self._is_changing_data, others)))

    def _record_crashes(self, name: str) -> None:
        service, progress = self._state.services[name], self._seen.services[name].progress
        service.most_running = max(service.most_running, len(progress.fresh))
        crashed = [task for run, task in progress.crashed.items() if run not in service.seen_crashes]
        service.seen_crashes = service.seen_crashes.union(progress.crashed)
        others = (other for other, seen in self._seen.services.items() if other != name and seen.is_awaited)
        if crashed and (not self._seen.is_all_sent or any(map(self._is_starting, others))):
            # Many programs exit until their database is back. This one still has to show that it works then.
            service.needs_watch, service.watched_since = True, None
        else:
            service.crashes = {**service.crashes, **{task.slot or task.node_id: task for task in crashed}}
        if service.watched_since is None and progress.phase in (Phase.READY, Phase.DONE):
            service.watched_since = self._now

    def _is_starting(self, name: str) -> bool:
        service, seen = self._state.services[name], self._seen.services[name]
        if service.live_at is None:
            return True
        if self._facts[name].counts_crashes and seen.progress.crashed:  # two that keep exiting excuse nothing
            return False
        # Without a health check, a database counts as running before it accepts connections.
        is_young = _is_new_server(self._facts[name]) and self._now - service.live_at < FIRST_START_S
        return (is_young or seen.has_listened) and bool(service.running) and not self._ask(Question.LISTENS, name)

    def _has_crashed(self, name: str) -> bool:
        service, facts = self._state.services[name], self._facts[name]
        replicas = max(service.most_running, facts.replicas, len(service.crashes))
        return len(service.crashes) > facts.max_failure_ratio * replicas

    def _watch_workers(self) -> Step:
        state, remaining_s = self._state, 0.0
        for name, service in state.services.items():
            if not service.needs_watch or not self._facts[name].counts_crashes:
                continue
            # The spec shows neither the health check of an image, nor a port that only other services use.
            if not service.seen_crashes and (
                not service.running or service.extra_watch_s or self._ask(Question.LISTENS, name)
            ):
                service.needs_watch = False
            else:
                since = self._now if service.watched_since is None else service.watched_since
                remaining_s = max(remaining_s, since + WORKER_S - self._now)
        if remaining_s > 0 and self._now <= state.deadline:
            return self._wait_beside_watch(min(READ_S, remaining_s), remaining_s)
        # An address that has worked with the new version gets its whole time for a later error.
        state.since = {name: self._now for name in state.passes if name not in (state.pending or ())}
        state.live_at = self._now if state.live_at is None else min(state.live_at, self._now)
        state.stage, state.deadline = Stage.ADDRESSES, self._now + self._terms.timeout_s
        state.begin_tries()
        return Complete()

    # --- addresses --------------------------------------------------------------------------------------------

    def _wait_beside_watch(self, pause_s: float, watch_s: float) -> Wait:
        """The addresses are tried from the moment when only the new version has traffic, so that visitors' errors end
        early. A slow response of a working site must not prolong the watch, so none is tried just before its end."""
        state, then = self._state, self._now + pause_s
        is_live = self._seen.is_all_sent and all(service.is_live for service in state.services.values())
        live_at = None
        if is_live and self._terms.judges_early:
            live_at = max([state.live_at or self._now, *map(self._find_end_of_old_traffic, state.services)])
        if live_at != state.live_at:
            state.live_at = live_at
            state.begin_tries()
        is_due = live_at is not None and then >= max(live_at, state.next_try_at, state.silent_until)
        is_needed = bool(self._state.broken) or (watch_s > RESPONSE_S and state.pending != {})
        counts_crashes = any(self._facts[name].counts_crashes for name in state.services)
        return Wait(
            pause_s=pause_s,
            reads_all=counts_crashes and then - state.read_at >= READ_S,
            tries_addresses=self._terms.tries_addresses and is_due and is_needed,
        )

    def _find_end_of_old_traffic(self, name: str) -> float:
        service, facts = self._state.services[name], self._facts[name]
        if not service.running or facts.is_new:
            return 0.0
        if facts.has_canary:  # its old tasks keep their traffic
            return float("inf")
        return service.since + facts.monitor_s if facts.starts_first else 0.0

    def _record_addresses(self, tried: Sequence[Address]) -> None:
        state, pending = self._state, {}
        if state.pending is None:
            failing = [address for address in tried if not address.works and not address.is_off_on_purpose]
            state.still_broken = [address for address in failing if address.name in self._terms.broken_before]
        for address in tried:
            if (state.pending is not None and address.name not in state.pending) or not self._is_judged(address):
                continue
            name, is_compared = address.name, self._is_compared(address)
            has_passed = address.works if is_compared else not address.has_server_error
            state.passes[name] = state.passes.get(name, 0) + 1 if has_passed else 0
            state.failures[name] = state.failures.get(name, 0) + (not has_passed)
            if state.passes[name] < (PASSES if is_compared else 1):
                pending[name] = address
        state.pending, state.next_try_at = pending, self._now + RETRY_S

    def _is_compared(self, address: Address) -> bool:
        return address.name in self._terms.worked

    def _is_judged(self, address: Address) -> bool:
        terms = self._terms
        if address.is_off_on_purpose:
            return False
        if address.certificate is not Certificate.PRESENT and address.name not in terms.worked.keys() - terms.renamed:
            # A new name cannot respond before it has a certificate, and gets none before it resolves.
            is_expected = self._now < (self._state.live_at or 0.0) + CERTIFICATE_S
            if address.certificate is Certificate.REFUSED or not is_expected:
                return False
        is_checked = not terms.checked.isdisjoint((address.service, address.redirected_by))
        is_required = (is_checked or address.name in terms.unrepaired) and self._state.stage is not Stage.RECHECK
        return self._is_compared(address) or is_required

    def _find_broken_addresses(self) -> Fail | None:
        """Fails once an address that worked has had its time."""
        self._watch_writers()
        if self._seen.addresses is None or self._state.live_at is None:
            return None
        self._record_addresses(self._seen.addresses)
        broken = list(filter(self._is_compared, self._state.broken))
        returning = choose_returning(self._terms, self._state.restorable, self._list_owners(broken))
        overdue = next((address for address in broken if self._is_overdue(address, returning)), None)
        if overdue is None or (self._state.stage is Stage.RECHECK and not returning):
            return None
        seconds = f"{self._now - self._find_start(overdue):.0f}"
        reasons = [
            Reason(
                Code.RENAMED_BROKEN if address.name in self._terms.renamed else Code.ADDRESS_BROKEN,
                {"address": address.name, "seconds": seconds, "state": address.state, "service": address.service},
            )
            for address in broken
        ]
        migrating, spared = self._list_migrating(), []
        for name in sorted(self._state.restorable & self._facts.keys()):
            has_earlier_data = self._facts[name].has_data and not self._facts[name].is_new
            if has_earlier_data and (
                name in migrating or self._may_be_starting(name, overdue) or self._is_changing_data(name)
            ):
                spared.append(name)
        if self._state.stage is Stage.RECHECK and returning.issubset(spared):
            return None
        return self._fail(reasons, returning, spared=spared, broken=broken)

    def _list_owners(self, broken: Sequence[Address]) -> set[str]:
        earlier = {self._terms.worked[address.name] for address in broken if not address.redirected_by}
        return earlier | {address.service for address in broken}

    def _find_start(self, address: Address) -> float:
        return self._state.since.get(address.name, self._state.live_at or 0.0)

    def _is_out_of_time(self) -> bool:
        return self._state.stage in (Stage.ADDRESSES, Stage.RECHECK) and self._now > self._state.deadline

    def _is_overdue(self, address: Address, returning: Collection[str] = ()) -> bool:
        """Whether nothing excuses the errors of a broken address any more. One bad response proves nothing."""
        state = self._state
        if state.failures[address.name] < pagestatus.TRIES:
            return False
        if self._is_out_of_time():
            return True
        begins_at = self._find_start(address)
        for name, service in state.services.items():
            if self._facts[name].is_suspect and service.started_at is not None:
                limit_s = float("inf") if name == address.service else OTHER_START_PERIOD_S
                begins_at = max(begins_at, service.started_at + min(self._facts[name].start_period_s, limit_s))
        if self._now < begins_at + pagestatus.tolerance_s(address.status):
            return False
        if any(self._may_be_starting(name, address) for name in self._facts):
            return False
        # Another service's writes do not explain the address. They delay only a restoration of nothing else.
        writers = [address.service] if self._is_changing_data(address.service) else []
        if not writers and returning and all(map(self._is_changing_data, returning)):
            writers = list(returning)
        if writers and address.is_program_error:
            # A program that responds may write a session for each request, also for those of this check.
            state.writers, state.silent_until = frozenset(writers), self._now + DATA_QUIET_S + DATA_POLL_S
            state.next_try_at = self._now + DATA_POLL_S
        return not writers

    def _watch_writers(self) -> None:
        state = self._state
        if not state.writers or self._now < state.next_try_at:
            return
        stopped = [name for name in state.writers if not self._is_changing_data(name)]
        for name in stopped:
            state.services.setdefault(name, ServiceState(sent_at=self._now, since=self._now)).is_quiet = True
        if stopped or self._now >= state.silent_until or self._is_out_of_time():
            state.writers, state.silent_until = frozenset(), 0.0
        else:
            state.next_try_at = self._now + DATA_POLL_S

    def _may_be_starting(self, name: str, address: Address) -> bool:
        """Without a health check a task runs from its first moment, but its program may migrate for minutes. A worker
        never opens a port, so only a service that is expected to listen counts."""
        facts, seen = self._facts[name], self._seen.services.get(name)
        has_failed = name in self._list_in_phase(Phase.FAILED) or (
            name in self._state.services and self._has_crashed(name)
        )
        # A version that has failed is not waited for, unless it may be recovering or migrating its data.
        is_given_up = has_failed and name in self._state.restorable and (facts.is_new or not facts.has_data)
        if not facts.is_suspect or is_given_up:
            return False
        if name == address.service:
            is_server = not address.is_program_error
        elif facts.is_new and not address.is_program_error:
            # A first deployment has no earlier state to compare with, and all its workers are new.
            owner = self._facts.get(address.service)
            is_server = self._is_compared(address) or (owner is not None and name in owner.dependencies)
        else:
            is_server = seen is not None and seen.has_listened
        return is_server and not self._ask(Question.LISTENS, name)

    def _is_changing_data(self, name: str) -> bool:
        facts, service = self._facts.get(name), self._state.services.get(name)
        if facts is None or not (facts.has_data and facts.is_suspect) or (service is not None and service.is_quiet):
            return False
        return self._ask(Question.CHANGES_DATA, name)

    def _wait_for_addresses(self) -> Wait:
        state = self._state
        pause_s = RETRY_S if state.broken or state.writers else PASS_PAUSE_S if state.pending else 0.0
        reads_all = state.stage is Stage.ADDRESSES and self._now + pause_s - state.read_at >= READ_S
        return Wait(pause_s=pause_s, reads_all=reads_all and self._counts_crashes(), tries_addresses=not state.writers)

    def _counts_crashes(self) -> bool:
        return any(self._facts[name].counts_crashes for name in self._state.services)

    def _conclude(self) -> Step:
        pending, broken = self._state.pending, self._state.broken
        if pending is None and not self._terms.tries_addresses:
            pending = {}
        if pending is None or len(broken) < len(pending) or any(map(self._is_compared, broken)):
            return self._wait_for_addresses()
        # Only a response of this moment shows that an address is still broken.
        if broken and (self._seen.addresses is None or not all(map(self._is_overdue, broken))):
            return self._wait_for_addresses()
        if self._counts_crashes() and not self._seen.has_read_all:
            return Wait(reads_all=True, tries_addresses=bool(broken))
        reasons = [
            Reason(Code.GIVES_ERROR, {"address": address.name, "state": address.state, "service": address.service})
            for address in broken
        ]
        for name, seen in self._seen.services.items():
            if self._facts[name].is_replaced and len(seen.progress.excused) >= max(self._facts[name].replicas, 1):
                reasons.append(Reason(Code.NEVER_RAN, {"service": name}, next(iter(seen.progress.excused.values()))))
        if reasons:
            return LiveButBroken(reasons, broken)
        unjudged = [address for address in self._state.still_broken if address.name not in self._state.passes]
        return Succeed(
            [address for address in unjudged if address.has_server_error and address.certificate is Certificate.PRESENT]
        )

    # --- after a restoration ----------------------------------------------------------------------------------

    def _check_after_restoration(self) -> Step:
        """Whatever has failed, the addresses that worked are tried again. If one stays broken, more services return."""
        state, seen, terms = self._state, self._seen, self._terms
        if state.stage is Stage.RESTORATION:
            restorable = seen.restorable - state.returning
            # The return of a worker repairs no address, so the time for errors runs on.
            may_repair = not all(map(self._is_worker, state.restorable - restorable))
            state.since = (
                {} if may_repair else {address.name: self._find_start(address) for address in self._state.broken}
            )
            state.stage, state.restorable, state.live_at = Stage.RECHECK, restorable, self._now
            state.begin_tries()
            state.writers, state.silent_until = frozenset(), 0.0
            # An earlier version without a health check may still be starting.
            state.reports_at = self._now + (pagestatus.ERROR_S if seen.has_restored else 0)
            state.deadline = max(state.deadline, state.reports_at)
            return Wait(tries_addresses=True) if terms.worked or terms.broken_before else self._report([])
        if failure := self._find_broken_addresses():
            return failure
        broken = self._state.broken
        if state.pending == {}:
            return self._report([])
        can_restore = choose_returning(terms, state.restorable, self._list_owners(broken))
        is_settled = self._is_out_of_time() or (not can_restore and self._now >= state.reports_at)
        if (
            is_settled
            and seen.addresses is not None
            and any(state.failures[address.name] >= pagestatus.TRIES for address in broken)
        ):
            return self._report(broken)
        return self._wait_for_addresses()

    def _is_worker(self, name: str) -> bool:
        seen = self._seen.services.get(name)
        return seen is not None and self._facts[name].may_be_worker and not seen.has_listened

    def _report(self, broken: Sequence[Address]) -> Report:
        if not broken:
            return Report(still_broken=self._state.still_broken)
        staying = {}
        for name in sorted(self._state.restorable & self._facts.keys()):
            facts = self._facts[name]
            if not facts.is_new and not facts.is_job:
                staying[name] = why_staying(facts, is_owner=name in self._list_owners(broken)) or Code.CHANGES_DATA
        return Report(broken=broken, staying=staying)
