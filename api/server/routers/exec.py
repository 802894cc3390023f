"""Exec endpoints (v1.24 section 3.3, "Exec Create" to "Exec Inspect"): parse, call, reply."""

from typing import TYPE_CHECKING

from aiohttp import web

from api.server.http import Route, certificate_of, empty_response, hijack, read_json, reply, version_of
from api.server.queries import parse_terminal_size
from api.types.exec import ExecBody, ExecStartBody

if TYPE_CHECKING:
    from worker.engine.containers.lifecycle.execs import Execs


def routes(backend: Execs) -> list[Route]:
    """The four endpoints."""

    async def create(request: web.Request) -> web.StreamResponse:
        body = await read_json(request, ExecBody)
        created = await backend.create(request.match_info["name"], body, certificate=certificate_of(request))
        return reply(request, created, status=201)

    async def start(request: web.Request) -> web.StreamResponse:
        body = await read_json(request, ExecStartBody, optional=True)
        session = await backend.start(
            request.match_info["id"], detach=body.detach, tty=body.tty, console_size=body.console_size
        )
        if session is None:
            return empty_response(200)
        try:
            connection = await hijack(request, framed=session.framed)
        except BaseException:
            await session.close()
            raise
        await session.run(connection)
        return connection.response

    async def resize(request: web.Request) -> web.StreamResponse:
        await backend.resize(request.match_info["id"], *parse_terminal_size(request))
        return empty_response(200 if version_of(request) >= (1, 25) else 201)

    async def inspect(request: web.Request) -> web.StreamResponse:
        return reply(request, backend.inspect(request.match_info["id"]))

    return [
        Route("POST", "/containers/{name}/exec", create),
        Route("POST", "/exec/{id}/start", start),
        Route("POST", "/exec/{id}/resize", resize),
        Route("GET", "/exec/{id}/json", inspect),
    ]
