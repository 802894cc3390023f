"""The endpoint with which `shoal doctor` learns whether container logs are rotated."""

from __future__ import annotations

from aiohttp import web

from api.server.http import Route, reply
from api.types.system import LogRotation


def routes(rotation: LogRotation) -> list[Route]:
    """The routes of this area."""

    async def log_rotation(request: web.Request) -> web.StreamResponse:
        return reply(request, rotation)

    return [Route("GET", "/debug/log-rotation", log_rotation)]
