"""The endpoints with which `shoal doctor` checks this host's engine."""

from collections.abc import Awaitable, Callable

from aiohttp import web

from api.server.http import Route, reply
from api.types.system import LogRotation, SelfTestResult, StalledPath


def routes(
    stalled: Callable[[], list[StalledPath]],
    pending: Callable[[], list[str]],
    run_test: Callable[[], Awaitable[SelfTestResult]],
) -> list[Route]:
    """`pending`: a sentence for each changed setting that is not in force."""

    async def stalled_paths(request: web.Request) -> web.StreamResponse:
        return reply(request, stalled())

    async def pending_settings(request: web.Request) -> web.StreamResponse:
        return reply(request, pending())

    async def log_rotation(request: web.Request) -> web.StreamResponse:
        return reply(request, LogRotation(unlimited_by_default=False))

    async def self_test(request: web.Request) -> web.StreamResponse:
        return reply(request, await run_test())

    return [
        Route("GET", "/debug/stalled-paths", stalled_paths),
        Route("GET", "/debug/pending-settings", pending_settings),
        Route("GET", "/debug/log-rotation", log_rotation),
        Route("POST", "/debug/self-test", self_test),
    ]
