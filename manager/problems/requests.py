"""Which routes fail their requests, from successive reports of the proxies. Pure.

A request fails if it gets a 5xx, or if it waits much longer than is usual for its route. Its client may have given up,
or may still wait. A request waits until its response begins, so WebSockets and downloads have long been answered.
"""

from __future__ import annotations

from collections import Counter
from collections.abc import Iterator, Mapping, Sequence
from dataclasses import dataclass, field
from itertools import takewhile
from typing import Final, NamedTuple

from api.types.objects import Service, TaskState
from api.types.overview import Problem
from api.types.usage import WAITS_S, ForwardedCounts, NodeUsage, ProxyUsage, RouteTraffic
from api.wire import httplabels
from base.clock import NS
from manager.controlapi.pendingreasons import span
from manager.spec.checks import service_problem
from manager.store.view import View

DEGRADED_SHARE: Final = 0.1
DOWN_SHARE: Final = 0.5
WINDOW_NS: Final = 60 * NS
QUIET_WINDOW_NS: Final = 10 * 60 * NS
"""A quiet route's window grows up to this, until it has enough failures to judge."""
FAILURES_MIN: Final = 5
FAILURES_IN_A_ROW_MIN: Final = 3
"""Enough if no request has succeeded since the first of them."""
LASTING_NS: Final = 15 * NS
"""Failures count after this time, and end after as long with good requests. So the restart of a task is no fault."""

OVERDUE_S, OVERDUE_FACTOR = 30, 1.5
"""A request that still waits has failed after this time, or after so many times the usual wait."""
FIRST_SLOW_S: Final = 70
"""The first slow requests of a route may be long polls, so they get this long. With the alerts' delay, a route that
hangs is still sent within two minutes."""
QUICK_RESPONSES: Final = 30
"""A route with this many responses, and never a slow one, has no long polls."""
USUAL_KEPT_NS: Final = 15 * 60 * NS
LEAVING_SHARE: Final = 0.75
"""Visitors leave slow pages and long polls all the time. They count only from this share of the requests on."""

RouteKey = tuple[str, str]
"""The service's id and the route's name."""


class _Reading(NamedTuple):
    """The requests of a route that have ended since the last reading."""

    at: int
    answered: int
    errors: int
    abandoned: int
    """Their clients gave up after a longer wait than usual."""
    left: int
    """Their clients gave up sooner."""


class _Tally(NamedTuple):
    requests: int
    errors: int
    unanswered: int

    @property
    def failures(self) -> int:
        return self.errors + self.unanswered

    @property
    def share(self) -> float:
        return self.failures / self.requests if self.requests else 0.0


def _tally(readings: Sequence[_Reading], overdue: int = 0) -> _Tally:
    answered, errors = sum(each.answered for each in readings), sum(each.errors for each in readings)
    unanswered, left = overdue + sum(each.abandoned for each in readings), sum(each.left for each in readings)
    if left >= LEAVING_SHARE * (answered + left):
        unanswered += left
    return _Tally(answered + errors + unanswered, errors, unanswered)


@dataclass
class _Route:
    readings: list[_Reading] = field(default_factory=list)
    waiting: Counter[int] = field(default_factory=Counter)
    """The open requests without a response, by their wait."""
    waited_at: int = 0
    """When it last had any."""
    slow_at: dict[int, int] = field(default_factory=dict)
    """By wait: when a request last got its response after it."""
    answered: int = 0
    has_been_slow: bool = False

    @property
    def usual_s(self) -> int:
        """No recent response took longer. 0 if all were quick."""
        longest_s = max(self.slow_at, default=0)
        return next((step for step in WAITS_S if step > longest_s), longest_s) if longest_s else 0

    def add(self, increases: Sequence[RouteTraffic], now: int) -> None:
        """`increases`: one for each node."""
        self.waiting = sum((Counter(each.waiting) for each in increases), Counter())
        self.slow_at |= {wait_s: now for each in increases for wait_s in each.slow}
        if self.waiting or any(each.slow for each in increases):
            self.waited_at = now
        # The responses at the end of a hang are slow too. Unlike long polls, no further waits follow them.
        is_quick = now - self.waited_at > WINDOW_NS
        self.slow_at = {wait_s: at for wait_s, at in self.slow_at.items() if now - at < USUAL_KEPT_NS and not is_quick}
        self.has_been_slow |= self.usual_s > OVERDUE_S
        gave_up = sum((Counter(each.abandoned) for each in increases), Counter())
        left = sum(count for wait_s, count in gave_up.items() if wait_s < self.usual_s)
        answered, errors = sum(each.answered for each in increases), sum(each.errors for each in increases)
        self.answered += answered
        self.readings = [each for each in self.readings if now - each.at < QUIET_WINDOW_NS]
        if answered or errors or gave_up:
            self.readings.append(_Reading(now, answered, errors, gave_up.total() - left, left))

    def overdue(self) -> int:
        may_be_polls = self.has_been_slow or self.answered < QUICK_RESPONSES
        if may_be_polls and max(self.waiting, default=0) < FIRST_SLOW_S:
            return 0
        limit_s = max(OVERDUE_S, OVERDUE_FACTOR * self.usual_s)
        return sum(count for wait_s, count in self.waiting.items() if wait_s >= limit_s)

    def window(self, now: int) -> Sequence[_Reading]:
        """The readings of the last minute, and on a quiet route as many more as it takes."""
        if self.overdue():
            return [each for each in self.readings if now - each.at < WINDOW_NS]
        # The good requests before an outage would make it look mild at first, so they are left out.
        in_a_row = list(takewhile(lambda each: not each.answered, reversed(self.readings)))[::-1]
        if _tally(in_a_row).failures >= FAILURES_IN_A_ROW_MIN and now - in_a_row[0].at >= LASTING_NS:
            return in_a_row
        start, failures = len(self.readings), 0
        while start and (now - self.readings[start - 1].at < WINDOW_NS or failures < FAILURES_MIN):
            start -= 1
            failures += _tally([self.readings[start]]).failures
        first_bad = (at for at in range(start, len(self.readings)) if _is_bad(self.readings[at]))
        return self.readings[next(first_bad, len(self.readings)) :]

    def latest(self, window: Sequence[_Reading], now: int) -> _Tally:
        """The end of the window, with enough requests that one ping of a monitor does not decide."""
        start = sum(now - each.at >= LASTING_NS for each in window)
        while start and _tally(window[start:], self.overdue()).requests < FAILURES_IN_A_ROW_MIN:
            start -= 1
        return _tally(window[start:], self.overdue())


def _is_bad(reading: _Reading) -> bool:
    return _tally([reading]).share >= DEGRADED_SHARE


class FailingRequests:
    def __init__(self) -> None:
        self._reports: dict[str, Mapping[RouteKey, RouteTraffic]] = {}
        """By node, its last one."""
        self._routes: dict[RouteKey, _Route] = {}
        self.problems: list[Problem] = []
        """By the last reading."""

    def read(self, view: View, usages: Mapping[str, NodeUsage], now: int) -> None:
        """A node's first report is only the base for the next one."""
        before = self._reports
        self._reports = {node: _traffic(view, usage.http_proxy) for node, usage in usages.items() if usage.http_proxy}
        increases: dict[RouteKey, list[RouteTraffic]] = {key: [] for key in self._routes}
        for node_id in before.keys() & self._reports.keys():
            for key, report in self._reports[node_id].items():
                increases.setdefault(key, []).append(_increase(before[node_id].get(key), report))
        self.problems = []
        for key, of_nodes in sorted(increases.items()):
            service = view.get(Service, key[0])
            if service is None or key[1] not in _sites(service):
                self._routes.pop(key, None)
                continue
            route = self._routes.setdefault(key, _Route())
            route.add(of_nodes, now)
            # Without a task the proxy itself responds with 503, which is intended or a problem of its own.
            if not any(
                task.wanted and task.status.state is TaskState.RUNNING for task in view.tasks_of_service(key[0])
            ):
                route.readings, route.waiting = [], Counter()
            self.problems += _judge(service, key[1], route, now)


def _sites(service: Service) -> dict[str, str]:
    return httplabels.sites(httplabels.routes(service.spec.labels))


def _traffic(view: View, proxy: ProxyUsage) -> dict[RouteKey, RouteTraffic]:
    found = {(each.service_id, each.route): each for each in proxy.routes or ()}
    if proxy.routes is None:  # release 0.4.0 sums up a service's routes, with the 503 of those in maintenance
        for service_id, counts in proxy.services.items():
            service = view.get(Service, service_id)
            if service is not None and len(_sites(service)) == len(httplabels.routes(service.spec.labels)):
                answered = proxy.forwarded.get(service_id, ForwardedCounts(0, 0)).responses - counts.errors
                found[service_id, ""] = RouteTraffic(service_id=service_id, answered=answered, errors=counts.errors)
    return found


def _increase(old: RouteTraffic | None, new: RouteTraffic) -> RouteTraffic:
    """Counts fall when a daemon starts again. That costs one reading."""
    old = old or RouteTraffic(service_id=new.service_id)
    return RouteTraffic(
        service_id=new.service_id,
        answered=max(new.answered - old.answered, 0),
        errors=max(new.errors - old.errors, 0),
        slow=Counter(new.slow) - Counter(old.slow),
        abandoned=Counter(new.abandoned) - Counter(old.abandoned),
        waiting=new.waiting,
    )


def _judge(service: Service, route_name: str, route: _Route, now: int) -> Iterator[Problem]:
    overdue = route.overdue()
    if not overdue and not any(each.errors or each.abandoned or each.left for each in route.readings):
        return
    window = route.window(now)
    tally, lasted_ns = _tally(window, overdue), WINDOW_NS if overdue else now - window[0].at if window else 0
    enough = FAILURES_IN_A_ROW_MIN if tally.failures == tally.requests else FAILURES_MIN
    share = min(tally.share, route.latest(window, now).share)
    if tally.failures < enough or lasted_ns < LASTING_NS or share < DEGRADED_SHARE:
        return
    name, site = service.spec.name, _sites(service)[route_name]
    counts = {"got status 5xx": tally.errors, "got no response": tally.unanswered}
    how = ", and ".join(f"{count} {outcome}" for outcome, count in counts.items() if count)
    hint = f"see the requests with shoal logs --access {name}, and its output with shoal logs {name}"
    if tally.unanswered > tally.errors:
        hint += ". It may wait for another service, such as a database with a lock"
    what = f"{name} fails {tally.share:.0%} of its requests" + (f" for {site}" if route_name else "")
    why = f"of {tally.requests} requests in {span(lasted_ns)}, {how}"
    yield service_problem("http-errors", service, what, why, hint, part=route_name)
    if share > DOWN_SHARE:
        yield service_problem("site-down", service, f"The site {site} is down", "most requests fail", part=route_name)
