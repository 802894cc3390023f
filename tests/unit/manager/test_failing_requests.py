"""The rule for a route's requests, from the readings of a proxy to the messages."""

from __future__ import annotations

import itertools
import random
from typing import NamedTuple

import pytest

from api.types.alerts import FIRING, Mailbox
from api.types.overview import flattened
from api.types.usage import ForwardedCounts, NodeUsage, ProxyUsage, RequestCounts
from base.clock import NS
from manager.alerts import decide
from manager.problems.causes import grouped
from manager.problems.requests import FailingRequests
from manager.problems.starttimes import StartTimes
from tests.unit.manager import make
from tests.unit.manager.test_incidents import N1, ROUTE, with_labels
from tests.unit.manager.test_problems import NOW, view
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
        self.usage = ProxyUsage(routes=[])
        self.run(6)

    def run(self, seconds, *clients):
        """The sentences of the faults that are sent, each with its second."""
        sent = {}
        for second in range(seconds):
            self.second += 1
            for client in clients:
                for _ in range(int(second // client.every_s - (second - 1) // client.every_s)):
                    self.open[str(next(self.ids))] = client, self.second
            self._serve()
            for message in self._look():
                sent |= {each.what: second for each in flattened(message.problems) if each.what not in sent}
        return sent

    def release(self):
        """All open requests get their responses."""
        self.open = {key: (client._replace(takes_s=0), began) for key, (client, began) in self.open.items()}

    def _serve(self):
        for key, (client, began) in list(self.open.items()):
            waited_s, route = self.second - began, client.route
            if waited_s >= client.takes_s:
                failed, (answered, errors) = self.rng.random() < client.fails, self.responses[route]
                self.responses[route] = Responses(answered + (not failed), errors + failed)
                self.slowest[route] = max(self.slowest[route], waited_s)
            if waited_s >= min(client.takes_s, client.gives_up_s):
                del self.open[key]
        if self.second % 2 == 0:
            outcomes = {
                self.pools[route]: Outcomes({"task": responses}, responses.errors, 0, self.slowest[route])
                for route, responses in self.responses.items()
            }
            requests = [OpenRequest(key, self.pools[client.route], False) for key, (client, _) in self.open.items()]
            self.traffic.read(outcomes, requests, self.second)
            self.slowest = dict.fromkeys(self.pools, 0)
        if self.second % 5 == 0:
            self.usage = ProxyUsage(routes=self.traffic.report(self.pools.values()))

    def _look(self):
        now = NOW + self.second * NS
        if self.second % 3 == 0:
            self.rule.read(self.view, {"n1": NodeUsage(http_proxy=self.usage)}, now)
        problems = grouped(self.view, self.times.stamped(self.rule.problems, now), now)
        self.times.count(problems, now)
        faults, before = decide.unsilenced(self.view, [], problems, now), len(self.mailbox.queue)
        origin = decide.Origin("prod", "m1")
        self.mailbox = decide.planned(self.view, self.mailbox, faults, self.times, origin, 30 * NS, now, {})
        return [message for message in self.mailbox.queue[before:] if message.status == FIRING]


OUTAGES = {
    "errors": [Client(1, fails=1)],
    "errors on a quiet site": [Client(25, fails=1)],
    "a hang behind a ping": [PING, Client(5, NEVER, gives_up_s=5)],
    "a hang with patient clients": [PING, Client(5, NEVER)],
    "a hang on a quiet site": [Client(20, NEVER, gives_up_s=15)],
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


ORDINARY = {
    "long polls": [Client(90, 90)] * 4,
    "staggered long polls with a ping": [PING, Client(20, 90)],
    "long polls that visitors leave": [Client(4, 50), Client(10, 50, gives_up_s=20)],
    "visitors who click away": [PAGES, Client(1, 3, gives_up_s=1)],
    "visitors who leave slow pages": [Client(1, 6), Client(3, 6, gives_up_s=5)],
    "rare errors": [Client(0.1, fails=0.02)],
    "rare errors on a quiet site": [Client(20), Client(400, fails=1)],
    "a few slow exports": [Client(0.2), Client(40, 200)],
}


@pytest.mark.parametrize("clients", ORDINARY.values(), ids=ORDINARY)
def test_ordinary_traffic_sends_nothing(clients):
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
        assert [(each.problem.key, each.problem.level) for each in site.mailbox.open] == [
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


def test_the_errors_that_a_node_of_the_last_release_reports_count():
    site, rule = Site(), FailingRequests()
    for number in range(6):
        counts, forwarded = RequestCounts(100 * number, 3 * number), ForwardedCounts(10 * number, 10 * number)
        proxy = ProxyUsage(services={site.service.id: counts}, forwarded={site.service.id: forwarded})
        rule.read(site.view, {"n1": NodeUsage(http_proxy=proxy)}, NOW + 5 * number * NS)
    (problem,) = rule.problems
    assert (problem.what, problem.why) == ("web fails 30% of its requests", "of 50 requests in 20 s, 15 got status 5xx")
