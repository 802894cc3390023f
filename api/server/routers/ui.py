"""Keys of this daemon's web UI (`--ui`): every administrator may open the web UI."""

from collections.abc import Callable
from typing import Protocol

from aiohttp import web

from api.server.authorization import user_of
from api.server.http import Route, read_json, reply
from api.server.requestkeys import IDENTITY
from api.server.tls import REFUSAL
from api.types.base import Api


class UiUser(Api):
    """The key's user, whom the logs name. It counts only from root, and from clients without a name."""

    user: str = ""
    reader: bool = False
    """The session gets the reader role."""


class UiKey(Api):
    """`key` opens the web UI at `address` once, soon."""

    address: str
    key: str
    reader: bool = False


class UiKeyBackend(Protocol):
    def new_key(self, user: str, refusal: Callable[[], str], *, is_reader: bool) -> UiKey:
        """`refusal`: why the caller has lost its access; empty until then. Raises NotFound without a web UI."""
        ...


def routes(backend: UiKeyBackend) -> list[Route]:
    """The routes of this area."""

    async def new_key(request: web.Request) -> web.StreamResponse:
        # Before the body: the connection may be gone afterwards.
        if request.transport is None:
            raise ConnectionResetError("the client is gone")
        refusal = request.transport.get_extra_info(REFUSAL, str)
        body = await read_json(request, UiUser, optional=True)
        claimed_user, who = body.user, request.get(IDENTITY)
        known = user_of(request) if who is None else "" if who.names_users and claimed_user else who.user
        return reply(request, backend.new_key(known or claimed_user, refusal, is_reader=body.reader), status=201)

    return [Route("POST", "/ui/keys", new_key)]
