"""Late crashes: the imports of a large program can take longer than the managers' watch. Pure."""

from typing import Final

from api.rules.rollout.addresscheck import READ_S, wait_beside_watch, wait_for_old_tasks
from api.rules.rollout.decision import FIRST_START_S, Decision
from api.rules.rollout.oldtasks import OLD_TASKS_S
from api.rules.rollout.reasons import Code, Reason
from api.rules.rollout.returning import why_staying
from api.rules.rollout.state import Fail, Question, Stage, Step
from api.types.progress import Phase

WORKER_S: Final = 15.0
"""How long a worker is watched. Only its exit can show that it is broken."""
WORKERS_MAX_S: Final = FIRST_START_S + 2 * WORKER_S
"""Each excused crash begins a watch again."""


def find_crashes(decision: Decision) -> Fail | None:
    services = decision.state.services
    for name in services:
        if decision.facts[name].counts_crashes:
            _record_crashes(decision, name)
    # Only now, because a crash that is new in this observation has happened before it.
    for name, service in services.items():
        is_live = service.phase is Phase.DONE or (service.is_live and not decision.facts[name].is_job)
        if is_live and service.live_at is None:
            service.live_at = decision.now
    if not (crashed := list(filter(decision.has_crashed, services))):
        return None
    reasons = [Reason(Code.CRASHED, {"service": name}, task=[*services[name].crashes.values()][-1]) for name in crashed]
    # `--atomic` restores the others too. One without a health check is live while it may still migrate its data.
    others = [name for name in decision.facts if name not in crashed] if decision.terms.is_atomic else []
    returning = []
    for name in crashed:
        if (code := why_staying(decision.facts[name])) is None:
            returning.append(name)
        elif not decision.terms.is_atomic:
            reasons.append(Reason(Code.STAYS, {"service": name, "why": code.value}))
    return decision.fail(reasons, returning, spared=list(filter(decision.is_changing_data, others)))


def _record_crashes(decision: Decision, name: str) -> None:
    service, progress = decision.state.services[name], decision.seen.services[name].progress
    service.most_running = max(service.most_running, len(progress.fresh))
    crashed = [task for run, task in progress.crashed.items() if run not in service.seen_crashes]
    service.seen_crashes = service.seen_crashes.union(progress.crashed)
    others = (other for other, seen in decision.seen.services.items() if other != name and seen.is_awaited)
    if crashed and (not decision.seen.is_all_sent or any(_is_starting(decision, other) for other in others)):
        # Many programs exit until their database is back. This one still has to show that it works then.
        service.needs_watch, service.watched_since = True, None
    else:
        service.crashes = {**service.crashes, **{task.slot or task.node_id: task for task in crashed}}
    if service.watched_since is None and progress.phase in (Phase.READY, Phase.DONE):
        service.watched_since = decision.now


def _is_starting(decision: Decision, name: str) -> bool:
    service, seen = decision.state.services[name], decision.seen.services[name]
    if service.live_at is None:
        return True
    if decision.facts[name].counts_crashes and seen.progress.crashed:  # two that keep exiting excuse nothing
        return False
    # Without a health check, a database counts as running before it accepts connections.
    is_young = decision.facts[name].is_new_server and decision.now - service.live_at < FIRST_START_S
    return (is_young or seen.has_listened) and bool(service.running) and not decision.ask(Question.LISTENS, name)


def watch_workers(decision: Decision) -> Step:
    state, remaining_s = decision.state, 0.0
    for name, service in state.services.items():
        if not service.needs_watch or not decision.facts[name].counts_crashes:
            continue
        # The spec shows neither the health check of an image, nor a port that only other services use.
        if not service.seen_crashes and (
            not service.running or service.extra_watch_s or decision.ask(Question.LISTENS, name)
        ):
            service.needs_watch = False
        else:
            since = decision.now if service.watched_since is None else service.watched_since
            remaining_s = max(remaining_s, since + WORKER_S - decision.now)
    if remaining_s > 0 and decision.now <= state.workers_deadline:
        return wait_beside_watch(decision, min(READ_S, remaining_s), remaining_s)
    state.stage, state.old_tasks_deadline = Stage.OLD_TASKS, decision.now + min(decision.terms.timeout_s, OLD_TASKS_S)
    return wait_for_old_tasks(decision)
