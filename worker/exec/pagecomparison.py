"""Sends the requests of `Task.response_check` to the old version, and to the new task until it runs."""

import asyncio
from collections.abc import Awaitable, Callable, Collection
from functools import partial
from http import HTTPStatus
from typing import Final

from api.rules.rollout import pagestatus
from api.types.readiness import PageRequest, ResponseCheck
from worker.exec import responses
from worker.exec.responses import PageError

RETRY_S: Final = 1.0
INTERVAL_S: Final = 0.5
"""Each other response is a new status, and the controller looks again at once after a status."""

RequestStatus = Callable[[str, PageRequest], Awaitable[int]]


class Pace:
    """Keeps the rounds of requests `INTERVAL_S` apart."""

    def __init__(self) -> None:
        self._next_s = 0.0

    async def wait(self) -> None:
        loop = asyncio.get_running_loop()
        await asyncio.sleep(self._next_s - loop.time())
        self._next_s = loop.time() + INTERVAL_S


async def ask_until_good(ask: Callable[[], Awaitable[int]]) -> int:
    """For the old version. One bad response proves nothing. And a node gets its way to other nodes' tasks only together
    with its first task on their network."""
    for _ in range(pagestatus.TRIES - 1):
        if not pagestatus.is_server_error(status := await ask()):
            return status
        await asyncio.sleep(RETRY_S)
    return await ask()


class PageComparison:
    """Nothing of it has to survive the daemon: after a restart, the old version is asked again."""

    def __init__(self, check: ResponseCheck, request_status: RequestStatus) -> None:
        self._check = check
        self._request_status = request_status
        self._old_statuses: dict[int, int] = {}
        """By the page's position."""
        self._has_old_statuses = asyncio.Event()
        self._pace = Pace()

    async def ask_old_version(self) -> None:
        """Runs beside the task's start, so that a slow or hanging old version does not delay a good new one."""
        try:
            await asyncio.gather(*map(self._ask_old_page, range(len(self._check.pages))))
        finally:
            self._has_old_statuses.set()

    async def find_error(self, closed_ports: Collection[int]) -> PageError | None:
        """Asks the new task. A route with a closed port is left to `worker.exec.readiness`."""
        await self._pace.wait()
        open_pages = [index for index, page in enumerate(self._check.pages) if page.new.port not in closed_ports]
        return responses.choose_worst(filter(None, await asyncio.gather(*map(self._compare, open_pages))))

    async def _compare(self, index: int) -> PageError | None:
        page = self._check.pages[index]
        status = await self._request_status(self._check.address, page.new)
        if not responses.is_error(page, status, HTTPStatus.OK):
            return None
        # The old version may have failed only for a moment, as while the deployment restarted its database.
        is_outdated = pagestatus.is_server_error(self._old_statuses.get(index, HTTPStatus.OK))
        await (self._ask_old_page(index) if is_outdated else self._has_old_statuses.wait())
        old_status = self._old_statuses.get(index, HTTPStatus.BAD_GATEWAY)
        is_error = responses.is_error(page, status, old_status)
        return PageError(page.new.url.rstrip("/"), status, old_status) if is_error else None

    async def _ask_old_page(self, index: int) -> None:
        page = self._check.pages[index]
        ask = partial(self._request_status, self._check.old_address, page.old)
        self._old_statuses[index] = page.old_status or await ask_until_good(ask)
