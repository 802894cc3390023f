"""A websocket as the connection of an attached client (v1.24 "Attach to a container (websocket)", RFC 6455).

Output goes as binary messages; to clients before 1.28 as text if possible. Messages of the client, of either kind, are
the process's input. There is no half-close: a client that closes is gone.
"""

import asyncio
import contextlib

from aiohttp import WSMsgType, web

from api.server.access.notes import notes_of


class WebSocket:
    """Satisfies the engine's `Connection`."""

    def __init__(self, *, binary: bool = True) -> None:
        self._binary = binary
        self.response = web.WebSocketResponse()
        self._lost = asyncio.Event()

    async def open(self, request: web.Request) -> None:
        """Answer the handshake."""
        await self.response.prepare(request)
        notes_of(request).on_hijack()

    async def read(self) -> bytes:
        """The next message; `b""` when no more comes."""
        while not self.response.closed:
            message = await self.response.receive()
            if message.type is WSMsgType.TEXT and message.data:
                return str(message.data).encode()
            if message.type is WSMsgType.BINARY and message.data:
                return bytes(message.data)
            if message.type in (WSMsgType.CLOSE, WSMsgType.CLOSING, WSMsgType.CLOSED, WSMsgType.ERROR):
                break
        self._lost.set()
        return b""

    async def write(self, data: bytes) -> None:
        """Waits while the client is slow. Raises ConnectionResetError if the client is gone."""
        text = None
        if not self._binary:
            with contextlib.suppress(UnicodeDecodeError):
                text = data.decode()
        await (self.response.send_bytes(data) if text is None else self.response.send_str(text))

    async def write_eof(self) -> None:
        """Nothing more comes: the closing handshake."""
        await self.response.close()

    async def close(self) -> None:
        await self.response.close()

    async def wait_lost(self) -> None:
        await self._lost.wait()
