"""For how long the errors of an address are tolerated, and what excuses them beyond that. Pure."""

from collections.abc import Collection
from http import HTTPStatus
from typing import Final

from api.rules.rollout import pagestatus
from api.rules.rollout.addresses import Address
from api.rules.rollout.decision import FIRST_START_S, Decision
from api.rules.rollout.state import Question, ServiceState, Stage
from api.types.progress import Phase
from api.types.readiness import DATA_QUIET_S

DATA_POLL_S: Final = 5.0
OTHER_START_PERIOD_S: Final = 60.0
"""A database often has a `start_period` of many minutes, which must not keep another service's broken version live."""


def check_overdue(decision: Decision, address: Address, returning: Collection[str] = ()) -> bool:
    """Returns whether nothing excuses the errors of a broken address any more. If only writes do, the requests pause.
    One bad response proves nothing."""
    state = decision.state
    if len(state.streaks.get(address.name, ())) >= pagestatus.QUICK_TRIES:
        return True
    if state.failures[address.name] < pagestatus.TRIES:
        return False
    if is_out_of_time(decision):
        return True
    if address.is_program_error and not decision.is_compared(address) and _awaits_dependency(decision, address):
        state.since = {**state.since, address.name: decision.now}
    begins_at = find_start(decision, address)
    for name, service in state.services.items():
        if decision.facts[name].is_suspect and service.started_at is not None:
            limit_s = float("inf") if name == address.service else OTHER_START_PERIOD_S
            begins_at = max(begins_at, service.started_at + min(decision.facts[name].start_period_s, limit_s))
    if decision.now < begins_at + pagestatus.tolerance_s(address.status):
        return False
    if any(may_be_starting(decision, name, address) for name in decision.facts):
        return False
    # Another service's writes do not explain the address. They delay only a restoration of nothing else.
    writers = [address.service] if decision.is_changing_data(address.service) else []
    if not writers and returning and all(map(decision.is_changing_data, returning)):
        writers = list(returning)
    if writers and address.is_program_error:
        # A program that responds may write a session for each request, also for those of this check.
        state.writers, state.silent_until = frozenset(writers), decision.now + DATA_QUIET_S + DATA_POLL_S
        state.next_try_at = decision.now + DATA_POLL_S
    return not writers


def find_start(decision: Decision, address: Address) -> float:
    return decision.state.since.get(address.name, decision.state.live_at or 0.0)


def is_out_of_time(decision: Decision) -> bool:
    state = decision.state
    if state.stage is Stage.RECHECK:
        return decision.now > state.recheck_deadline
    return state.stage is Stage.ADDRESSES and decision.now > state.addresses_deadline


def is_unexplained_500(decision: Decision, address: Address) -> bool:
    """Whether no start, migration or new host name can be the cause, so that the error will not end by itself."""
    terms = decision.terms
    if address.status != HTTPStatus.INTERNAL_SERVER_ERROR or not terms.judges_early:
        return False
    if not decision.is_compared(address) or address.name in terms.renamed:
        return False
    changed = {name: facts for name, facts in decision.facts.items() if facts.is_suspect}
    if any(facts.has_data or facts.start_period_s for facts in changed.values()):
        return False
    # A new service without a declared port may be a database.
    servers = (name for name, facts in changed.items() if facts.is_new or not decision.is_worker(name))
    return all(decision.ask(Question.LISTENS, name) for name in servers)


def may_be_starting(decision: Decision, name: str, address: Address) -> bool:
    """Without a health check a task runs from its first moment, but its program may migrate for minutes. A worker
    never opens a port, so only a service that is expected to listen counts."""
    facts, seen = decision.facts[name], decision.seen.services.get(name)
    has_failed = name in decision.list_in_phase(Phase.FAILED) or (
        name in decision.state.services and decision.has_crashed(name)
    )
    # A version that has failed is not waited for, unless it may be recovering or migrating its data.
    is_given_up = has_failed and name in decision.state.restorable and (facts.is_new or not facts.has_data)
    if not facts.is_suspect or is_given_up:
        return False
    is_server = seen is not None and seen.has_listened
    if name == address.service:
        is_server = not address.is_program_error
    elif not address.is_program_error:
        # A first deployment or a fix has no working state that shows which services listen.
        is_server |= facts.is_new if decision.is_compared(address) else name in decision.list_dependencies(address)
    return is_server and not decision.ask(Question.LISTENS, name)


def _awaits_dependency(decision: Decision, address: Address) -> bool:
    """Many programs give 500 while their new database initializes its files. A worker never listens, so this ends."""
    for name in sorted(decision.list_dependencies(address) & decision.state.services.keys()):
        live_at = decision.state.services[name].live_at
        is_young = decision.facts[name].is_new_server and live_at is not None and decision.now - live_at < FIRST_START_S
        if is_young and not decision.ask(Question.LISTENS, name):
            return True
    return False


def watch_writers(decision: Decision) -> None:
    state = decision.state
    if not state.writers or decision.now < state.next_try_at:
        return
    stopped = [name for name in state.writers if not decision.is_changing_data(name)]
    for name in stopped:
        state.services.setdefault(name, ServiceState(sent_at=decision.now, since=decision.now)).is_quiet = True
    if stopped or decision.now >= state.silent_until or is_out_of_time(decision):
        state.writers, state.silent_until = frozenset(), 0.0
    else:
        state.next_try_at = decision.now + DATA_POLL_S
