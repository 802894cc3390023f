"""The rule for a route's requests, from the readings of a proxy to the messages."""

import itertools
import random
from typing import NamedTuple

import pytest

from api.types.alerts import FIRING, Mailbox, Silence
from api.types.overview import flatten_problems
from api.types.usage import NodeUsage, ProxyUsage, RouteTraffic
from base.clock import NS, parse_time
from manager.alerts import decide
from manager.problems.causes import group_by_cause
from manager.problems.requests import FailingRequests
from manager.problems.starttimes import StartTimes
from tests.unit.manager import make
from tests.unit.manager.problems.test_incidents import N1, ROUTE, with_labels
from tests.unit.manager.problems.test_problems import NOW, view
from worker.engine.networks.httpproxy.runtimeapi import SILENT_MIN_S
from worker.engine.networks.httpproxy.traffic import OpenRequest, Outcomes, Responses, Traffic

DOWN = "The site shop.test is down"
NEVER = 10_000


class Client(NamedTuple):
    every_s: float
    takes_s: int = 0
    fails: float = 0
    """The share of its requests that get a 500."""
    gives_up_s: int = NEVER
    route: str = ""
    sends_headers: bool = False
    """The task sends a page's headers at once, and the rest after `takes_s`."""


PING, PAGES = Client(30), Client(1)


class Site:
    """Second by second, with the periods of the proxy's readings, of heartbeats and of a manager's looks."""

    def __init__(self, labels=None):
        routes = {"shoal.http.route.api.path": "/api", "shoal.http.route.old.path": "/old"}
        self.service = with_labels(make.service(), ROUTE | routes | (labels or {}))
        self.view = view(N1, self.service, make.task(self.service))
        self.traffic, self.rule, self.times, self.mailbox = Traffic(), FailingRequests(), StartTimes(), Mailbox()
        self.second, self.ids, self.rng, self.open = 0, itertools.count(), random.Random(1), {}
        self.pools = {route: f"{self.service.id}.{route}" for route in ("", "api")}
        self.responses, self.slowest = dict.fromkeys(self.pools, Responses(0, 0)), dict.fromkeys(self.pools, 0)
        self.usage, self.forwarded, self.silences = ProxyUsage(routes=[]), dict.fromkeys(self.pools, 0), []
        self.aborted = 0
        self.run(6)

    def run(self, seconds, *clients):
        """The sentences of the faults that are sent, each with its second."""
        sent = {}
        for second in range(seconds):
            self.second += 1
            for client in clients:
                for _ in range(int(second // client.every_s - (second - 1) // client.every_s)):
                    self.open[str(next(self.ids))] = client, self.second
                    self.forwarded[client.route] += 1
                    if client.sends_headers:
                        answered, errors = self.responses[client.route]
                        self.responses[client.route] = Responses(answered + 1, errors)
            self._serve()
            for message in self._look():
                sent |= {
                    problem.what: second for problem in flatten_problems(message.problems) if problem.what not in sent
                }
        return sent

    def release(self):
        """All open requests get their responses."""
        self.open = {key: (client._replace(takes_s=0), began) for key, (client, began) in self.open.items()}

    def reload(self):
        """The open requests stay with the old process."""
        self.open, self.forwarded = {}, dict.fromkeys(self.pools, 0)
        self.responses = dict.fromkeys(self.pools, Responses(0, 0))
        self.traffic.start_process()

    def _serve(self):
        for key, (client, began) in list(self.open.items()):
            waited_s, route = self.second - began, client.route
            if client.sends_headers:
                self.aborted += client.gives_up_s <= waited_s < client.takes_s
            elif waited_s >= client.takes_s:
                failed, (answered, errors) = self.rng.random() < client.fails, self.responses[route]
                self.responses[route] = Responses(answered + (not failed), errors + failed)
                self.slowest[route] = max(self.slowest[route], waited_s)
            if waited_s >= min(client.takes_s, client.gives_up_s):
                del self.open[key]
        if self.second % 2 == 0:
            outcomes = {
                self.pools[route]: Outcomes(
                    {"task": responses},
                    responses.errors,
                    0,
                    self.slowest[route],
                    self.forwarded[route],
                    aborted=self.aborted,
                )
                for route, responses in self.responses.items()
            }
            requests = []
            for key, (client, began) in self.open.items():
                silent_s = self.second - began if client.sends_headers else 0
                if silent_s >= SILENT_MIN_S or not client.sends_headers:
                    requests.append(OpenRequest(key, self.pools[client.route], False, silent_s=silent_s))
            self.traffic.read(outcomes, requests, (), self.second)
            self.slowest = dict.fromkeys(self.pools, 0)
        if self.second % 5 == 0:
            self.usage = ProxyUsage(routes=self.traffic.report(self.pools.values()))

    def _look(self):
        now = NOW + self.second * NS
        if self.second % 3 == 0:
            self.rule.read(self.view, {"n1": NodeUsage(http_proxy=self.usage)}, now)
        problems = group_by_cause(self.view, self.times.add_start_times(self.rule.problems, now), now)
        problems = self.times.backdate(problems, lambda problem: self.rule.first_failures.get(problem.key), now)
        self.times.record_problems(problems, now)
        faults, before = (
            decide.select_unsilenced_faults(self.view, self.silences, problems, now),
            len(self.mailbox.queue),
        )
        origin = decide.Origin("prod", "m1")
        self.mailbox = decide.queue_due_messages(self.view, self.mailbox, faults, self.times, origin, 30 * NS, now, {})
        return [message for message in self.mailbox.queue[before:] if message.status == FIRING]


OUTAGES = {
    "errors": [Client(1, fails=1)],
    "errors on a quiet site": [Client(25, fails=1)],
    "a hang behind a ping": [PING, Client(5, NEVER, gives_up_s=5)],
    "a hang with patient clients": [PING, Client(5, NEVER)],
    "a hang on a quiet site": [Client(20, NEVER, gives_up_s=15)],
    "a hang with impatient clients": [Client(1, NEVER, gives_up_s=1)],
    "pages that stall": [PING, Client(4, NEVER, gives_up_s=10, sends_headers=True)],
    "pages that stall, with patient clients": [Client(5, NEVER, sends_headers=True)],
    "pages that stall on a quiet site": [Client(20, NEVER, gives_up_s=15, sends_headers=True)],
}


@pytest.mark.parametrize("before", [[], [PAGES], [PAGES, Client(10, takes_s=20)]], ids=["new", "quick", "slow"])
@pytest.mark.parametrize("clients", OUTAGES.values(), ids=OUTAGES)
def test_an_outage_is_sent_within_two_minutes_and_resolved(before, clients):
    site = Site()
    assert site.run(100, *before) == {}
    assert DOWN in site.run(120, *clients)
    site.release()
    site.run(120, PAGES)
    assert site.mailbox.open == []


@pytest.mark.parametrize("gives_up_s", [300, 600, NEVER])
def test_a_site_that_serves_again_is_resolved_while_old_requests_wait(gives_up_s):
    site = Site()
    assert DOWN in site.run(200, Client(1, NEVER, gives_up_s=gives_up_s))
    site.run(120, PAGES)
    assert site.mailbox.open == []
    assert site.run(600, PAGES) == {}


@pytest.mark.parametrize("clients", OUTAGES.values(), ids=OUTAGES)
def test_an_outage_begins_with_its_first_failed_request(clients):
    site = Site()
    site.run(100, PAGES)
    began = NOW + site.second * NS
    site.run(120, *clients)
    first_sent = min(parse_time(problem.since) for problem in flatten_problems(site.mailbox.queue[0].problems))
    assert 0 <= first_sent - began <= 20 * NS


def test_a_second_hang_is_sent_while_requests_of_the_first_one_wait():
    site = Site()
    site.run(200, Client(1, NEVER))
    site.run(120, PAGES)
    assert DOWN in site.run(120, Client(1, NEVER))


@pytest.mark.parametrize("every_s", [5, 20, 60])
def test_successful_monitor_requests_do_not_resolve_a_hang(every_s):
    site = Site()
    site.run(1200, PING, Client(every_s, NEVER))
    assert site.mailbox.open
    assert [message.status for message in site.mailbox.queue if message.status != FIRING] == []


def test_a_download_with_pauses_never_waits_for_long():
    traffic, pools = Traffic(), {"web.": Outcomes({}, 0, 0, 0)}
    for second in range(0, 120, 2):
        traffic.read(pools, [OpenRequest("a", "web.", False, silent_s=2 + second % 6)], (), second)
    (report,) = traffic.report(pools)
    assert report.waiting == {4: 1}
    assert report.abandoned == {}


ORDINARY = {
    "pages that pause after their headers": [Client(1, 8, sends_headers=True)],
    "a few visitors who leave such pages": [
        Client(1, 8, sends_headers=True),
        Client(5, 8, gives_up_s=5, sends_headers=True),
    ],
    "long polls": [Client(90, 90)] * 4,
    "polls of two minutes": [Client(120, 120)] * 4,
    "polls of five minutes": [Client(300, 300)] * 4,
    "long polls that most visitors leave": [PAGES, Client(50, 50), Client(5, 50, gives_up_s=6)],
    "staggered long polls with a ping": [PING, Client(20, 90)],
    "long polls that visitors leave": [Client(4, 50), Client(10, 50, gives_up_s=20)],
    "visitors who click away": [PAGES, Client(1, 3, gives_up_s=1)],
    "visitors who leave slow pages": [Client(1, 6), Client(3, 6, gives_up_s=5)],
    "rare errors": [Client(0.1, fails=0.02)],
    "rare errors on a quiet site": [Client(20), Client(400, fails=1)],
    "a few slow exports": [Client(0.2), Client(40, 200)],
}


@pytest.mark.parametrize("clients", ORDINARY.values(), ids=ORDINARY)
def test_ordinary_traffic_raises_no_alert(clients):
    assert Site().run(650, *clients) == {}


@pytest.mark.parametrize("every_s", [0.1, 1, 5])
def test_the_restart_of_a_task_sends_nothing(every_s):
    site, good = Site(), Client(every_s)
    assert site.run(100, good) | site.run(15, Client(every_s, fails=1)) | site.run(300, good) == {}


@pytest.mark.parametrize("outage", [Client(1, fails=1), Client(1, NEVER)], ids=["errors", "hang"])
def test_a_fault_that_worsens_improves_and_returns_is_sent_each_time(outage):
    site, mild = Site(), (Client(0.25), Client(1, fails=1))
    assert list(site.run(200, *mild)) == ["web fails 20% of its requests"]
    for _ in range(2):
        assert DOWN in site.run(120, outage)
        site.release()
        assert site.run(200, *mild) == {}
        assert [(alert.problem.key, alert.problem.level) for alert in site.mailbox.open] == [
            (f"http-errors/{site.service.id}", "degraded")
        ]


def test_each_route_is_judged_by_itself():
    site = Site({"shoal.http.route.old.maintenance": "true"})
    api = Client(2, NEVER, gives_up_s=10, route="api")
    assert set(site.run(120, Client(0.05), Client(5, 50), api)) == {
        "web fails 100% of its requests for shop.test/api",
        "The site shop.test/api is down",
    }
    assert DOWN in site.run(120, Client(1, fails=1), api)


def test_one_slow_response_does_not_resolve_a_hang():
    site, hang = Site(), (Client(5), Client(2, NEVER, gives_up_s=10))
    site.run(100, PAGES)
    assert DOWN in site.run(150, *hang)
    site.run(300, *hang, Client(1000, 12))
    assert [message.status for message in site.mailbox.queue] == [FIRING]


HANGS_AFTER_SLOW_REQUESTS = {
    "reports": ([Client(20, 20)], [Client(10), Client(5, NEVER, gives_up_s=10)]),
    "an export": ([Client(20, 5), Client(1000, 210)], [PING, Client(5, NEVER)]),
    "polls that go on": ([Client(5, 25)], [Client(5, 25), Client(10), Client(2, NEVER, gives_up_s=15)]),
} | {f"polls of {wait_s} s": ([Client(20, wait_s)], [PING, Client(5, NEVER)]) for wait_s in (35, 50, 90)}


@pytest.mark.parametrize(("slow", "hang"), HANGS_AFTER_SLOW_REQUESTS.values(), ids=HANGS_AFTER_SLOW_REQUESTS)
def test_slow_requests_do_not_hide_a_hang(slow, hang):
    site = Site()
    assert site.run(300, PAGES, *slow) == {}
    assert DOWN in site.run(120, *hang)
    site.run(300, *hang)
    assert {message.status for message in site.mailbox.queue} == {FIRING}


def test_long_polls_are_remembered_while_the_route_is_idle():
    site, polls = Site(), Client(10, 120)
    site.run(500, polls)
    site.run(400)
    assert site.mailbox.open == []
    assert site.run(500, polls) == {}


@pytest.mark.parametrize("clients", [[PING, Client(5, NEVER)], []], ids=["busy", "idle"])
def test_a_hang_outlasts_a_new_proxy_process_until_requests_succeed(clients):
    site = Site()
    site.run(200, PAGES, Client(20, 35))
    assert DOWN in site.run(200, PING, Client(5, NEVER))
    site.reload()
    for _ in range(10):
        assert site.run(15, *(client for client in clients if client != PING)) == {}
        assert DOWN in [problem.what for problem in site.rule.problems]
    site.release()
    site.run(150, PAGES)
    assert site.mailbox.open == []


def test_a_silence_of_errors_does_not_hide_an_outage():
    site = Site()
    site.silences = [Silence(target="http-errors/web", until=NOW + 3600 * NS)]
    assert site.run(100, Client(0.25), Client(1, fails=1)) == {}
    assert DOWN in site.run(120, Client(1, fails=1))
    assert [problem.key for problem in site.mailbox.queue[0].problems] == [f"site-down/{site.service.id}"]


def test_a_silence_of_a_services_key_covers_its_named_routes():
    site = Site()
    site.silences = [Silence(target=f"http-errors/{site.service.id}", until=NOW + 3600 * NS)]
    assert site.run(100, Client(0.25, route="api"), Client(1, fails=1, route="api")) == {}
    assert site.rule.problems


@pytest.mark.parametrize(("begun", "slow", "abandoned"), [({"a"}, {4: 1}, {}), (set(), {}, {4: 1})])
def test_a_response_in_progress_counts_as_a_response(begun, slow, abandoned):
    traffic, pools = Traffic(), {"web.": Outcomes({}, 0, 0, 0)}
    for second in (0, 2, 4):
        traffic.read(pools, [OpenRequest("a", "web.", False)], (), second)
    traffic.read(pools, [], begun, 6)
    (report,) = traffic.report(pools)
    assert (report.slow, report.abandoned) == (slow, abandoned)


def test_an_upload_neither_waits_nor_fails():
    traffic, pools = Traffic(), {"web.": Outcomes({}, 0, 0, 0, forwarded=1)}
    traffic.start_process()
    for second in (0, 2, 4):
        traffic.read(pools, [OpenRequest("a", "web.", False, is_arriving=True)], (), second)
    (report,) = traffic.report(pools)
    assert (report.waiting, report.abandoned) == ({}, {})


def test_the_hint_for_a_hang_does_not_lead_to_the_access_log():
    site = Site()
    site.run(120, Client(1, NEVER, gives_up_s=10))
    (outage,) = site.mailbox.queue[0].problems
    assert outage.hint.startswith("open a page of shop.test")
    assert "--access" not in outage.hint


def test_errors_that_pings_outnumber_are_a_warning_while_they_last():
    site, pings = Site(), Client(0.4)
    site.run(30, pings)
    assert site.run(400, Client(0.25), Client(1, fails=1))
    assert site.run(330, pings, Client(6, fails=1)) == {}
    assert [(problem.what, problem.severity) for problem in site.rule.problems] == [
        ("web keeps failing some requests", "warning")
    ]
    assert site.mailbox.open == []
    site.run(70, pings)
    assert site.rule.problems == []


def test_a_broken_connection_counts_once():
    traffic, pools = Traffic(), {"web.": Outcomes({}, errors=1, broken=1, slowest_s=0, forwarded=1)}
    traffic.start_process()
    traffic.read(pools, [], (), 0)
    (report,) = traffic.report(pools)
    assert (report.errors, report.abandoned) == (1, {})


def test_a_long_poll_in_the_first_report_of_a_new_proxy_excuses_visitors_who_leave():
    site, rule = Site(), FailingRequests()
    rule.read(site.view, {"n1": NodeUsage()}, NOW)
    for report in range(1, 10):
        route = RouteTraffic(service_id=site.service.id, answered=25 * report, slow={45: 1}, abandoned={4: 5 * report})
        rule.read(site.view, {"n1": NodeUsage(http_proxy=ProxyUsage(routes=[route]))}, NOW + 5 * report * NS)
        assert rule.problems == []
