"""Counts what becomes of the requests for each route's tasks, from successive readings of HAProxy. Pure.

HAProxy's counters tell the responses. Its list of open requests tells which ones wait, and for how long. Neither
depends on the access log. The managers judge the result (`manager/problems/requests.py`).

A page that stalls after its headers waits like a request without a response. HAProxy has counted it as answered by
then, so that is taken back until the page continues.
"""

from collections import Counter
from collections.abc import Collection, Iterable, Mapping
from dataclasses import dataclass, field
from typing import Final, NamedTuple

from api.types.usage import WAITS_S, RouteTraffic

SILENCE_ERROR_S: Final = 2
"""HAProxy rounds a page's silence to seconds, and its list takes time to arrive."""


class Responses(NamedTuple):
    """Those that a task has begun."""

    answered: int
    errors: int


class Outcomes(NamedTuple):
    """The counters of a pool."""

    by_server: Mapping[str, Responses]
    errors: int
    """All responses with a 5xx, also the proxy's own."""
    broken: int
    """Connections to tasks that have failed, before or during a response."""
    slowest_s: float
    """The longest wait for a response, since the last reading. HAProxy notes it when the response has ended."""
    forwarded: int = 0
    open: int = 0
    aborted: int = 0
    """Responses that the client or the task has broken off."""
    repeated: int = 0
    """Responses with a 404 that no client got, because the request was tried on another version."""


class OpenRequest(NamedTuple):
    """One whose response has not begun, or is a page that has stalled."""

    id: str
    pool: str
    client_left: bool
    is_arriving: bool = False
    """It does not wait yet, because the client still sends its body."""
    silent_s: int = 0
    """For a page that has stalled: the time since its last bytes."""


class _Wait(NamedTuple):
    request: OpenRequest
    first_s: float
    last_s: float
    """When it was first and last seen."""
    is_abandoned: bool

    @property
    def step_s(self) -> int:
        """0 for a short wait, as that of a visitor who clicks away."""
        return max((step for step in WAITS_S if step <= self.last_s - self.first_s), default=0)


@dataclass
class _Counts:
    answered: int = 0
    retracted: int = 0
    """Stalled pages and repeated requests that `answered` still includes. It must not fall, so they are taken from the
    next responses."""
    errors: int = 0
    slow: Counter[int] = field(default_factory=Counter)
    abandoned: Counter[int] = field(default_factory=Counter)


def _continue_page(counts: _Counts, wait: _Wait | None, request: OpenRequest, now_s: float) -> _Wait:
    """Returns the wait of a stalled page, which begins again with each part that arrives."""
    last_bytes_s = now_s - request.silent_s
    if wait is None:
        return _Wait(request, last_bytes_s, now_s, is_abandoned=False)
    if last_bytes_s - wait.first_s < SILENCE_ERROR_S:
        return wait
    if wait.step_s and not wait.is_abandoned:
        counts.slow[wait.step_s] += 1
    return wait._replace(first_s=last_bytes_s)


def _count_ended_pages(counts: _Counts, ended: Iterable[_Wait], begun: Collection[str], aborted: int) -> int:
    """Returns how many of the stalled pages have continued. HAProxy does not say which ones it has `aborted`, so those
    with the longest waits count."""
    continued = 0
    for wait in sorted(ended, key=lambda wait: (not wait.is_abandoned, wait.first_s)):
        if wait.is_abandoned:
            aborted -= 1
        elif aborted > 0 and wait.request.id not in begun:
            aborted -= 1
            counts.abandoned[wait.step_s] += 1
        else:
            continued += 1
            counts.slow[wait.step_s] += 1
    return continued


def _route_of(pool: str) -> tuple[str, str]:
    """The service's id and the route's name."""
    service_id, _, rest = pool.partition(".")
    return service_id, rest.partition(".")[0]


class Traffic:
    """Outlasts the proxy's processes."""

    def __init__(self) -> None:
        self._counts: dict[tuple[str, str], _Counts] = {}
        self._outcomes: Mapping[str, Outcomes] | None = None
        """None before the first reading of a process that another daemon has started."""
        self._waits: dict[str, _Wait] = {}

    def start_process(self) -> None:
        """It counts from zero."""
        self._outcomes, self._waits = {}, {}

    def read(
        self, pools: Mapping[str, Outcomes], requests: Iterable[OpenRequest], begun: Collection[str], now_s: float
    ) -> None:
        """`begun`: the ids of the other open requests, whose responses are being sent."""
        is_first_reading = self._outcomes is None
        before, self._outcomes = pools if self._outcomes is None else self._outcomes, pools
        ended, self._waits = self._waits, {}
        arrived = Counter[str]()
        for request in requests:
            arrived[request.pool] += request.id not in ended
            wait = ended.pop(request.id, None)
            was_stalled = wait is not None and wait.request.silent_s > 0
            if request.silent_s and not was_stalled and not is_first_reading:
                self._counts_of(request.pool).retracted += 1
            if request.silent_s:
                wait = _continue_page(self._counts_of(request.pool), wait, request, now_s)
            elif wait is None or request.is_arriving:
                wait = _Wait(request, now_s, now_s, is_abandoned=False)
            wait = wait._replace(request=request, last_s=now_s)
            # Mostly, a request stays open after its client has left.
            if request.client_left and wait.step_s and not wait.is_abandoned:
                self._counts_of(request.pool).abandoned[wait.step_s] += 1
                wait = wait._replace(is_abandoned=True)
            self._waits[request.id] = wait
        for pool, outcomes in pools.items():
            own = [wait for wait in ended.values() if wait.request.pool == pool and not wait.request.is_arriving]
            self._count_requests(
                self._counts_of(pool), before.get(pool, Outcomes({}, 0, 0, 0)), outcomes, own, begun, arrived[pool]
            )

    def read_counters(self, pools: Mapping[str, Outcomes]) -> None:
        """Without the list of open requests, nothing is known of those that have no response."""
        self._waits = {}
        before, self._outcomes = pools if self._outcomes is None else self._outcomes, pools
        for pool, outcomes in pools.items():
            self._count_requests(
                self._counts_of(pool), before.get(pool, Outcomes({}, 0, 0, 0)), outcomes, (), (), outcomes.forwarded
            )

    def _counts_of(self, pool: str) -> _Counts:
        return self._counts.setdefault(_route_of(pool), _Counts())

    def _count_requests(
        self,
        counts: _Counts,
        old: Outcomes,
        new: Outcomes,
        ended: Collection[_Wait],
        begun: Collection[str],
        still_open: int,
    ) -> None:
        """`still_open`: how many of the newly forwarded requests are still open."""
        answered = errors = 0
        for server, responses in new.by_server.items():
            earlier = old.by_server.get(server, Responses(0, 0))
            answered += max(responses.answered - earlier.answered, 0)
            errors += max(responses.errors - earlier.errors, 0)
        # The proxy's own 5xx counts if it stands for a task's response, and not if it is a refusal.
        own_errors = max(min(new.errors - old.errors - errors, new.broken - old.broken), 0)
        counts.errors += errors + own_errors
        pages = [wait for wait in ended if wait.request.silent_s]
        ended = [wait for wait in ended if not wait.request.silent_s]
        successes = _count_ended_pages(counts, pages, begun, new.aborted - old.aborted)
        # A response that nobody has waited for is no success.
        successes += max(answered - sum(wait.is_abandoned for wait in ended), 0)
        counts.retracted += max(new.repeated - old.repeated, 0)
        counts.answered += max(successes - counts.retracted, 0)
        counts.retracted = max(counts.retracted - successes, 0)
        # Of the requests that have vanished, no more can have had a response than there were responses.
        responses_left = answered + errors - sum(wait.request.id in begun for wait in ended)
        for wait in sorted(ended, key=lambda wait: wait.first_s):
            if not wait.step_s or wait.is_abandoned:
                continue
            if wait.request.id in begun:
                counts.slow[wait.step_s] += 1
            elif responses_left > 0 and wait.last_s - wait.first_s <= new.slowest_s + 1:
                counts.slow[wait.step_s] += 1
                responses_left -= 1
            else:
                counts.abandoned[wait.step_s] += 1
        # Short requests are not followed one by one. But if there was no response at all, none of them had one.
        still_open = max(still_open, new.open - old.open)  # the list leaves out those that still connect
        short = max(new.forwarded - old.forwarded - still_open, 0) + sum(not wait.step_s for wait in ended)
        if short and not (answered or errors or own_errors):
            counts.abandoned[0] += short

    def report(self, pools: Iterable[str]) -> list[RouteTraffic]:
        """Forgets the routes that have none of these pools."""
        routes = set(map(_route_of, pools))
        self._counts = {route: counts for route, counts in self._counts.items() if route in routes}
        waiting: dict[tuple[str, str], Counter[int]] = {route: Counter() for route in self._counts}
        for wait in self._waits.values():
            if wait.step_s and not wait.is_abandoned and (route := _route_of(wait.request.pool)) in waiting:
                waiting[route][wait.step_s] += 1
        return [
            RouteTraffic(
                service_id=route[0],
                route=route[1],
                answered=counts.answered,
                errors=counts.errors,
                slow=dict(counts.slow),
                abandoned=dict(counts.abandoned),
                waiting=dict(waiting[route]),
            )
            for route, counts in self._counts.items()
        ]
