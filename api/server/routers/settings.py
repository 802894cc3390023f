"""The endpoint with which `shoal doctor` finds changed settings that are not in force."""

from __future__ import annotations

from collections.abc import Callable

from aiohttp import web

from api.server.http import Route, reply


def routes(pending: Callable[[], list[str]]) -> list[Route]:
    """`pending`: a sentence for each such setting."""

    async def pending_settings(request: web.Request) -> web.StreamResponse:
        return reply(request, pending())

    return [Route("GET", "/debug/pending-settings", pending_settings)]
