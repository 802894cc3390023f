"""Operators' endpoints: rebuilt databases of records, and containers without a record."""

from collections.abc import Sequence
from typing import Protocol

from aiohttp import web

from api.server.http import Route, read_json, reply
from api.types.base import Api


class Rebuilt(Api):
    """A lost or damaged database of records, and its rebuild."""

    file: str
    at: str
    reason: str
    """`damaged`, `missing`, `empty` or `older`."""
    kept: str
    """Path of the old file; empty: there was none, or the file has been removed."""
    found: int
    """Number of recovered records."""
    whole: bool
    """No record is missing, or an operator has accepted the loss."""


class UnknownContainer(Api):
    """A directory or process of a container without a record."""

    id: str
    path: str
    running: bool
    bytes: int
    """Size of the container's own files."""


class Losses(Api):
    """All losses of this host."""

    rebuilt: list[Rebuilt]
    unknown: list[UnknownContainer]


class Removal(Api):
    """Containers to be removed, by id or prefix of an id; `all`: everything unknown."""

    ids: list[str] = []
    all: bool = False


class RecoveryBackend(Protocol):
    async def losses(self) -> Losses: ...

    async def remove_unknown(self, ids: Sequence[str], *, everything: bool) -> Losses:
        """Returns the losses before the removal. Raises NotFound, and removes nothing then."""
        ...


def routes(backend: RecoveryBackend) -> list[Route]:
    """The routes of this area."""

    async def losses(request: web.Request) -> web.StreamResponse:
        return reply(request, await backend.losses())

    async def remove(request: web.Request) -> web.StreamResponse:
        body = await read_json(request, Removal)
        return reply(request, await backend.remove_unknown(body.ids, everything=body.all))

    return [Route("GET", "/debug/losses", losses), Route("POST", "/debug/losses/remove", remove)]
