"""Receivers of notifications, their settings, and silences (docs/reference/endpoints.md)."""

from collections.abc import Callable
from typing import Protocol

from aiohttp import web

from api.server.http import Route, empty_response, query_text, read_json, reply
from api.types.alerts import AlertsReport, DeliveryResult, ReceiverBody, SettingsBody, SilenceBody


class AlertsBackend(Protocol):
    async def report(self) -> AlertsReport: ...

    async def add(self, name: str, body: ReceiverBody) -> None: ...

    async def remove(self, name: str) -> None: ...

    async def update(self, body: SettingsBody) -> None: ...

    async def silence(self, body: SilenceBody) -> None: ...

    async def unsilence(self, target: str) -> None: ...

    async def test(self, name: str) -> list[DeliveryResult]: ...


def routes(backend: Callable[[], AlertsBackend]) -> list[Route]:
    """The routes of this area. `backend` fails on a node that is no manager."""

    async def report(request: web.Request) -> web.StreamResponse:
        return reply(request, await backend().report())

    async def add(request: web.Request) -> web.StreamResponse:
        await backend().add(request.match_info["name"], await read_json(request, ReceiverBody))
        return empty_response()

    async def remove(request: web.Request) -> web.StreamResponse:
        await backend().remove(request.match_info["name"])
        return empty_response()

    async def update(request: web.Request) -> web.StreamResponse:
        await backend().update(await read_json(request, SettingsBody))
        return empty_response()

    async def silence(request: web.Request) -> web.StreamResponse:
        await backend().silence(await read_json(request, SilenceBody))
        return empty_response()

    async def unsilence(request: web.Request) -> web.StreamResponse:
        await backend().unsilence(query_text(request, "target"))
        return empty_response()

    async def test(request: web.Request) -> web.StreamResponse:
        return reply(request, await backend().test(query_text(request, "receiver")))

    return [
        Route("GET", "/swarm/alerts", report),
        Route("POST", "/swarm/alerts/receivers/{name}", add),
        Route("DELETE", "/swarm/alerts/receivers/{name}", remove),
        Route("POST", "/swarm/alerts/settings", update),
        Route("POST", "/swarm/alerts/silences", silence),
        Route("DELETE", "/swarm/alerts/silences", unsilence),
        Route("POST", "/swarm/alerts/test", test),
    ]
