"""What follows a restoration. Pure."""

from collections.abc import Sequence

from api.rules.rollout import oldtasks, pagestatus
from api.rules.rollout.addresscheck import RETRY_S, find_broken_addresses, list_owners, wait_for_addresses
from api.rules.rollout.addresses import Address
from api.rules.rollout.decision import Decision
from api.rules.rollout.reasons import Code
from api.rules.rollout.returning import choose_returning, why_staying
from api.rules.rollout.state import Report, Stage, Step, Wait
from api.rules.rollout.tolerance import find_start, is_out_of_time


def check_after_restoration(decision: Decision) -> Step:
    """Whatever has failed, the addresses that worked are tried again. If one stays broken, more services return."""
    state, seen, terms = decision.state, decision.seen, decision.terms
    if state.stage is Stage.RESTORATION:
        restorable = seen.restorable - state.returning
        # The return of a worker or a held version repairs no address, so the time for errors runs on.
        may_repair = not all(_has_had_no_traffic(decision, name) for name in state.restorable - restorable)
        state.since = (
            {} if may_repair else {address.name: find_start(decision, address) for address in decision.state.broken}
        )
        state.stage, state.restorable, state.live_at = Stage.RECHECK, restorable, decision.now
        state.begin_tries()
        state.old_tasks_deadline = min(decision.now + oldtasks.OLD_TASKS_S, state.recheck_deadline)
        state.writers, state.silent_until, state.streaks = frozenset(), 0.0, {}
        # An earlier version without a health check may still be starting.
        state.reports_at = decision.now + (pagestatus.ERROR_S if seen.has_restored else 0)
        state.recheck_deadline = max(state.recheck_deadline, state.reports_at)
        return Wait(tries_addresses=True) if terms.worked or terms.broken_before else _report(decision, [])
    if failure := find_broken_addresses(decision):
        return failure
    broken = decision.state.broken
    if not broken and oldtasks.list_awaited(state, seen.services, decision.now):
        state.live_at, state.since = decision.now, {}
        state.begin_tries()
        return Wait(pause_s=RETRY_S, tries_addresses=True)
    if state.pending == {}:
        return _report(decision, [])
    can_restore = choose_returning(terms, state.restorable, list_owners(decision, broken))
    is_settled = is_out_of_time(decision) or (not can_restore and decision.now >= state.reports_at)
    if (
        is_settled
        and seen.addresses is not None
        and any(state.failures[address.name] >= pagestatus.TRIES for address in broken)
    ):
        return _report(decision, broken)
    return wait_for_addresses(decision)


def _has_had_no_traffic(decision: Decision, name: str) -> bool:
    service = decision.state.services.get(name)
    return service is not None and (service.is_held or decision.is_worker(name))


def _report(decision: Decision, broken: Sequence[Address]) -> Report:
    if not broken:
        return Report(still_broken=decision.state.still_broken)
    staying = {}
    for name in sorted(decision.state.restorable & decision.facts.keys()):
        facts = decision.facts[name]
        if facts.has_earlier_version and not facts.is_job:
            staying[name] = why_staying(facts, is_owner=name in list_owners(decision, broken)) or Code.CHANGES_DATA
    return Report(broken=broken, staying=staying)
