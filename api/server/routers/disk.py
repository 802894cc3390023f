"""GET /system/df."""

from __future__ import annotations

from collections.abc import Collection
from typing import Protocol

from aiohttp import web
from msgspec.structs import replace

from api.errors import InvalidArgument
from api.server.http import Route, reply, version_of
from api.server.routers.image import summaries
from api.types.disk import DiskUsage

KINDS = ("container", "image", "volume", "build-cache")


class DiskBackend(Protocol):
    """The engine's metrics."""

    async def of(self, kinds: Collection[str]) -> DiskUsage:
        """The parts of these kinds. Concurrent requests get the same result."""
        ...


def routes(backend: DiskBackend) -> list[Route]:
    async def usage(request: web.Request) -> web.StreamResponse:
        version = version_of(request)
        kinds = request.query.getall("type", []) if version >= (1, 42) else []
        for kind in kinds:
            if kind not in KINDS:
                raise InvalidArgument(f"unknown object type: {kind}")
        found = await backend.of(kinds or KINDS)
        return reply(request, replace(found, images=found.images and summaries(found.images, version, counted=True)))

    # Others may wait for the same result: a leaving client does not end the work.
    return [Route("GET", "/system/df", usage, cancellable=False)]
