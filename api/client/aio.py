"""The client of the API for an event loop, on a unix socket. The web UI passes its responses on as they arrive."""

import asyncio
import contextlib
from collections.abc import AsyncIterator
from typing import Any

import aiohttp
import msgspec
from yarl import URL

from api.client import uiuser
from api.client.exchange import Exchange
from api.client.responses import decode, error_of
from api.errors import KIND_HEADER, Unavailable, Upstream

HEAD_BYTES_MAX = 16 * 1024
VERSION = "v1.44"


async def iter_body(response: aiohttp.ClientResponse) -> AsyncIterator[bytes]:
    """Yield the parts of a response's body as they arrive. Raises Unavailable when the connection breaks."""
    try:
        async for piece in response.content.iter_any():
            yield piece
    except (aiohttp.ClientError, OSError) as error:
        raise Unavailable(f"the daemon has exited: {error}") from None


class AsyncClient:
    """The API of one daemon."""

    def __init__(self, socket: str) -> None:
        self._socket = socket
        connector = aiohttp.UnixConnector(socket, limit=0)
        self._client = aiohttp.ClientSession(
            connector=connector, timeout=aiohttp.ClientTimeout(total=None), auto_decompress=False
        )

    async def close(self) -> None:
        await self._client.close()

    @contextlib.asynccontextmanager
    async def request(
        self, method: str, path: str, *, query: str = "", body: bytes = b""
    ) -> AsyncIterator[aiohttp.ClientResponse]:
        """`path` without a version. Raises Unavailable when no daemon answers."""
        url = f"http://shoald/{VERSION}/{path}" + (f"?{query}" if query else "")
        headers = uiuser.user_headers() | ({"Content-Type": "application/json"} if body else {})
        try:
            # The browser has encoded the query already.
            response = await self._client.request(method, URL(url, encoded=True), data=body or None, headers=headers)
        except aiohttp.ClientConnectionError as error:
            raise Unavailable(f"the daemon does not respond: {error}") from None
        async with response:
            yield response

    async def call[T](self, method: str, path: str, kind: type[T], body: object = None, *, query: str = "") -> T:
        """`body` is sent as JSON. Raises the daemon's error as its kind."""
        data = b"" if body is None else msgspec.json.encode(body)
        async with self.request(method, path, query=query, body=data) as response:
            content = b"".join([piece async for piece in iter_body(response)])
        if response.status >= 300:
            raise error_of(response.status, response.headers.get(KIND_HEADER), content)
        return decode(content, kind)

    async def take_over(self, path: str, value: Any) -> tuple[asyncio.StreamReader, asyncio.StreamWriter]:
        """POST a JSON value and turn the connection into a byte stream. Raises Upstream if the daemon refuses."""
        headers = uiuser.user_headers() | {
            "Connection": "Upgrade",
            "Upgrade": "tcp",
            "Content-Type": "application/json",
        }
        reader, writer = await asyncio.open_unix_connection(self._socket, limit=HEAD_BYTES_MAX)
        try:
            exchange = Exchange(_HeadOnly(reader, writer))
            await exchange.request("POST", f"/{VERSION}/{path}", headers, msgspec.json.encode(value))
            await exchange.read_head()
            if exchange.status != 101:
                raise Upstream(f"the daemon responded with {exchange.status}")
        except BaseException:
            writer.close()
            raise
        return reader, writer


class _HeadOnly:
    """Reads no further than the end of a response's head, so the reader keeps all that follows."""

    def __init__(self, reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
        self._reader = reader
        self._writer = writer

    async def read(self) -> bytes:
        try:
            return await self._reader.readuntil(b"\r\n\r\n")
        except asyncio.IncompleteReadError:
            return b""

    async def write(self, data: bytes) -> None:
        self._writer.write(data)
