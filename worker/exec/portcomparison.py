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

RequestPort = Callable[[str, str, int, str], Awaitable[int]]
"""From a container, to an address and a port, with a host name or an empty string."""


class PortComparison:
    """No setting says which ports speak HTTP, so a port that passes is not asked again."""

    def __init__(self, check: ResponseCheck, request_port: RequestPort) -> None:
        self._check = check
        self._request_port = request_port
        self._passed: set[int] = set()
        self._old_statuses: dict[tuple[int, str], int] = {}
        """By port and host name."""
        self._pace = Pace()

    async def find_error(self, container_id: str, listeners: Iterable[Listener]) -> PageError | None:
        """A port that the new version lacks is no error, because its callers may have changed too."""
        await self._pace.wait()
        ports = set(sorted({listener.port for listener in listeners})[:PORTS_MAX]) - self._passed
        errors = await asyncio.gather(*(self._compare(container_id, port) for port in sorted(ports)))
        return responses.choose_worst(filter(None, errors))

    async def _compare(self, container_id: str, port: int) -> PageError | None:
        # Django gives 400 for a host name that it does not know. That response also shows that the port speaks HTTP.
        for host in ("", *self._check.hosts):
            status = await self._request_port(container_id, self._check.address, port, host)
            if status != HTTPStatus.BAD_REQUEST:
                break
        if status >= HTTPStatus.INTERNAL_SERVER_ERROR:
            if (port, host) not in self._old_statuses:
                ask_old = partial(self._request_port, container_id, self._check.old_address, port, host)
                self._old_statuses[port, host] = await ask_until_good(ask_old)
            if not pagestatus.is_server_error(old_status := self._old_statuses[port, host]):
                return PageError(f"port {port}", status, old_status)
        self._passed.add(port)
        return None
