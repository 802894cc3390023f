"""Sends the requests of `Task.response_check` to the old version, and to the new task until it runs."""

import asyncio
from collections.abc import Awaitable, Callable, Collection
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


class PageComparison:
    """Nothing of it has to survive the daemon: after a restart, the old version is asked again."""

    def __init__(self, check: ResponseCheck, request_status: RequestStatus) -> None:
        self._check = check
        self._request_status = request_status
        self._old_statuses: dict[int, int] = {}
        """By the page's position."""
        self._has_old_statuses = asyncio.Event()
        self._next_request_s = 0.0

    async def ask_old_version(self) -> None:
        """Runs beside the task's start, so that a slow or hanging old version does not delay a good new one."""
        try:
            await asyncio.gather(*map(self._ask_old_page, range(len(self._check.pages))))
        finally:
            self._has_old_statuses.set()

    async def find_error(self, closed_ports: Collection[int]) -> PageError | None:
        """Asks the new task. A route with a closed port is left to `worker.exec.readiness`."""
        loop = asyncio.get_running_loop()
        await asyncio.sleep(self._next_request_s - loop.time())
        self._next_request_s = loop.time() + INTERVAL_S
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
        """One bad response proves nothing. And a node without an HTTP proxy gets its way to other nodes' tasks only
        together with its first routed task."""
        if recorded := self._check.pages[index].old_status:
            self._old_statuses[index] = recorded
            return
        for tries in range(1, pagestatus.TRIES + 1):
            status = await self._request_status(self._check.old_address, self._check.pages[index].old)
            if not pagestatus.is_server_error(status) or tries == pagestatus.TRIES:
                break
            await asyncio.sleep(RETRY_S)
        self._old_statuses[index] = status
