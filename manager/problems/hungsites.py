"""Which sites take requests and do not respond, from successive readings of the proxies' counters. Pure."""

from __future__ import annotations

from collections.abc import Iterator, Mapping
from typing import Final

import msgspec

from api.types.objects import Service
from api.types.overview import Problem
from api.types.usage import ForwardedCounts, NodeUsage
from api.wire import httplabels
from base.clock import NS
from manager.controlapi.pendingreasons import span
from manager.problems.errorrates import IDLE_NS, serves
from manager.spec.checks import service_problem
from manager.store.view import View

SILENT_NS: Final = 45 * NS
"""A minute, with the grace period of `site-down`."""
REQUESTS_MIN: Final = 3
"""Fewer may be a slow report, or a client that gave up."""


class Silent(msgspec.Struct):
    """The requests since a service's last response."""

    first: int
    last: int
    requests: int = 0


class HungSites:
    def __init__(self) -> None:
        self._counters: dict[str, Mapping[str, ForwardedCounts]] = {}
        """By node, its last reading."""
        self._silent: dict[str, Silent] = {}

    def read(self, view: View, usages: Mapping[str, NodeUsage], now: int) -> None:
        before, responded = self._counters, set()
        self._counters = {node: usage.http_proxy.forwarded for node, usage in usages.items() if usage.http_proxy}
        for node_id in before.keys() & self._counters.keys():
            for service_id, new in self._counters[node_id].items():
                old = before[node_id].get(service_id, ForwardedCounts(0, 0))
                # Counts fall when tasks leave, which may hide responses.
                if new.responses != old.responses:
                    responded.add(service_id)
                elif new.requests > old.requests:
                    silent = self._silent.setdefault(service_id, Silent(now, now))
                    silent.last = now
                    silent.requests += new.requests - old.requests
        self._silent = {
            service_id: silent
            for service_id, silent in self._silent.items()
            if service_id not in responded and now - silent.last < IDLE_NS and serves(view, service_id)
        }

    def problems(self, view: View, now: int) -> Iterator[Problem]:
        for service_id, silent in sorted(self._silent.items()):
            service = view.get(Service, service_id)
            if service is None or silent.requests < REQUESTS_MIN or now - silent.first < SILENT_NS:
                continue
            name = service.spec.name
            for route in httplabels.routes(service.spec.labels)[:1]:
                yield service_problem(
                    "site-down",
                    service,
                    f"The site {route.hosts[0]} is down",
                    f"{name} has responded to none of {silent.requests} requests in {span(now - silent.first)}",
                    f"see shoal logs {name}. docker service update --force {name} restarts it, and a health check "
                    "would do that by itself",
                )
