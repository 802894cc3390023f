"""Keys of this daemon's web UI (`--ui`): every user of the API may open the web UI."""

from __future__ import annotations

from typing import Protocol

from aiohttp import web

from api.server.authorization import user_of
from api.server.http import Route, read_json, reply
from api.types.base import Api


class UiUser(Api):
    """The key's user, unless a certificate names him. The log names him with each of his changes."""

    user: str = ""


class UiKey(Api):
    """`key` opens the web UI at `address` once, soon."""

    address: str
    key: str


class UiKeyBackend(Protocol):
    def new_key(self, user: str) -> UiKey:
        """Raises NotFound if this daemon serves no page."""
        ...


def routes(backend: UiKeyBackend) -> list[Route]:
    """The routes of this area."""

    async def new_key(request: web.Request) -> web.StreamResponse:
        said = (await read_json(request, UiUser, optional=True)).user
        return reply(request, backend.new_key(user_of(request) or said), status=201)

    return [Route("POST", "/ui/keys", new_key)]
