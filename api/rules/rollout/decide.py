"""The one function that decides whether a deployment has succeeded, and which services a failure restores. Pure.

Success needs evidence: the changed services run, none crashes, and the addresses respond. `judge.py` says how far a
single service has come, and the managers' rollback of a failed update is an observation here. The client and the leader
run the same loop around this function (`cli.swarm.deploy.apply.driver`).

Its parts are `updates.py`, `crashes.py`, `addresscheck.py` and `recheck.py`, in the order of the stages. They
share `decision.py`. `tolerance.py` has the rules for the errors of an address.
"""

from collections.abc import Mapping

from msgspec.structs import replace

from api.rules.rollout.addresscheck import conclude, find_broken_addresses, wait_for_old_tasks
from api.rules.rollout.crashes import find_crashes, watch_workers
from api.rules.rollout.decision import FIRST_START_S, Decision, Unanswered
from api.rules.rollout.recheck import check_after_restoration
from api.rules.rollout.state import DeploymentState, Observations, Seen, Stage, Step, Terms
from api.rules.rollout.updates import continue_rollout, find_failed_update, record_progress
from api.types.progress import Phase


def begin(terms: Terms, now: float) -> DeploymentState:
    changed = {name for name, service in terms.services.items() if service.is_changed}
    return DeploymentState(
        terms=terms,
        began_at=now,
        rollout_deadline=now + terms.timeout_s,
        restorable=terms.removed | changed,
        read_at=now,
    )


def resume(terms: Terms, now: float, remaining_s: float) -> DeploymentState:
    """For a deployment whose client has used a part of its time, in its rollout or in a restoration."""
    return replace(begin(terms, now), rollout_deadline=now + remaining_s, recheck_deadline=now + remaining_s)


def decide(state: DeploymentState, seen: Observations, now: float) -> tuple[DeploymentState, Step]:
    """Returns the next state, and what the loop does next."""
    after = state.copy()
    try:
        return after, _choose_step(Decision(after, seen, now))
    except Unanswered as unanswered:
        return state, unanswered.ask


def _choose_step(decision: Decision) -> Step:
    state = decision.state
    record_progress(decision)
    if state.stage in (Stage.RESTORATION, Stage.RECHECK):
        return check_after_restoration(decision)
    if decision.seen.error is not None:
        return decision.fail([decision.seen.error], spared=decision.list_migrating())
    if decision.list_in_phase(Phase.FAILED, Phase.ROLLING_BACK):
        return find_failed_update(decision) or continue_rollout(decision)
    if failure := find_crashes(decision) or find_broken_addresses(decision):
        return failure
    if state.stage is Stage.ROLLOUT:
        return continue_rollout(decision)
    if state.stage is Stage.WORKERS:
        return watch_workers(decision)
    return wait_for_old_tasks(decision) if state.stage is Stage.OLD_TASKS else conclude(decision)


def is_patient(state: DeploymentState, services: Mapping[str, Seen], name: str, now: float) -> bool:
    """For `ProgressRequest.is_patient`: whether a new service may be exiting only because another new one has not
    finished its start."""
    facts = state.terms.services
    others = [other for other in services if other != name and facts[other].is_new_server]
    if not facts[name].is_new_server:
        return False
    if name not in state.services or any(services[other].progress.starting for other in others):
        return True
    # Services that both keep exiting must not excuse each other, so only a lasting start counts.
    known = [state.services[other] for other in others if other in state.services]
    began_at = max([state.services[name].sent_at, *(other.since for other in known if other.is_finished)])
    return bool(others) and now - began_at < max(FIRST_START_S, facts[name].start_period_s)
