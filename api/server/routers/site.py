"""The backup of the whole site, and its restore (api/server/ENDPOINTS.md)."""

from collections.abc import Awaitable, Callable
from typing import Protocol

from aiohttp import web

from api.server.http import Route, empty_response, query_flag, read_json, reply
from api.types.site import (
    SiteForgetBody,
    SiteForgetView,
    SiteReport,
    SiteRestoreBody,
    SiteRestoreView,
    SiteSettingsBody,
    SiteSnapshotView,
    SiteSource,
)


class SiteBackend(Protocol):
    async def report(self) -> SiteReport: ...

    async def configure(self, body: SiteSettingsBody) -> None: ...

    async def turn_off(self) -> None: ...

    async def back_up(self, *, check: bool) -> None: ...

    async def snapshots(self, body: SiteSource) -> list[SiteSnapshotView]: ...

    async def forget(self, body: SiteForgetBody) -> SiteForgetView: ...

    async def restore(self, body: SiteRestoreBody) -> SiteRestoreView: ...

    async def take_over(self, *, force: bool) -> None: ...


def routes(backend: Callable[[], Awaitable[SiteBackend]]) -> list[Route]:
    """The routes of this area. The backend is loaded with the first request, and fails on a node that is no manager."""

    async def report(request: web.Request) -> web.StreamResponse:
        return reply(request, await (await backend()).report())

    async def configure(request: web.Request) -> web.StreamResponse:
        await (await backend()).configure(await read_json(request, SiteSettingsBody))
        return empty_response()

    async def turn_off(request: web.Request) -> web.StreamResponse:
        await (await backend()).turn_off()
        return empty_response()

    async def back_up(request: web.Request) -> web.StreamResponse:
        await (await backend()).back_up(check=query_flag(request, "check"))
        return empty_response()

    async def snapshots(request: web.Request) -> web.StreamResponse:
        return reply(request, await (await backend()).snapshots(await read_json(request, SiteSource)))

    async def forget(request: web.Request) -> web.StreamResponse:
        return reply(request, await (await backend()).forget(await read_json(request, SiteForgetBody)))

    async def restore(request: web.Request) -> web.StreamResponse:
        return reply(request, await (await backend()).restore(await read_json(request, SiteRestoreBody)))

    async def take_over(request: web.Request) -> web.StreamResponse:
        await (await backend()).take_over(force=query_flag(request, "force"))
        return empty_response()

    return [
        Route("GET", "/swarm/site", report),
        Route("POST", "/swarm/site", configure),
        Route("DELETE", "/swarm/site", turn_off),
        Route("POST", "/swarm/site/backup", back_up),
        Route("POST", "/swarm/site/snapshots", snapshots, cancellable=True),
        Route("POST", "/swarm/site/forget", forget),
        Route("POST", "/swarm/site/restore", restore, cancellable=True),
        Route("POST", "/swarm/site/take-over", take_over),
    ]
