"""The endpoint with which `shoal doctor` finds file systems that do not respond."""

from __future__ import annotations

from collections.abc import Callable

from aiohttp import web

from api.server.http import Route, reply
from api.types.system import StalledPath


def routes(stalled: Callable[[], list[StalledPath]]) -> list[Route]:
    """The routes of this area."""

    async def stalled_paths(request: web.Request) -> web.StreamResponse:
        return reply(request, stalled())

    return [Route("GET", "/debug/stalled-paths", stalled_paths)]
