"""Which sites respond with server errors, from successive readings of the proxies' counters. Pure."""

from __future__ import annotations

from collections.abc import Iterator, Mapping
from typing import Final

import msgspec

from api.types.objects import Service, TaskState
from api.types.overview import Problem
from api.types.usage import NodeUsage, RequestCounts
from api.wire import httplabels
from base.clock import NS
from manager.controlapi.pendingreasons import span
from manager.spec.checks import service_problem
from manager.store.view import View

SHARE: Final = 0.1
"""A reading is bad if this part of its requests failed."""
ERRORS_MIN: Final = 5
LASTING_NS: Final = 15 * NS
"""Errors count after this time, unless good readings have followed them."""
RECOVERY_NS: Final = 15 * NS
"""Good readings end a series this long after its last bad one."""
IDLE_NS: Final = 10 * 60 * NS
"""A series also ends without any request."""


class Series(msgspec.Struct):
    """From the first bad reading of a service on."""

    first_bad: int
    last_bad: int
    last_good: int = 0
    requests: int = 0
    errors: int = 0


class ErrorRates:
    def __init__(self) -> None:
        self._counters: dict[str, Mapping[str, RequestCounts]] = {}
        """By node, its last reading."""
        self._series: dict[str, Series] = {}

    def read(self, view: View, usages: Mapping[str, NodeUsage], now: int) -> None:
        """A node's first reading is only the base for the next one."""
        for service_id, (requests, errors) in self._increases(usages).items():
            series = self._series.get(service_id)
            if errors >= SHARE * requests:
                series = self._series.setdefault(service_id, Series(now, now))
                series.last_bad = now
            elif series is None:
                continue
            else:
                series.last_good = now
            series.requests += requests
            series.errors += errors
        self._series = {
            service_id: series
            for service_id, series in self._series.items()
            if series.last_good - series.last_bad < RECOVERY_NS
            and now - series.last_bad < IDLE_NS
            and serves(view, service_id)
        }

    def _increases(self, usages: Mapping[str, NodeUsage]) -> dict[str, tuple[int, int]]:
        before = self._counters
        self._counters = {node: usage.http_proxy.services if usage.http_proxy else {} for node, usage in usages.items()}
        found: dict[str, tuple[int, int]] = {}
        for node_id in before.keys() & self._counters.keys():
            for service_id, new in self._counters[node_id].items():
                old = before[node_id].get(service_id, RequestCounts(0, 0))
                if new.requests < old.requests or new.errors < old.errors:  # a new process
                    old = RequestCounts(0, 0)
                if new.requests > old.requests:
                    requests, errors = found.get(service_id, (0, 0))
                    found[service_id] = requests + new.requests - old.requests, errors + new.errors - old.errors
        return found

    def problems(self, view: View, now: int) -> Iterator[Problem]:
        for service_id, series in sorted(self._series.items()):
            until = series.last_bad if series.last_good > series.last_bad else now
            service = view.get(Service, service_id)
            if service is not None and series.errors >= ERRORS_MIN and until - series.first_bad >= LASTING_NS:
                # A request is counted when it begins, so its error may be in a later reading.
                name, requests = service.spec.name, max(series.requests, series.errors)
                yield service_problem(
                    "http-errors",
                    service,
                    f"{name} fails {series.errors / requests:.0%} of its requests",
                    f"{series.errors} of {requests} requests in {span(now - series.first_bad)} got status 5xx",
                    f"see the requests with shoal logs --access {name}, and its output with shoal logs {name}",
                )


def serves(view: View, service_id: str) -> bool:
    """Otherwise the proxy itself responds with 503, which is intended or a problem of its own."""
    service = view.get(Service, service_id)
    routes = httplabels.routes(service.spec.labels) if service is not None else ()
    if not routes or any(route.policy.maintenance for route in routes):
        return False
    return any(task.wanted and task.status.state is TaskState.RUNNING for task in view.tasks_of_service(service_id))
