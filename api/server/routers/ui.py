"""Keys of this daemon's web UI (`--ui`): every user of the API may open the web UI."""

from __future__ import annotations

from typing import Protocol

from aiohttp import web

from api.server.authorization import user_of
from api.server.http import Route, read_json, reply
from api.server.requestkeys import IDENTITY
from api.types.base import Api


class UiUser(Api):
    """The key's user, whom the logs name. It counts only from root, and from clients without a name."""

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
        who = request.get(IDENTITY)
        known = user_of(request) if who is None else "" if who.names_users and said else who.user
        return reply(request, backend.new_key(known or said), status=201)

    return [Route("POST", "/ui/keys", new_key)]
