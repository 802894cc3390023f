"""What a deployment asks about the directories of an image."""

from collections.abc import Sequence
from typing import Protocol

from aiohttp import web

from api.errors import InvalidArgument
from api.rules.labels.staticfiles import parse_directories
from api.server.http import Route, query_text, reply
from api.types.image import DirectoryDigest, MissingDirectories
from api.types.labels import ASSETS


class AssetsBackend(Protocol):
    async def find_missing_directories(self, image: str, paths: Sequence[str]) -> list[str]: ...

    async def digest_directory(self, image: str, path: str) -> str: ...


def routes(backend: AssetsBackend) -> list[Route]:
    async def missing_directories(request: web.Request) -> web.StreamResponse:
        paths = parse_directories({ASSETS: query_text(request, "paths")})
        missing = await backend.find_missing_directories(request.match_info["name"], paths)
        return reply(request, MissingDirectories(paths=missing))

    async def directory_digest(request: web.Request) -> web.StreamResponse:
        path = query_text(request, "path")
        if not path.startswith("/"):
            raise InvalidArgument("path: must be an absolute path in the image")
        return reply(request, DirectoryDigest(digest=await backend.digest_directory(request.match_info["name"], path)))

    return [
        Route("GET", "/images/{name:.+}/missing-directories", missing_directories),
        Route("GET", "/images/{name:.+}/directory-digest", directory_digest),
    ]
