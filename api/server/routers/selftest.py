"""The endpoint with which `shoal doctor` has a container run."""

from __future__ import annotations

from collections.abc import Awaitable, Callable

from aiohttp import web

from api.server.http import Route, reply
from api.types.system import SelfTestResult


def routes(run: Callable[[], Awaitable[SelfTestResult]]) -> list[Route]:
    """The routes of this area."""

    async def self_test(request: web.Request) -> web.StreamResponse:
        return reply(request, await run())

    return [Route("POST", "/debug/self-test", self_test)]
