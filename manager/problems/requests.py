"""Which routes fail their requests, from successive reports of the proxies. Pure.

A request fails if it gets a 5xx or no response. Its client may have given up, or may still wait. A request waits until
its response begins, and while a page stalls. So WebSockets and downloads that make progress have long been answered.

Slow requests differ from a hang in that they get responses. So each slow response excuses a few requests that wait no
longer than it did, and never the whole route.

Some requests count neither way: those that the proxy refuses or redirects, those whose upload is still arriving, and
those that are left over from a hang that has ended.
"""

from collections import Counter
from collections.abc import Iterable, Iterator, Mapping, Sequence
from dataclasses import dataclass, field
from itertools import takewhile
from typing import Final, NamedTuple

from api.rules.labels import httplabels
from api.types.objects import Service, TaskState
from api.types.overview import Problem
from api.types.usage import WAITS_S, NodeUsage, ProxyUsage, RouteTraffic
from base.clock import NS
from manager.controlapi.pendingreasons import format_duration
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

PERSISTENT_MINUTES: Final = 5
"""Errors below the share of a fault are a warning if each of so many minutes has some. Pings may outnumber them."""
SILENT_NS: Final = 45 * NS
"""Visitors click away all the time. They count only if a route has had no response at all for this long."""

OVERDUE_S, OVERDUE_FACTOR = 30, 1.5
"""A request that still waits has failed after this time. A slow response excuses so many times its own wait."""
WAITING_FACTOR: Final = 2
"""A slow response excuses this many requests that still wait, because the number of visitors varies."""
POLL_S: Final = 15
"""A response that takes this long may be a long poll."""
FIRST_SLOW_S: Final = 70
"""The first slow requests of a route may be long polls, so they get this long. With the alerts' delay, a route that
hangs is still sent within two minutes."""
QUICK_RESPONSES: Final = 30
"""After this many responses, a route's long polls would be known."""
PILE_STEPS, LONGEST_POLL_S = 3, 450
"""In a hang, further requests arrive, so their waits differ. Those that began together get as long as any long poll."""
RECOVERY_GAPS: Final = 3
"""A hang has ended if no request has begun to wait for this many times their usual interval, while others succeed."""
HOUR_NS, USUAL_KEPT_HOURS = 3600 * NS, 25
LEAVING_SHARE: Final = 0.25
"""Each visitor leaves a long poll in the end. On such a route, they count only from this share of the requests on."""

RouteKey = tuple[str, str]
"""The service's id and the route's name."""


class _Reading(NamedTuple):
    """The requests of a route that have ended since the last reading."""

    at: int
    answered: int
    errors: int
    abandoned: int
    """Their clients gave up, and no slow response excuses that."""
    gave_up: Counter[int]
    """By wait, also the excused ones."""


class _Slow(NamedTuple):
    """Responses that took equally long."""

    until: int
    """By then, their clients' next requests have had a response too."""
    wait_s: int
    responses: int
    is_usual: bool
    """The responses at the end of a hang are not."""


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


def _tally_readings(readings: Sequence[_Reading], overdue: int = 0) -> _Tally:
    answered, errors = sum(reading.answered for reading in readings), sum(reading.errors for reading in readings)
    unanswered = overdue + sum(reading.abandoned for reading in readings)
    return _Tally(answered + errors + unanswered, errors, unanswered)


def _sum_counts(counts: Iterable[Mapping[int, int]]) -> Counter[int]:
    return sum(map(Counter, counts), Counter())


def _count_waiting_at_least(wait_s: int, counts: Mapping[int, int]) -> int:
    """How many have waited at least this long."""
    return sum(count for step, count in counts.items() if step >= wait_s)


def _next_step(wait_s: int) -> int:
    return next((step for step in WAITS_S if step > wait_s), wait_s)


def _counts_below_wait(wait_s: int, counts: Mapping[int, int]) -> Counter[int]:
    return Counter({step: count for step, count in counts.items() if step < wait_s})


class _Recovery(NamedTuple):
    """The end of a hang whose requests still wait."""

    at: int
    wait_s: int
    """The shortest wait of those requests at that time."""

    def shortest_wait_s(self, now: int) -> int:
        """Returns the step that they have all reached by now, also in a report that is late."""
        waited_s = self.wait_s + max(now - self.at - LASTING_NS, 0) // NS
        return max(step for step in WAITS_S if step <= waited_s)


@dataclass
class _Route:
    readings: list[_Reading] = field(default_factory=list)
    waiting: Counter[int] = field(default_factory=Counter)
    """The open requests without a response, by their wait."""
    waited_at: int = 0
    """When it last had any."""
    slow: list[_Slow] = field(default_factory=list)
    usual: dict[int, Counter[int]] = field(default_factory=dict)
    """By hour, the most slow responses that it had at a time while it did not fail."""
    answered: int = 0
    is_failing: bool = False
    overdue: int = 0
    """The requests that still wait, and have failed."""
    lost: int = 0
    """Overdue requests whose end nobody has seen, because their proxy was replaced."""
    lost_at: int = 0
    recovery: _Recovery | None = None

    def add(self, increases: Sequence[RouteTraffic], now: int) -> None:
        """`increases`: one for each node."""
        slow, gave_up = (
            _sum_counts(increase.slow for increase in increases),
            _sum_counts(increase.abandoned for increase in increases),
        )
        answered, errors = (
            sum(increase.answered for increase in increases),
            sum(increase.errors for increase in increases),
        )
        waited, self.waiting = self.waiting, _sum_counts(increase.waiting for increase in increases)
        if self.recovery is not None:
            # The requests of a past hang say nothing of the present, however they end. The proxy's timeout is a 504.
            old_s = self.recovery.shortest_wait_s(now)
            errors = max(errors - _count_waiting_at_least(old_s, gave_up + slow), 0)
            if not _count_waiting_at_least(old_s, self.waiting):
                self.recovery = None
            slow = _counts_below_wait(old_s, slow)
            gave_up = _counts_below_wait(old_s, gave_up)
            self.waiting = _counts_below_wait(old_s, self.waiting)
        self.answered += answered
        self._learn_long_polls(slow, now)
        self.readings = [reading for reading in self.readings if now - reading.at < QUIET_WINDOW_NS]
        if answered or errors or gave_up:
            self.readings.append(_Reading(now, answered, errors, 0, gave_up))
            self._count_abandoned(now)

        # A hang lasts until there are responses, at a time when the new proxy's requests would be overdue too.
        vanished = _count_waiting_at_least(OVERDUE_S, waited) - _count_waiting_at_least(
            OVERDUE_S, self.waiting + slow + gave_up
        )
        if self.is_failing and vanished > 0:
            self.lost, self.lost_at = min(self.lost + vanished, self.overdue), now
        elif now - self.lost_at > (WINDOW_NS if answered else QUIET_WINDOW_NS):
            self.lost = 0
        self.overdue = max(self._count_overdue(), self.lost)
        if self.overdue and (recovery := self._find_recovery(now)):
            self.recovery = recovery
            self.waiting = _counts_below_wait(recovery.wait_s, self.waiting)
            self.overdue = 0
            self.lost = 0

    def _find_recovery(self, now: int) -> _Recovery | None:
        """A task that serves again may never respond to the requests that it has lost, and their clients may stay."""
        # The route's usual long polls always wait, and are no sign that the hang goes on.
        polls = WAITING_FACTOR * max(
            (_count_waiting_at_least(POLL_S, counts) for counts in self.usual.values()), default=0
        )
        waits = sorted(step for step in self.waiting.elements() if step >= POLL_S)[polls:]
        if not waits or waits[0] < OVERDUE_S:
            return None
        interval_s = (_next_step(waits[-1]) - waits[0]) / len(waits)
        since_last = _tally_readings([reading for reading in self.readings if now - reading.at < waits[0] * NS])
        successes = since_last.requests - since_last.failures
        if waits[0] < RECOVERY_GAPS * interval_s or successes < FAILURES_IN_A_ROW_MIN:
            return None
        return _Recovery(now, waits[0])

    def _learn_long_polls(self, slow: Mapping[int, int], now: int) -> None:
        for wait_s, count in slow.items():
            until = now + max(WINDOW_NS, _next_step(wait_s) * NS + LASTING_NS)
            self.slow.append(_Slow(until, wait_s, count, is_usual=not self.is_failing))
        if self.waiting or slow:
            self.waited_at = now
        # The responses at the end of a hang are slow too. Unlike long polls, no further waits follow them.
        self.slow = [entry for entry in self.slow if now < entry.until and now - self.waited_at <= WINDOW_NS]
        hour = now // HOUR_NS
        self.usual = {at: counts for at, counts in self.usual.items() if hour - at < USUAL_KEPT_HOURS}
        if usual := _sum_counts({entry.wait_s: entry.responses} for entry in self.slow if entry.is_usual):
            self.usual[hour] = self.usual.get(hour, Counter()) | usual

    def _recent_slow_responses(self) -> Counter[int]:
        return _sum_counts({entry.wait_s: entry.responses} for entry in self.slow)

    def _allowed_long_polls(self) -> dict[int, int]:
        """By wait, how many long polls the route may have."""
        most = self._recent_slow_responses()
        for counts in self.usual.values():
            most |= counts
        return {wait_s: count for wait_s, count in most.items() if wait_s >= POLL_S}

    def _count_abandoned(self, now: int) -> None:
        """The last minute's clients that gave up count if they outnumber the responses that took as long."""
        minute = [reading for reading in self.readings if now - reading.at < WINDOW_NS]
        gave_up, slow = _sum_counts(reading.gave_up for reading in minute), self._recent_slow_responses()
        left, responses = (
            _count_waiting_at_least(1, gave_up),
            sum(reading.answered + reading.errors for reading in minute),
        )
        excused_s = max(self._allowed_long_polls(), default=0) if left < LEAVING_SHARE * (left + responses) else 0
        if steps := [
            step
            for step in gave_up
            if step > excused_s and _count_waiting_at_least(step, gave_up) > _count_waiting_at_least(step, slow)
        ]:
            self.readings[-len(minute) :] = [
                reading._replace(abandoned=max(reading.abandoned, _count_waiting_at_least(min(steps), reading.gave_up)))
                for reading in minute
            ]

    def _count_overdue(self) -> int:
        longest_s, polls = max(self.waiting, default=0), self._allowed_long_polls()
        may_be_first_polls = self.answered < QUICK_RESPONSES and longest_s < FIRST_SLOW_S
        began_together = len(self.waiting) < PILE_STEPS and longest_s < LONGEST_POLL_S
        if (may_be_first_polls or began_together) and not self.overdue:
            return 0
        if self.waiting.total() > WAITING_FACTOR * sum(polls.values()):
            return _count_waiting_at_least(OVERDUE_S, self.waiting)

        def excess(step: int) -> int:
            as_slow = sum(count for wait_s, count in polls.items() if OVERDUE_FACTOR * _next_step(wait_s) > step)
            return max(_count_waiting_at_least(step, self.waiting) - WAITING_FACTOR * as_slow, 0)

        return max(excess(step) for step in WAITS_S if step >= OVERDUE_S)

    def recent_readings(self, now: int) -> Sequence[_Reading]:
        """The readings of the last minute, and on a quiet route as many more as it takes."""
        if self.overdue:
            return [reading for reading in self.readings if now - reading.at < WINDOW_NS]
        # The good requests before an outage would make it look mild at first, so they are left out.
        in_a_row = list(takewhile(lambda reading: not reading.answered, reversed(self.readings)))[::-1]
        if in_a_row and now - in_a_row[0].at >= SILENT_NS:
            in_a_row = [reading._replace(abandoned=reading.gave_up.total()) for reading in in_a_row]
        if _tally_readings(in_a_row).failures >= FAILURES_IN_A_ROW_MIN and now - in_a_row[0].at >= LASTING_NS:
            return in_a_row
        start, failures = len(self.readings), 0
        while start and (now - self.readings[start - 1].at < WINDOW_NS or failures < FAILURES_MIN):
            start -= 1
            failures += _tally_readings([self.readings[start]]).failures
        first_bad = (at for at in range(start, len(self.readings)) if _is_bad(self.readings[at]))
        return self.readings[next(first_bad, len(self.readings)) :]

    def find_first_failure(self, now: int) -> int:
        """Returns when the first of the failed requests that are judged now was sent."""
        first = len(self.readings) - len(self.recent_readings(now))
        # The window may leave out the reading in which good requests turned into failures.
        window = [*self.readings[max(first - 1, 0) : first], *self.recent_readings(now)]
        starts = [reading.at for reading in window if reading.errors]
        starts += [reading.at - max(reading.gave_up) * NS for reading in window if reading.abandoned]
        if self.overdue:
            starts.append(now - max(self.waiting, default=0) * NS)
        return min(starts, default=now)

    def latest(self, window: Sequence[_Reading], now: int) -> _Tally:
        """The end of the window, with enough requests that one ping of a monitor does not decide."""
        start = sum(now - reading.at >= LASTING_NS for reading in window)
        while start and _tally_readings(window[start:], self.overdue).requests < FAILURES_IN_A_ROW_MIN:
            start -= 1
        return _tally_readings(window[start:], self.overdue)


def _is_bad(reading: _Reading) -> bool:
    return _tally_readings([reading]).share >= DEGRADED_SHARE


class FailingRequests:
    def __init__(self) -> None:
        self._reports: dict[str, Mapping[RouteKey, RouteTraffic]] = {}
        """By node, its last one."""
        self._routes: dict[RouteKey, _Route] = {}
        self.problems: list[Problem] = []
        """By the last reading."""
        self.first_failures: dict[str, int] = {}
        """By the key of each fault among them, on the clock of the readings."""
        self._refusals: Counter[str] = Counter()
        """By service: the requests that have got a 503 since its last task ran."""

    @property
    def turned_away(self) -> set[str]:
        """The IDs of the services that have no running task, although visitors ask for them."""
        return {service_id for service_id, count in self._refusals.items() if count >= FAILURES_IN_A_ROW_MIN}

    def read(self, view: View, usages: Mapping[str, NodeUsage], now: int) -> None:
        """A node's first report is only the base for the next one. That of a node without a proxy is empty, so the
        first responses of a new proxy count: they may be all that shows a route's long polls."""
        before = self._reports
        self._reports = {node: _traffic_by_route(usage.http_proxy or ProxyUsage()) for node, usage in usages.items()}
        increases: dict[RouteKey, list[RouteTraffic]] = {key: [] for key in self._routes}
        for node_id in before.keys() & self._reports.keys():
            for key, report in self._reports[node_id].items():
                increases.setdefault(key, []).append(_traffic_increase(before[node_id].get(key), report))
        self.problems = []
        self.first_failures = {}
        refusals: Counter[str] = Counter()
        for key, of_nodes in sorted(increases.items()):
            service = view.get(Service, key[0])
            if service is None or key[1] not in _site_names_of(service):
                self._routes.pop(key, None)
                continue
            route = self._routes.setdefault(key, _Route())
            route.add(of_nodes, now)
            # Without a task the proxy itself responds with 503, which is intended or a problem of its own.
            if not any(
                task.wanted and task.status.state is TaskState.RUNNING for task in view.tasks_of_service(key[0])
            ):
                route.readings, route.overdue, route.lost = [], 0, 0
                refusals.setdefault(key[0], self._refusals[key[0]])
                refusals[key[0]] += sum(increase.errors for increase in of_nodes)
            problems = list(_find_route_problems(service, key[1], route, now))
            route.is_failing = bool(problems)
            self.first_failures |= {problem.key: route.find_first_failure(now) for problem in problems}
            self.problems += problems or _persistent_errors(service, key[1], route, now)
        self._refusals = refusals


def _site_names_of(service: Service) -> dict[str, str]:
    return httplabels.site_names(httplabels.routes(service.spec.labels))


def _traffic_by_route(proxy: ProxyUsage) -> dict[RouteKey, RouteTraffic]:
    return {(route.service_id, route.route): route for route in proxy.routes}


def _traffic_increase(old: RouteTraffic | None, new: RouteTraffic) -> RouteTraffic:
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


def _find_route_problems(service: Service, route_name: str, route: _Route, now: int) -> Iterator[Problem]:
    overdue = route.overdue
    if not overdue and not any(reading.errors or reading.gave_up for reading in route.readings):
        return
    window = route.recent_readings(now)
    tally, lasted_ns = _tally_readings(window, overdue), WINDOW_NS if overdue else now - window[0].at if window else 0
    enough = FAILURES_IN_A_ROW_MIN if tally.failures == tally.requests else FAILURES_MIN
    share = min(tally.share, route.latest(window, now).share)
    if tally.failures < enough or lasted_ns < LASTING_NS or share < DEGRADED_SHARE:
        return
    name, site = service.spec.name, _site_names_of(service)[route_name]
    counts = {"got status 5xx": tally.errors, "got no response": tally.unanswered}
    how = ", and ".join(f"{count} {outcome}" for outcome, count in counts.items() if count)
    hint = _errors_hint(name)
    if tally.unanswered > tally.errors:
        hint = (
            f"open a page of {site} to see it hang; the access log lacks requests that still wait. See shoal logs "
            f"{name}: it may wait for another service, such as a database with a lock"
        )
    what = f"{name} fails {tally.share:.0%} of its requests" + (f" for {site}" if route_name else "")
    why = f"of {tally.requests} requests in {format_duration(lasted_ns)}, {how}"
    yield service_problem("http-errors", service, what, why, hint, part=route_name)
    if share > DOWN_SHARE:
        yield service_problem(
            "site-down", service, f"The site {site} is down", "most requests fail", hint, part=route_name
        )


def _errors_hint(name: str) -> str:
    return f"see the requests with shoal logs --access {name}, and its output with shoal logs {name}"


def _persistent_errors(service: Service, route_name: str, route: _Route, now: int) -> Iterator[Problem]:
    readings = [reading for reading in route.readings if now - reading.at < PERSISTENT_MINUTES * WINDOW_NS]
    if len({(now - reading.at) // WINDOW_NS for reading in readings if reading.errors}) == PERSISTENT_MINUTES:
        name, tally = service.spec.name, _tally_readings(readings)
        what = f"{name} keeps failing some requests" + (
            f" for {_site_names_of(service)[route_name]}" if route_name else ""
        )
        why = f"of {tally.requests} requests in {PERSISTENT_MINUTES} min, {tally.errors} got status 5xx"
        # Under the key of `http-errors`, it would keep that fault from being resolved and sent again.
        yield service_problem("rare-errors", service, what, why, _errors_hint(name), part=route_name)
