"""The probe of a task without a route: requests `/` at its ports, and after a 5xx at those of the old task."""

import asyncio
from collections.abc import Awaitable, Callable, Iterable
from functools import partial
from http import HTTPStatus

from api.rules.rollout import pagestatus
from api.types.readiness import Listener, ResponseCheck
from worker.exec import responses
from worker.exec.listening import PORTS_MAX
from worker.exec.pagecomparison import Pace, ask_until_good
from worker.exec.responses import PageError

RequestPort = Callable[[str, str, int], Awaitable[int]]
"""From a container, to an address and a port."""


class PortComparison:
    """No setting says which ports speak HTTP, so a port that passes gets a single request."""

    def __init__(self, check: ResponseCheck, request_port: RequestPort) -> None:
        self._check = check
        self._request_port = request_port
        self._passed: set[int] = set()
        self._old_statuses: dict[int, int] = {}
        self._pace = Pace()

    async def find_error(self, container_id: str, listeners: Iterable[Listener]) -> PageError | None:
        """A port that the new version lacks is no error, because its callers may have changed too."""
        await self._pace.wait()
        ports = set(sorted({listener.port for listener in listeners})[:PORTS_MAX]) - self._passed
        errors = await asyncio.gather(*(self._compare(container_id, port) for port in sorted(ports)))
        return responses.choose_worst(filter(None, errors))

    async def _compare(self, container_id: str, port: int) -> PageError | None:
        status = await self._request_port(container_id, self._check.address, port)
        if status >= HTTPStatus.INTERNAL_SERVER_ERROR:
            if port not in self._old_statuses:
                ask_old = partial(self._request_port, container_id, self._check.old_address, port)
                self._old_statuses[port] = await ask_until_good(ask_old)
            if not pagestatus.is_server_error(self._old_statuses[port]):
                return PageError(f"port {port}", status, self._old_statuses[port])
        self._passed.add(port)
        return None
