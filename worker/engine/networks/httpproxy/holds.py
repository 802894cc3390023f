"""Which services' routes hold their requests, and until when. Pure.

A route holds for a short time after its service has lost its last task. So the node needs no reason for the loss: a
deployment, a restart, a move and a crash are alike, and a lasting outage fails at once.

`waiting.py` has HAProxy's part.
"""

import math
from collections.abc import Iterable, Mapping

from api.types.dataplane import OverlayService
from api.types.httpproxy import HOLD_S


class Holds:
    """Times are those of the wall clock, so that HAProxy ends a hold by itself while no daemon runs."""

    def __init__(self, served: Iterable[str] = (), ends_s: Mapping[str, int] | None = None) -> None:
        """The arguments are the state of an adopted process, by service ID."""
        self._served = set(served)
        self._ends_s = dict(ends_s or {})

    def list_services(self, now_s: float) -> list[str]:
        """Returns the IDs of those whose requests wait."""
        return sorted(service_id for service_id, end_s in self._ends_s.items() if now_s < end_s)

    def advance(self, services: Iterable[OverlayService], now_s: float) -> Mapping[str, int]:
        """Returns the end of each present hold, by service ID."""
        latest_s = math.ceil(now_s) + HOLD_S
        served, ends_s = set(), {}
        for service in services:
            if service.http is None or not service.http.expects_tasks:
                continue
            if any(task.serving for task in service.tasks):
                served.add(service.id)
            elif service.id in self._served:
                ends_s[service.id] = latest_s
            elif now_s < self._ends_s.get(service.id, 0):
                ends_s[service.id] = min(self._ends_s[service.id], latest_s)  # the clock may have been set back
        self._served, self._ends_s = served, ends_s
        return ends_s
