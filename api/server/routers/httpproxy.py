"""Endpoints of the HTTP proxy (api/server/ENDPOINTS.md)."""

from collections.abc import AsyncGenerator
from typing import Protocol

import msgspec
from aiohttp import web

from api.errors import InvalidArgument
from api.server.backends import ClusterBackend
from api.server.http import Route, empty_response, query_flag, query_integer, query_text, read_json, reply
from api.server.queries import parse_timestamp
from api.server.streams import send_all
from api.types.accesslog import AccessMessage, AccessQuery
from api.types.httpproxy import HttpSettingsChange, InternalCa


class AccessLogBackend(Protocol):
    def read(self, query: AccessQuery, *, follow: bool) -> AsyncGenerator[list[AccessMessage]]: ...


def routes(backend: ClusterBackend, access_logs: AccessLogBackend) -> list[Route]:
    """The routes of this area."""

    async def report(request: web.Request) -> web.StreamResponse:
        return reply(request, await backend.control().http_report())

    async def update(request: web.Request) -> web.StreamResponse:
        await backend.control().update_http_settings(await read_json(request, HttpSettingsChange))
        return empty_response(200)

    async def renew(request: web.Request) -> web.StreamResponse:
        await backend.control().renew_http_certificate(query_text(request, "host"))
        return empty_response(200)

    async def internal_ca(request: web.Request) -> web.StreamResponse:
        return reply(request, InternalCa(certificate=await backend.control().internal_ca()))

    async def logs(request: web.Request) -> web.StreamResponse:
        control, tail = (
            backend.control(),
            None if query_text(request, "tail") == "all" else query_integer(request, "tail"),
        )
        if tail is not None and tail < 0:
            raise InvalidArgument("invalid value for tail: expected all, or a number from 0")
        ids = [(await control.get_service(ref)).id for ref in query_text(request, "service").split(",") if ref]
        query = AccessQuery(service_ids=ids, since_ns=parse_timestamp(request, "since"), tail=tail)
        batches = access_logs.read(query, follow=query_flag(request, "follow"))
        encode = msgspec.json.Encoder().encode_lines
        return await send_all(request, (encode(batch) async for batch in batches if batch), "application/x-ndjson")

    return [
        Route("GET", "/swarm/http/logs", logs),
        Route("GET", "/swarm/http", report),
        Route("POST", "/swarm/http/settings", update),
        Route("POST", "/swarm/http/renew", renew),
        Route("POST", "/swarm/http/ca", internal_ca),
    ]
