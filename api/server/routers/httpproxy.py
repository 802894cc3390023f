"""Endpoints of the HTTP proxy (docs/endpoints.md)."""

from __future__ import annotations

from aiohttp import web

from api.server.backends import ClusterBackend
from api.server.http import Route, empty, read_json, reply, text
from api.types.httpproxy import HttpSettingsChange, InternalCa


def routes(backend: ClusterBackend) -> list[Route]:
    """The routes of this area."""

    async def report(request: web.Request) -> web.StreamResponse:
        return reply(request, await backend.control().http_report())

    async def update(request: web.Request) -> web.StreamResponse:
        await backend.control().update_http_settings(await read_json(request, HttpSettingsChange))
        return empty(200)

    async def renew(request: web.Request) -> web.StreamResponse:
        await backend.control().renew_http_certificate(text(request, "host"))
        return empty(200)

    async def internal_ca(request: web.Request) -> web.StreamResponse:
        return reply(request, InternalCa(certificate=await backend.control().internal_ca()))

    return [
        Route("GET", "/swarm/http", report),
        Route("POST", "/swarm/http/settings", update),
        Route("POST", "/swarm/http/renew", renew),
        Route("POST", "/swarm/http/ca", internal_ca),
    ]
