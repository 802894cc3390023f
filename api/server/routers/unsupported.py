"""Endpoints of API 1.25 to 1.44 missing here: refused by name, not as an unknown page."""

from aiohttp import web

from api.errors import NotSupported
from api.server.http import Handler, Route

_ABSENT = {
    "checkpoints": (
        ("GET", "/containers/{name}/checkpoints"),
        ("POST", "/containers/{name}/checkpoints"),
        ("DELETE", "/containers/{name}/checkpoints/{checkpoint}"),
    ),
    "cluster volumes": (("PUT", "/volumes/{name}"),),
}


def routes() -> list[Route]:
    """To be searched before all others, whose names may hold slashes."""
    return [
        Route(method, path, _make_refusing_handler(what)) for what, pages in _ABSENT.items() for method, path in pages
    ]


def _make_refusing_handler(what: str) -> Handler:
    async def refuse(_request: web.Request) -> web.StreamResponse:
        raise NotSupported(f"{what} are not supported by this engine")

    return refuse
