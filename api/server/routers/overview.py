"""The swarm at a glance, and its changes (docs/endpoints.md): a single stream for thousands of tasks."""

from __future__ import annotations

from contextlib import aclosing

from aiohttp import web

from api.server.backends import ClusterBackend
from api.server.http import Route, raw_stream, reply


def routes(backend: ClusterBackend) -> list[Route]:
    """The routes of this area."""

    async def picture(request: web.Request) -> web.StreamResponse:
        async with aclosing(backend.control().picture()) as messages:
            response = await raw_stream(request, "application/x-ndjson")
            async for message in messages:
                await response.write(message + b"\n")
        return response

    async def troubles(request: web.Request) -> web.StreamResponse:
        return reply(request, await backend.control().troubles())

    return [Route("GET", "/swarm/picture", picture), Route("GET", "/swarm/troubles", troubles)]
