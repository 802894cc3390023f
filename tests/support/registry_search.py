"""Shared by the tests of registry search."""

from typing import Any

from aiohttp import web


class Site:
    """A web site for the length of a block; gives its host and port."""

    def __init__(self, pages: dict[str, Any]) -> None:
        self._app = web.Application()
        for path, handler in pages.items():
            self._app.router.add_get(path, handler)

    async def __aenter__(self) -> str:
        self._runner = web.AppRunner(self._app)
        await self._runner.setup()
        await web.TCPSite(self._runner, "127.0.0.1", 0).start()
        return f"127.0.0.1:{self._runner.addresses[0][1]}"

    async def __aexit__(self, *_: object) -> None:
        await self._runner.cleanup()
