"""What a deployment asks about the directories of `shoal.assets`."""

from __future__ import annotations

from collections.abc import Sequence
from typing import Protocol

from aiohttp import web

from api.rules.staticfiles import parse_directories
from api.server.http import Route, query_text, reply
from api.types.image import MissingDirectories
from api.types.labels import ASSETS


class AssetsBackend(Protocol):
    async def find_missing_directories(self, image: str, paths: Sequence[str]) -> list[str]: ...


def routes(backend: AssetsBackend) -> list[Route]:
    async def missing_directories(request: web.Request) -> web.StreamResponse:
        paths = parse_directories({ASSETS: query_text(request, "paths")})
        missing = await backend.find_missing_directories(request.match_info["name"], paths)
        return reply(request, MissingDirectories(paths=missing))

    return [Route("GET", "/images/{name:.+}/missing-directories", missing_directories)]
