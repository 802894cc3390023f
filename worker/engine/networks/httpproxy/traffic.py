"""Counts what becomes of the requests for each route's tasks, from successive readings of HAProxy. Pure.

HAProxy's counters tell the responses. Its list of open requests tells which ones wait, and for how long. Neither
depends on the access log. The managers judge the result (`manager/problems/requests.py`).
"""

from __future__ import annotations

from collections import Counter
from collections.abc import Collection, Iterable, Mapping
from dataclasses import dataclass, field
from typing import NamedTuple

from api.types.usage import WAITS_S, RouteTraffic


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
    """The longest wait for a response, since the last reading."""


class OpenRequest(NamedTuple):
    """One that the proxy has passed on in full, and whose response has not begun."""

    id: str
    pool: str
    client_left: bool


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
    errors: int = 0
    slow: Counter[int] = field(default_factory=Counter)
    abandoned: Counter[int] = field(default_factory=Counter)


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

    def read(self, pools: Mapping[str, Outcomes], requests: Iterable[OpenRequest], now_s: float) -> None:
        before, self._outcomes = pools if self._outcomes is None else self._outcomes, pools
        ended, self._waits = self._waits, {}
        for request in requests:
            wait = ended.pop(request.id, _Wait(request, now_s, now_s, is_abandoned=False))._replace(last_s=now_s)
            # Mostly, a request stays open after its client has left.
            if request.client_left and wait.step_s and not wait.is_abandoned:
                self._of(request.pool).abandoned[wait.step_s] += 1
                wait = wait._replace(is_abandoned=True)
            self._waits[request.id] = wait
        for pool, outcomes in pools.items():
            own = [wait for wait in ended.values() if wait.request.pool == pool and wait.step_s]
            self._count(self._of(pool), before.get(pool, Outcomes({}, 0, 0, 0)), outcomes, own)

    def _of(self, pool: str) -> _Counts:
        return self._counts.setdefault(_route_of(pool), _Counts())

    def _count(self, counts: _Counts, old: Outcomes, new: Outcomes, ended: Collection[_Wait]) -> None:
        answered = errors = 0
        for server, responses in new.by_server.items():
            earlier = old.by_server.get(server, Responses(0, 0))
            answered += max(responses.answered - earlier.answered, 0)
            errors += max(responses.errors - earlier.errors, 0)
        # The proxy's own 5xx counts if it stands for a task's response, and not if it is a refusal.
        counts.errors += errors + max(min(new.errors - old.errors - errors, new.broken - old.broken), 0)
        # A response that nobody has waited for is no success.
        counts.answered += max(answered - sum(wait.is_abandoned for wait in ended), 0)
        for wait in ended:
            if not wait.is_abandoned:
                got_response = wait.last_s - wait.first_s <= new.slowest_s + 1
                (counts.slow if got_response else counts.abandoned)[wait.step_s] += 1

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
