"""Which faults and resolutions a receiver gets, and when. Pure.

A receiver's mailbox has the set of open faults: those of which it was told. A message is due when a fault outside that
set has lasted for the delay, when an open one rises to the level `DOWN`, or when it was last sent a day ago.

Invariant: a fault is opened or closed in the same change of a mailbox that queues its message. So a new leader neither
repeats nor forgets one.
"""

import hashlib
from collections.abc import Iterable, Mapping, Sequence
from typing import Final, NamedTuple

import msgspec
from msgspec.structs import asdict, replace

from api.rules.wording.descriptions import problem_reason
from api.rules.wording.logins import without_logins
from api.types.alerts import ALL, FIRING, RESOLVED, Incident, Mailbox, Message, Silence
from api.types.labels import STACK_LABEL
from api.types.objects import Node, Service
from api.types.overview import DEGRADED, DOWN, FAULT, Problem, ProblemEntry, flatten_problems
from base.clock import NS, rfc3339nano
from manager.alerts.formats import format_title
from manager.problems.outages import is_down
from manager.problems.starttimes import StartTimes
from manager.spec.checks import CHECKS, check_of, damage_first, problem_key
from manager.store.view import View

REPEAT_NS: Final = 24 * 3600 * NS
PROBLEMS_MAX: Final = 60
"""In one message, with their consequences."""
STILL_OPEN_MAX: Final = 10
"""Named in a resolution."""
TEXT_MAX: Final = 500
OPEN_MAX: Final = 1000
"""Limits the size of a Raft entry. Further causes wait for the resolution of others."""
QUEUE_MAX, QUEUE_BYTES = 50, 400_000
"""Beyond either, the oldest messages are dropped."""
ENDED_BY_SERVING: Final = ("site-down", "service-down", "route", "http-errors", "crash-loop", "missing-tasks")
"""The checks whose faults stay open while their service has no running task."""


class Origin(NamedTuple):
    swarm: str
    manager: str


def select_unsilenced_faults(
    view: View, silences: Iterable[Silence], problems: Sequence[Problem], now: int
) -> list[Problem]:
    """The faults that may be sent now. The silence of a cause also covers its consequences."""
    targets = {silence.target for silence in silences if now < silence.until}

    def is_sent(problem: ProblemEntry) -> bool:
        service = view.get(Service, problem.id) if problem.kind == "service" else None
        stack = service.spec.labels.get(STACK_LABEL) if service is not None else None
        names = (ALL, problem.key, check_of(problem), problem_key(check_of(problem), problem.name), problem.name, stack)
        # The key of a service's main route also stands for its named routes.
        if check_of(problem) in ("http-errors", "site-down") and problem_key(check_of(problem), problem.id) in targets:
            return False
        return problem.severity == FAULT and targets.isdisjoint(names)

    return [replace(root, consequences=list(filter(is_sent, root.consequences))) for root in problems if is_sent(root)]


def update_starts(view: View, faults: Sequence[Problem]) -> dict[str, int]:
    """By key, for the faults that are about one update: when it began. A service's next update has the same key."""
    starts = {}
    for fault in flatten_problems(faults):
        service = view.get(Service, fault.id) if check_of(fault) in ("update", "update-stalled") else None
        if service is not None and service.update_status is not None:
            starts[fault.key] = service.update_status.started_at
    return starts


def queue_due_messages(
    view: View,
    mailbox: Mailbox,
    faults: Sequence[Problem],
    times: StartTimes,
    origin: Origin,
    delay_ns: int,
    now: int,
    starts: Mapping[str, int],
    left_to_leader: Sequence[Incident] = (),
) -> Mailbox:
    """The mailbox with the messages that are due.

    Args:
        faults: from `select_unsilenced_faults`.
        starts: from `update_starts`.
        left_to_leader: for a manager without a leader, the leader's open faults. It will resolve them.
    """
    elsewhere = {incident.problem.key for incident in left_to_leader}
    incidents = {incident.problem.key: incident for incident in mailbox.open if incident.problem.key not in elsewhere}
    messages = []
    resolved = []

    # Faults that ended at about the same time share a resolution. One that stays open is not sent again on its return.
    ended = [name for name in incidents if times.gone_ns(name) >= delay_ns]
    ended = [name for name in ended if not _is_still_down(view, incidents[name].problem, now)]
    if not times.is_unstable and any(times.gone_ns(name) >= 2 * delay_ns for name in ended):
        resolved = [incidents.pop(name).problem for name in ended]
        resolved = [replace(problem, why=_why_ended(view, problem)) for problem in resolved]

    # A fault that has improved for as long as a resolution takes can rise again.
    for name, incident in incidents.items():
        if incident.problem.level == DOWN and not times.gone_ns(name) and times.improved_ns(name) > 2 * delay_ns:
            incidents[name] = replace(incident, problem=replace(incident.problem, level=DEGRADED))

    # What is not yet due is sent along, so that one event gives one message.
    known = {name for name, incident in incidents.items() if abs(now - incident.sent_at) < REPEAT_NS}
    # A message cannot have told of a later update. A start from a clock that is ahead waits, or it would repeat.
    known -= {name for name in known if incidents[name].sent_at < starts.get(name, 0) <= now}
    known |= elsewhere
    risen = {fault.key for fault in flatten_problems(faults) if _has_risen(fault, incidents.get(fault.key))}
    known -= risen
    if risen or any(
        fault.key not in known and times.fault_ns(fault.key) >= delay_ns for fault in flatten_problems(faults)
    ):
        firing = [root for root in faults if any(fault.key not in known for fault in flatten_problems([root]))]
        firing = firing[: max(OPEN_MAX - len(known), 0)]
        for fault in flatten_problems(firing):
            summary = replace(Problem(**asdict(_shorten_problem(fault))), why="", hint="", consequences=[])
            if fault.key not in elsewhere:
                incidents[fault.key] = Incident(problem=summary, sent_at=now)
        messages += _build_messages(FIRING, firing, origin, now)

    resolutions = []
    for message in _build_messages(RESOLVED, resolved, origin, now):
        ends = {problem.key: times.last_seen(problem.key) for problem in message.problems}
        known_ends = {name: end for name, end in ends.items() if end}
        resolutions.append(
            replace(message, ended=known_ends, still_open=_list_open_faults(view, incidents, times, now))
        )

    queue = _trim_queue(mailbox.queue + resolutions + messages) if resolutions or messages else mailbox.queue
    return replace(mailbox, open=list(incidents.values()), queue=queue)


def _is_still_down(view: View, problem: Problem, now: int) -> bool:
    """An attempted repair ends a crash loop, also if its task never serves. A resolution must mean that one does."""
    if check_of(problem) not in ENDED_BY_SERVING:
        return False
    service = view.get(Service, problem.id)
    return service is not None and is_down(view, service, now)


def _has_risen(fault: ProblemEntry, incident: Incident | None) -> bool:
    if incident is None or fault.level != DOWN:
        return False
    # Managers of 0.4.0 store no level.
    return (incident.problem.level or CHECKS[check_of(fault)].level) != DOWN


def _why_ended(view: View, problem: Problem) -> str:
    """Empty unless the fault ended without a repair, which a bare resolution would suggest."""
    if problem.kind == "node" and view.get(Node, problem.id) is None:
        return f"{problem.name} was removed from the swarm"
    if problem.kind != "service":
        return ""
    service = view.get(Service, problem.id)
    if service is None:
        return f"{problem.name} was removed"
    if service.stopped_at and problem.about != "volumes":
        return f"{problem.name} was stopped"
    replicated = service.spec.mode.replicated
    # Other faults, such as those of backups, do not end with the tasks.
    if replicated is not None and replicated.replicas == 0 and problem.about in ("http", "tasks"):
        return f"{problem.name} was scaled to 0"
    return ""


def _list_open_faults(view: View, incidents: Mapping[str, Incident], times: StartTimes, now: int) -> list[str]:
    """As they were last seen, which may differ from what was sent. That includes silenced faults, and those that have
    just left the list and may return."""
    problems: list[ProblemEntry] = []
    for name, incident in incidents.items():
        problem = times.last_state(name) or incident.problem
        if times.gone_ns(name) and _is_still_down(view, incident.problem, now):
            problem = replace(problem, what=f"{problem.name} has no running task")
        problems.append(problem)
    sentences = dict.fromkeys(_shorten_problem(problem).what for problem in damage_first(problems))
    return list(sentences)[:STILL_OPEN_MAX]


def _shorten_problem[Entry: ProblemEntry](problem: Entry) -> Entry:
    """Also without what an error quotes: a receiver gets no more than a reader."""
    what, hint = (without_logins(text)[:TEXT_MAX] for text in (problem.what, problem.hint))
    why = problem_reason(problem.key, problem.why)[:TEXT_MAX]
    return replace(problem, what=what, why=why, hint=hint)


def _build_messages(status: str, problems: list[Problem], origin: Origin, now: int) -> list[Message]:
    """A cause with too many consequences for one message is repeated in the next."""
    parts: list[list[Problem]] = []
    for root in problems:
        consequences = [_shorten_problem(consequence) for consequence in damage_first(root.consequences)]
        for start in range(0, max(len(consequences), 1), PROBLEMS_MAX):
            group = replace(_shorten_problem(root), consequences=consequences[start : start + PROBLEMS_MAX])
            if not parts or len(flatten_problems([*parts[-1], group])) > PROBLEMS_MAX:
                parts.append([])
            parts[-1].append(group)
    return [new_message(status, part, origin, now) for part in parts]


def new_message(status: str, problems: list[Problem], origin: Origin, now: int) -> Message:
    content = f"{origin} {now} {status} {[problem.key for problem in flatten_problems(problems)]}"
    return Message(
        id=hashlib.sha256(content.encode()).hexdigest()[:24],
        status=status,
        swarm=origin.swarm,
        manager=origin.manager,
        time=rfc3339nano(now - now % NS),
        problems=problems,
    )


def _trim_queue(queue: list[Message]) -> list[Message]:
    queue = queue[-QUEUE_MAX:]
    while len(queue) > 1 and len(msgspec.msgpack.encode(queue)) > QUEUE_BYTES:
        queue = queue[1:]
    return queue


def without_message(mailbox: Mailbox, message: Message) -> Mailbox:
    return replace(mailbox, queue=[queued for queued in mailbox.queue if queued.id != message.id])


def record_delivery(mailbox: Mailbox, message: Message, error: str, now: int) -> Mailbox:
    """`error`: about recipients that did not get it."""
    return replace(
        without_message(mailbox, message), error=error, delivered_at=now, delivered_title=format_title(message)
    )
