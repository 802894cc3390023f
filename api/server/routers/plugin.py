"""Plugin endpoints: parse, call, reply.

1.24 (section 3.6) has plugins of another shape, and installs them without asking. `create`, `set` and `push` are
missing in its document, but nobody can make or set up a plugin without them.
"""

from typing import TYPE_CHECKING

from aiohttp import web

from api.errors import InvalidArgument
from api.server.http import (
    Route,
    auth_config,
    empty_response,
    is_first,
    query_filters,
    query_flag,
    query_integer,
    query_text,
    read_json,
    reply,
)
from api.server.requestkeys import HEADERS
from api.server.streams import stream_progress
from api.types.plugin import PluginPrivilege

if TYPE_CHECKING:
    from worker.engine.plugins.engine import Plugins

_CHUNK = 1 << 20


def routes(backend: Plugins) -> list[Route]:
    """The plugin endpoints over `backend`."""

    async def list_plugins(request: web.Request) -> web.StreamResponse:
        if is_first(request):
            return reply(request, backend.list_first())
        return reply(request, backend.list(query_filters(request)))

    async def privileges(request: web.Request) -> web.StreamResponse:
        return reply(request, await backend.fetch_privileges(query_text(request, "remote"), auth_config(request)))

    async def pull(request: web.Request) -> web.StreamResponse:
        name, remote, auth = query_text(request, "name"), query_text(request, "remote"), auth_config(request)
        if is_first(request):
            return reply(request, await backend.pull_first(name, auth))
        if not remote:
            raise InvalidArgument("remote: the plugin's reference is required")
        granted = await read_json(request, list[PluginPrivilege], optional=True)
        name = request[HEADERS]["Docker-Plugin-Name"] = backend.name_of(remote, name)  # the CLI goes on with this name
        return await stream_progress(request, backend, lambda report: backend.pull(remote, name, granted, auth, report))

    async def upgrade(request: web.Request) -> web.StreamResponse:
        name, remote, auth = request.match_info["name"], query_text(request, "remote"), auth_config(request)
        granted = await read_json(request, list[PluginPrivilege], optional=True)
        return await stream_progress(
            request, backend, lambda report: backend.upgrade(name, remote, granted, auth, report)
        )

    async def create(request: web.Request) -> web.StreamResponse:
        await backend.create(query_text(request, "name"), request.content.iter_chunked(_CHUNK))
        return empty_response()

    async def inspect(request: web.Request) -> web.StreamResponse:
        if is_first(request):
            return await inspect_first(request)
        return reply(request, backend.inspect(request.match_info["name"]))

    async def inspect_first(request: web.Request) -> web.StreamResponse:
        return reply(request, backend.inspect_first(request.match_info["name"]))

    async def enable(request: web.Request) -> web.StreamResponse:
        timeout = 0 if is_first(request) else query_integer(request, "timeout", 0) or 0
        if timeout < 0:
            raise InvalidArgument(f"negative timeout {timeout} for enabling a plugin")
        await backend.enable(request.match_info["name"], timeout)
        return _ok_response()

    async def disable(request: web.Request) -> web.StreamResponse:
        await backend.disable(request.match_info["name"], force=query_flag(request, "force"))
        return _ok_response()

    async def remove(request: web.Request) -> web.StreamResponse:
        await backend.remove(request.match_info["name"], force=query_flag(request, "force"))
        return _ok_response()

    async def set_up(request: web.Request) -> web.StreamResponse:
        await backend.set(request.match_info["name"], await read_json(request, list[str]))
        return empty_response()

    async def push(request: web.Request) -> web.StreamResponse:
        name, auth = request.match_info["name"], auth_config(request)
        return await stream_progress(request, backend, lambda report: backend.push(name, auth, report))

    return [
        Route("GET", "/plugins", list_plugins),
        Route("GET", "/plugins/privileges", privileges),
        Route("POST", "/plugins/pull", pull, cancellable=True),
        Route("POST", "/plugins/create", create, cancellable=True),
        Route("GET", "/plugins/{name:.+}/json", inspect),
        Route("POST", "/plugins/{name:.+}/enable", enable),
        Route("POST", "/plugins/{name:.+}/disable", disable),
        Route("POST", "/plugins/{name:.+}/push", push, cancellable=True),
        Route("POST", "/plugins/{name:.+}/set", set_up),
        Route("POST", "/plugins/{name:.+}/upgrade", upgrade, cancellable=True),
        Route("GET", "/plugins/{name:.+}", inspect_first),
        Route("DELETE", "/plugins/{name:.+}", remove),
    ]


def _ok_response() -> web.Response:
    """A 200 without a body, as in the document."""
    return web.Response(text="", content_type="text/plain", charset="utf-8")
