"""When a deployment tries its addresses, and when their responses decide it. Pure."""

from collections.abc import Sequence
from typing import Final

from api.rules.rollout import oldtasks, pagestatus
from api.rules.rollout.addresses import Address, Certificate
from api.rules.rollout.decision import Decision
from api.rules.rollout.reasons import Code, Reason
from api.rules.rollout.returning import choose_returning, why_staying
from api.rules.rollout.state import Complete, Fail, LiveButBroken, Question, Stage, Step, Succeed, Wait
from api.rules.rollout.tolerance import check_overdue, find_start, is_unexplained_500, may_be_starting, watch_writers
from api.types.readiness import RESPONSE_S

READ_S: Final = 0.5
"""Between two observations of a finished service, for its crashes."""
PASSES: Final = 3
"""In a row, for an address that worked. A single good response may come from an old task that is just leaving."""
PASS_PAUSE_S: Final = 0.15
RETRY_S: Final = 1.0
CERTIFICATE_S: Final = 15.0
"""Most orders of a certificate take less."""


def wait_beside_watch(decision: Decision, pause_s: float, watch_s: float) -> Wait:
    """The addresses are tried from the moment when only the new version has traffic, so that visitors' errors end
    early. A slow response of a working site must not prolong the watch, so if all changes have passed a probe, none is
    tried just before its end."""
    state = decision.state
    if state.streaks:
        pause_s = min(pause_s, max(_choose_retry_s(decision), PASS_PAUSE_S))
    then = decision.now + pause_s
    is_any_held = any(service.is_held for service in state.services.values())
    if is_any_held and state.pending == {}:  # a hold can outlast the old tasks of the other services
        state.live_at = None
    live_at = None
    if _is_change_live(decision) and decision.terms.judges_early:
        ends = (_find_end_of_old_traffic(decision, name) for name in state.services)
        live_at = max([state.live_at or decision.now, *ends])
    if live_at != state.live_at:
        state.live_at, state.streaks = live_at, {}
        state.begin_tries()
    is_due = live_at is not None and then >= max(live_at, state.next_try_at, state.silent_until)
    has_time = watch_s > RESPONSE_S or any(_is_unprobed(decision, name) for name in state.services)
    is_needed = bool(state.broken) or is_any_held or (has_time and state.pending != {})
    return Wait(
        pause_s=pause_s,
        reads_all=decision.counts_crashes() and then - state.read_at >= READ_S,
        tries_addresses=decision.terms.tries_addresses and is_due and is_needed,
    )


def wait_for_old_tasks(decision: Decision) -> Wait | Complete:
    """Errors count meanwhile, but only the tries that follow can let an address pass."""
    state, now = decision.state, decision.now
    if oldtasks.list_awaited(state, decision.seen.services, now):
        return wait_beside_watch(decision, READ_S, state.old_tasks_deadline - now)
    # An address that has worked so far gets its whole time for a later error.
    state.since = {name: now for name in state.passes if name not in (state.pending or ())}
    state.live_at = now if state.live_at is None else min(state.live_at, now)
    state.stage, state.addresses_deadline = Stage.ADDRESSES, now + decision.terms.timeout_s
    state.begin_tries()
    return Complete()


def _is_change_live(decision: Decision) -> bool:
    """A held service is not waited for, because the service that breaks its probe may break the site too."""
    services = decision.state.services
    others = [name for name, service in services.items() if not service.is_held]
    if not decision.seen.is_all_sent or not all(services[name].is_live for name in others):
        return False
    return len(others) == len(services) or any(decision.facts[name].is_suspect for name in others)


def _choose_retry_s(decision: Decision) -> float:
    """The pace of a streak counts from its first try, so that a distant client's round trips do not add to it."""
    counting = [times for times in decision.state.streaks.values() if len(times) < pagestatus.QUICK_TRIES]
    due = [times[0] + len(times) * pagestatus.QUICK_RETRY_S for times in counting]
    return min(max(max(due) - decision.now, 0.0), RETRY_S) if due else RETRY_S


def _is_unprobed(decision: Decision, name: str) -> bool:
    """Whether its new version takes requests without having passed a readiness probe."""
    facts = decision.facts[name]
    return facts.is_suspect and not (facts.has_route or facts.starts_first or decision.is_worker(name))


def _find_end_of_old_traffic(decision: Decision, name: str) -> float:
    service, facts = decision.state.services[name], decision.facts[name]
    if not service.running or facts.is_new:
        return 0.0
    if facts.has_canary:  # its old tasks keep their traffic
        return float("inf")
    return service.since + facts.monitor_s if facts.starts_first else 0.0


def _record_addresses(decision: Decision, tried: Sequence[Address]) -> None:
    state, pending = decision.state, {}
    if state.pending is None:
        failing = [address for address in tried if not address.works and not address.is_off_on_purpose]
        state.still_broken = [address for address in failing if address.name in decision.terms.broken_before]
    for address in tried:
        if (state.pending is not None and address.name not in state.pending) or not _is_judged(decision, address):
            continue
        name, is_compared = address.name, decision.is_compared(address)
        has_passed = address.works if is_compared else not address.has_server_error
        state.passes[name] = state.passes.get(name, 0) + 1 if has_passed else 0
        state.failures[name] = state.failures.get(name, 0) + (not has_passed)
        if state.passes[name] < (PASSES if is_compared else 1):
            pending[name] = address
    unexplained = [name for name, address in pending.items() if is_unexplained_500(decision, address)]
    state.streaks = {name: (*state.streaks.get(name, ()), decision.now) for name in unexplained}
    state.pending, state.next_try_at = pending, decision.now + _choose_retry_s(decision)


def _is_judged(decision: Decision, address: Address) -> bool:
    terms = decision.terms
    if address.is_off_on_purpose:
        return False
    if address.certificate is not Certificate.PRESENT and address.name not in terms.worked.keys() - terms.renamed:
        # A new name cannot respond before it has a certificate, and gets none before it resolves.
        is_expected = decision.now < (decision.state.live_at or 0.0) + CERTIFICATE_S
        if address.certificate is Certificate.REFUSED or not is_expected:
            return False
    if decision.is_compared(address) or decision.state.stage is Stage.RECHECK:
        return decision.is_compared(address)
    if address.name in terms.unrepaired or not terms.checked.isdisjoint((address.service, address.redirected_by)):
        return True
    return address.name in terms.broken_before and any(
        _may_be_behind(decision, name, address) for name in decision.facts
    )


def _may_be_behind(decision: Decision, name: str, address: Address) -> bool:
    """Whether the change of this service may be meant to repair another one's address, as that of an app behind nginx
    is. Its broken version may have had no port."""
    facts, seen = decision.facts[name], decision.seen.services.get(name)
    if not facts.is_suspect or facts.has_route or seen is None:
        return False
    return seen.has_listened or name in decision.list_dependencies(address) or decision.ask(Question.LISTENS, name)


def find_broken_addresses(decision: Decision) -> Fail | None:
    """Fails once an address that worked has had its time."""
    watch_writers(decision)
    if decision.seen.addresses is None or decision.state.live_at is None:
        return None
    _record_addresses(decision, decision.seen.addresses)
    broken = [address for address in decision.state.broken if decision.is_compared(address)]
    returning = choose_returning(decision.terms, decision.state.restorable, list_owners(decision, broken))
    overdue = next((address for address in broken if check_overdue(decision, address, returning)), None)
    if overdue is None:
        return None
    returning = returning or _find_untouched_cause(decision)
    if decision.state.stage is Stage.RECHECK and not returning:
        return None
    seconds = f"{decision.now - find_start(decision, overdue):.0f}"
    reasons = [
        Reason(
            Code.RENAMED_BROKEN if address.name in decision.terms.renamed else Code.ADDRESS_BROKEN,
            {"address": address.name, "seconds": seconds, "state": address.state, "service": address.service},
        )
        for address in broken
    ]
    migrating, spared = decision.list_migrating(), []
    for name in sorted(decision.state.restorable & decision.facts.keys()):
        has_earlier_data = decision.facts[name].has_data and decision.facts[name].has_earlier_version
        if has_earlier_data and (
            name in migrating or may_be_starting(decision, name, overdue) or decision.is_changing_data(name)
        ):
            spared.append(name)
    if decision.state.stage is Stage.RECHECK and returning.issubset(spared):
        return None
    return decision.fail(reasons, returning, spared=spared, broken=broken)


def _find_untouched_cause(decision: Decision) -> set[str]:
    """Returns the deployment's only change, if it stays just because it may have upgraded its files, and has not.
    Untouched data alone is not enough: any program may write when it stops, so no other cause must be possible."""
    changed = {name for name, facts in decision.facts.items() if facts.is_changed} | decision.terms.removed
    if len(changed) != 1 or not changed <= decision.state.restorable & decision.facts.keys():
        return set()
    (name,) = changed
    facts = decision.facts[name]
    is_in_doubt = facts.is_server and not facts.is_new and why_staying(facts) is Code.UPGRADED_FILES
    return changed if is_in_doubt and decision.is_data_untouched(name) else set()


def list_owners(decision: Decision, broken: Sequence[Address]) -> set[str]:
    earlier = {decision.terms.worked[address.name] for address in broken if not address.redirected_by}
    return earlier | {address.service for address in broken}


def wait_for_addresses(decision: Decision) -> Wait:
    state = decision.state
    pause_s = _choose_retry_s(decision) if state.broken or state.writers else PASS_PAUSE_S if state.pending else 0.0
    reads_all = state.stage is Stage.ADDRESSES and decision.now + pause_s - state.read_at >= READ_S
    return Wait(pause_s=pause_s, reads_all=reads_all and decision.counts_crashes(), tries_addresses=not state.writers)


def conclude(decision: Decision) -> Step:
    pending, broken = decision.state.pending, decision.state.broken
    if pending is None and not decision.terms.tries_addresses:
        pending = {}
    if pending is None or len(broken) < len(pending) or any(decision.is_compared(address) for address in broken):
        return wait_for_addresses(decision)
    # Only a response of this moment shows that an address is still broken.
    if broken and (decision.seen.addresses is None or not all(check_overdue(decision, address) for address in broken)):
        return wait_for_addresses(decision)
    if decision.counts_crashes() and not decision.seen.has_read_all:
        return Wait(reads_all=True, tries_addresses=bool(broken))
    reasons = [
        Reason(Code.GIVES_ERROR, {"address": address.name, "state": address.state, "service": address.service})
        for address in broken
    ]
    for name, seen in decision.seen.services.items():
        if decision.facts[name].is_replaced and len(seen.progress.excused) >= max(decision.facts[name].replicas, 1):
            reasons.append(Reason(Code.NEVER_RAN, {"service": name}, next(iter(seen.progress.excused.values()))))
    if reasons:
        return LiveButBroken(reasons, broken)
    unjudged = [address for address in decision.state.still_broken if address.name not in decision.state.passes]
    return Succeed(
        [address for address in unjudged if address.has_server_error and address.certificate is Certificate.PRESENT]
    )
