"""Which faults and resolutions a receiver gets, and when. Pure.

Invariant: an incident is opened or closed in the same change of a mailbox that queues its message. So a new leader
neither repeats nor forgets one.
"""

from __future__ import annotations

import hashlib
from collections.abc import Callable, Iterable, Sequence
from typing import Final, NamedTuple, TypeVar

import msgspec
from msgspec.structs import replace

from api.types.alerts import ALL, FIRING, RESOLVED, Incident, Mailbox, Message, Silence
from api.types.objects import Service
from api.types.overview import FAULT, Problem, ProblemEntry, flattened
from api.types.stacks import STACK_LABEL
from api.wire.logins import without_logins
from base.clock import NS, rfc3339nano
from manager.spec.checks import check_of
from manager.store.view import View

UNSEEN_NS: Final = 45 * NS
"""A new leader needs this long to be sure that a fault which it has never seen is gone."""
RELATED_NS: Final = 10 * 60 * NS
"""For this long after a message, further faults of the same cause and object belong to its incident."""
PROBLEMS_MAX: Final = 30
"""In one message; likewise the consequences of one problem."""
TEXT_MAX: Final = 500
OPEN_MAX: Final = 500
"""Further faults wait for the resolution of others."""
QUEUE_MAX, QUEUE_BYTES = 50, 400_000
"""Beyond either, the oldest messages are dropped."""

Entry = TypeVar("Entry", bound=ProblemEntry)


class Origin(NamedTuple):
    swarm: str
    manager: str


class Timers:
    """How long each fault has lasted, and since when each problem is gone. Only in a manager's memory."""

    def __init__(self, now: int) -> None:
        self.faults: list[Problem] = []
        self._began = self._looked = now
        self._lasted: dict[str, int] = {}
        """Gaps do not count, and only a long one starts the count again: a fault that comes and goes is sent too."""
        self._fault_seen: dict[str, int] = {}
        self._seen: dict[str, int] = {}

    def look(self, problems: Sequence[Problem], delay_ns: int, now: int) -> None:
        elapsed, before = max(now - self._looked, 0), {each.key for each in self.faults}
        self._looked, self.faults = now, [each for each in problems if each.severity == FAULT]
        for fault in self.faults:
            own = self._lasted.get(fault.key, 0) + (elapsed if fault.key in before else 0)
            self._lasted[fault.key] = max([own, *(self._lasted.pop(each.key, 0) for each in fault.consequences)])
            self._fault_seen[fault.key] = now
        self._fault_seen = {key: at for key, at in self._fault_seen.items() if now - at <= 2 * delay_ns}
        self._lasted = {key: lasted for key, lasted in self._lasted.items() if key in self._fault_seen}
        kept = {key: at for key, at in self._seen.items() if now - at <= 4 * delay_ns + UNSEEN_NS}
        self._seen = kept | {each.key: now for each in flattened(problems)}

    def lasted(self, key: str) -> int:
        return self._lasted.get(key, 0)

    def ended(self, keys: Iterable[str]) -> str:
        """When one of them was last seen; empty if that is unknown."""
        seen = [self._seen[key] for key in keys if key in self._seen]
        return rfc3339nano(max(seen) - max(seen) % NS) if seen else ""

    def gone(self, key: str) -> int:
        """Negative while the problem exists, also as a warning or a consequence, and while that is not known."""
        seen = self._seen.get(key, self._began + UNSEEN_NS)
        return -1 if seen == self._looked else self._looked - seen


def is_silenced(view: View, silences: Iterable[Silence], problem: ProblemEntry, now: int) -> bool:
    service = view.get(Service, problem.id) if problem.kind == "service" else None
    stack = service.spec.labels.get(STACK_LABEL) if service is not None else None
    names = (ALL, problem.key, check_of(problem), problem.name, stack)
    return any(now < each.until and each.target in names for each in silences)


def planned(
    mailbox: Mailbox, timers: Timers, wanted: Callable[[Problem], bool], origin: Origin, delay_ns: int, now: int
) -> Mailbox:
    """The mailbox with the messages that are due. What is half-way due is sent along, so that one event gives one
    message.

    Args:
        wanted: false for a fault that this receiver must not get now. Resolutions are always sent.
    """
    incidents = [_with_related(each, timers, delay_ns, now) for each in mailbox.open]
    gone = {each.problem.key: min(map(timers.gone, _keys(each))) for each in incidents}
    resolved, ends = [], {each.problem.key: timers.ended(_keys(each)) for each in incidents}
    if any(time >= 2 * delay_ns for time in gone.values()):
        resolved = [each.problem for each in incidents if gone[each.problem.key] >= delay_ns]
        incidents = [each for each in incidents if gone[each.problem.key] < delay_ns]

    known = {key for each in incidents for key in _keys(each)}
    new = [each for each in timers.faults if each.key not in known and wanted(each)]
    due = any(timers.lasted(each.key) >= delay_ns for each in new)
    new = [each for each in new if due and timers.lasted(each.key) >= delay_ns // 2][: OPEN_MAX - len(incidents)]
    for fault in new:
        summary = replace(_shortened(fault), why="", hint="", consequences=[])
        incidents.append(Incident(problem=summary, related=_same_object(fault)[1:], sent_at=now))

    firing = [
        replace(_shortened(each), consequences=[_shortened(one) for one in each.consequences[:PROBLEMS_MAX]])
        for each in new
    ]
    messages = [
        replace(message, ended={each.key: ends[each.key] for each in message.problems if ends[each.key]})
        for message in _messages(RESOLVED, resolved, origin, now)
    ]
    messages += _messages(FIRING, firing, origin, now)
    return replace(mailbox, open=incidents, queue=_bounded(mailbox.queue + messages) if messages else mailbox.queue)


def _keys(incident: Incident) -> list[str]:
    return [incident.problem.key, *incident.related]


def _same_object(fault: Problem) -> list[str]:
    return [each.key for each in flattened([fault]) if each.id == fault.id and each.severity == FAULT]


def _with_related(incident: Incident, timers: Timers, delay_ns: int, now: int) -> Incident:
    """A site that is down, and the crash loop that is found a minute later, are one incident."""
    keys = _keys(incident)
    related = [key for key in incident.related if timers.gone(key) < 4 * delay_ns]
    for fault in timers.faults if now - incident.sent_at < RELATED_NS else ():
        if fault.id == incident.problem.id and not set(group := _same_object(fault)).isdisjoint(keys):
            related += [key for key in group if key != incident.problem.key and key not in related]
    return replace(incident, related=related)


def _shortened(problem: Entry) -> Entry:
    """Also without the credentials that an error may quote."""
    what, why, hint = (without_logins(text)[:TEXT_MAX] for text in (problem.what, problem.why, problem.hint))
    return replace(problem, what=what, why=why, hint=hint)


def _messages(status: str, problems: list[Problem], origin: Origin, now: int) -> list[Message]:
    parts: list[list[Problem]] = []
    for problem in problems:
        if not parts or len(flattened([*parts[-1], problem])) > 2 * PROBLEMS_MAX:
            parts.append([])
        parts[-1].append(problem)
    return [new_message(status, part, origin, now) for part in parts]


def new_message(status: str, problems: list[Problem], origin: Origin, now: int) -> Message:
    content = f"{origin} {now} {status} {[each.key for each in problems]}"
    return Message(
        id=hashlib.sha256(content.encode()).hexdigest()[:24],
        status=status,
        swarm=origin.swarm,
        manager=origin.manager,
        time=rfc3339nano(now - now % NS),
        problems=problems,
    )


def _bounded(queue: list[Message]) -> list[Message]:
    queue = queue[-QUEUE_MAX:]
    while len(queue) > 1 and len(msgspec.msgpack.encode(queue)) > QUEUE_BYTES:
        queue = queue[1:]
    return queue


def delivered(mailbox: Mailbox, message: Message, error: str, now: int) -> Mailbox:
    """`error`: about recipients that did not get it."""
    queue = [each for each in mailbox.queue if each.id != message.id]
    return replace(mailbox, queue=queue, error=error, delivered_at=now)
