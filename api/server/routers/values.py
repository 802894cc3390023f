"""The values that a stack stores in the swarm (api/server/ENDPOINTS.md)."""

from collections.abc import Callable
from typing import Protocol

from aiohttp import web

from api.errors import InvalidArgument
from api.server.http import Route, empty_response, query_text, read_json, reply, stack_client
from api.types.values import ValuesBody, ValuesView
from base.text import parse_whole_number


class ValuesBackend(Protocol):
    async def write(self, stack: str, body: ValuesBody) -> None: ...

    async def clear(self, stack: str, token: str) -> None: ...

    async def list_names(self, stack: str) -> ValuesView: ...

    async def read(self, stack: str, revision: int) -> ValuesView: ...


def routes(backend: Callable[[], ValuesBackend]) -> list[Route]:
    """The routes of this area. `backend` fails on a node that is no manager."""

    async def write(request: web.Request) -> web.StreamResponse:
        await backend().write(request.match_info["name"], await read_json(request, ValuesBody))
        return empty_response()

    async def clear(request: web.Request) -> web.StreamResponse:
        await backend().clear(request.match_info["name"], query_text(request, "token"))
        return empty_response()

    async def list_names(request: web.Request) -> web.StreamResponse:
        view = await backend().list_names(request.match_info["name"])
        view.certificate = stack_client(request)
        return reply(request, view)

    async def read(request: web.Request) -> web.StreamResponse:
        revision = parse_whole_number(query_text(request, "revision") or "0")
        if revision is None:
            raise InvalidArgument("revision: must be a whole number")
        view = await backend().read(request.match_info["name"], revision)
        view.certificate = stack_client(request)
        return reply(request, view)

    return [
        Route("GET", "/swarm/stacks/{name}/value-names", list_names),
        Route("GET", "/swarm/stacks/{name}/values", read),
        Route("POST", "/swarm/stacks/{name}/values", write),
        Route("DELETE", "/swarm/stacks/{name}/values", clear),
    ]
