"""The first stage of a deployment's check: the managers update the services. Pure."""

from typing import Final

from api.rules.rollout.addresscheck import wait_beside_watch
from api.rules.rollout.crashes import WORKERS_MAX_S, watch_workers
from api.rules.rollout.decision import Decision
from api.rules.rollout.reasons import Code, Reason
from api.rules.rollout.settling import has_found_no_node, has_settled
from api.rules.rollout.state import Fail, Seen, Service, ServiceState, Stage, Step, Wait
from api.types.progress import Phase

POLL_S: Final = 0.1
POLL_MAX_S: Final = 1.0
UNCHANGED_S: Final = 20.0
"""How long to wait for a task of an unchanged service that happens to be starting."""


def record_progress(decision: Decision) -> None:
    state = decision.state
    if decision.seen.has_read_all:
        state.read_at = decision.now
    # A finished service keeps its phase until all are read back, so that its excused crashes fail nothing.
    for name, seen in decision.seen.services.items():
        first = ServiceState(sent_at=decision.now, since=decision.now, needs_watch=decision.facts[name].may_be_worker)
        service = state.services.setdefault(name, first)
        if service.is_finished and not decision.is_read_back:
            continue
        if seen.is_awaited:
            _record_awaited(decision, service, decision.facts[name], seen)
        else:
            _record_unchanged(decision, service, seen)


def _record_awaited(decision: Decision, service: ServiceState, facts: Service, seen: Seen) -> None:
    progress, now = seen.progress, decision.now
    lacks_node = progress.phase is Phase.UNSCHEDULABLE
    if progress.fresh != list(service.running) or lacks_node != (service.phase is Phase.UNSCHEDULABLE):
        service.since = now
    started = frozenset({*progress.fresh, *(task.id for task in progress.starting)})
    if started - service.started:
        service.started_at = now
    service.running, service.started = progress.fresh, started
    service.extra_watch_s = max(service.extra_watch_s, progress.extra_watch_s)
    if has_found_no_node(progress, now - service.since, service.extra_watch_s):
        service.fault = Code.NO_NODE
    elif seen.is_superseded:
        service.fault = Code.SUPERSEDED
    service.phase = Phase.FAILED if service.fault else progress.phase
    if service.phase not in (Phase.ROLLING_BACK, Phase.FAILED):
        is_refused = any(task.status.port_check and task.status.listens for task in progress.starting)
        service.is_held = is_refused and facts.starts_first and not facts.is_new and not service.is_live
    service.is_finished = service.phase is Phase.FAILED or has_settled(progress, now - service.since, facts.monitor_s)


def _record_unchanged(decision: Decision, service: ServiceState, seen: Seen) -> None:
    task = seen.progress.task
    is_starting = seen.progress.phase in (Phase.WORKING, Phase.READY) and not (task and task.status.err)
    allowed_s = min(UNCHANGED_S, decision.terms.timeout_s / 2)
    service.is_finished = not is_starting or decision.now - service.sent_at > allowed_s
    service.phase = Phase.DONE if service.is_finished else Phase.WORKING


def _is_rollout_late(decision: Decision) -> bool:
    """The managers' longer watch of a task belongs to no wait, because the new version already serves."""
    extra_s = max((service.extra_watch_s for service in decision.state.services.values()), default=0)
    return decision.now > decision.state.rollout_deadline + extra_s


def find_failed_update(decision: Decision) -> Fail | None:
    if decision.list_in_phase(Phase.ROLLING_BACK):
        return None
    migrating = decision.list_migrating()
    # `--atomic` would stop a task in the middle of its migration.
    if decision.terms.is_atomic and migrating and not _is_rollout_late(decision):
        return None
    return decision.fail(
        [_explain_service(decision, name) for name in decision.list_in_phase(Phase.FAILED)], spared=migrating
    )


def continue_rollout(decision: Decision) -> Step:
    state = decision.state
    if decision.is_all_finished() and not decision.list_in_phase(Phase.FAILED):
        # A service that was ready early may have failed, or been changed, since.
        if not decision.is_read_back:
            return Wait(reads_all=True)
        state.stage, state.workers_deadline = Stage.WORKERS, decision.now + min(decision.terms.timeout_s, WORKERS_MAX_S)
        return watch_workers(decision)
    if _is_rollout_late(decision):
        return _fail_at_time_limit(decision)
    watch_s = max((_find_remaining_watch_s(decision, name) for name in state.services), default=0.0)
    return wait_beside_watch(decision, min(max(POLL_S, (decision.now - state.began_at) / 50), POLL_MAX_S), watch_s)


def _find_remaining_watch_s(decision: Decision, name: str) -> float:
    service = decision.state.services[name]
    watched_until = service.since + decision.facts[name].monitor_s + service.extra_watch_s
    return watched_until - decision.now if service.running else 0.0


def _fail_at_time_limit(decision: Decision) -> Fail:
    """The managers cannot tell a program that never opens its port from a slow one, so its update would wait for
    ever. It returns, unless its data has changed, even long ago: a migration may be at work in a database."""
    closed = []
    for name in decision.list_in_phase(Phase.WORKING):
        starting, facts = decision.seen.services[name].progress.starting, decision.facts[name]
        is_closed = any(task.status.port_check or task.status.listens is False for task in starting)
        if is_closed and facts.is_changed and not facts.is_new and facts.failure_action == "rollback":
            closed.append(name)
    late = [name for name, service in decision.state.services.items() if not service.is_finished]
    reasons = [_explain_service(decision, name) for name in (*decision.list_in_phase(Phase.FAILED), *late)]
    spared = [name for name in decision.list_migrating() if name not in closed or not decision.is_data_untouched(name)]
    return decision.fail(reasons, closed, spared=spared, is_late=True)


def _explain_service(decision: Decision, name: str) -> Reason:
    progress, fault = decision.seen.services[name].progress, decision.state.services[name].fault
    task = None if fault is Code.SUPERSEDED else progress.task
    return Reason(fault or Code.SERVICE_FAILED, {"service": name}, "" if fault else progress.text, task)
