"""Answers as streams: of JSON objects during a long operation, or of bytes."""

import contextlib
from collections.abc import AsyncGenerator, AsyncIterator, Awaitable, Callable, Mapping
from functools import partial
from typing import Any, Protocol

from aiohttp import web

from api.errors import Internal, ShoalError
from api.server.access.notes import notes_of
from api.server.http import JsonStream, json_stream, raw_stream
from api.server.requestkeys import HEADERS
from api.wire.stdcopy import http_chunks

Report = Callable[[dict[str, Any]], None]
Work = Callable[[Report], Awaitable[object]]
Send = Callable[[dict[str, Any]], Awaitable[None]]
HELD_MAX = 1000
"""Reports that wait for the end of an upload."""


class Drives(Protocol):
    """Runs long work."""

    async def drive(self, work: Work, send: Send) -> object:
        """Run `work`, and send its reports at the client's pace; a leaving client ends the work."""
        ...


async def stream_progress(
    request: web.Request, backend: Drives, work: Work, *, in_stream: bool = False
) -> web.StreamResponse:
    """Send the reports of `work` as a JSON stream. A failure before the first report is a status; with `in_stream` only
    failures of the server itself are."""
    return await _stream_reports(request, partial(backend.drive, work), in_stream=in_stream)


async def _stream_reports(
    request: web.Request, drive: Callable[[Send], Awaitable[object]], *, in_stream: bool
) -> web.StreamResponse:
    stream: JsonStream | None = None

    async def send(message: dict[str, Any]) -> None:
        nonlocal stream
        if stream is None:
            stream = await json_stream(request)
        await stream.send(message)

    try:
        await drive(send)
    except (ShoalError, OSError) as error:
        servers = not isinstance(error, ShoalError) or isinstance(error, Internal)
        if isinstance(error, ConnectionError) or (stream is None and (servers or not in_stream)):
            raise
        notes_of(request).failed = True
        stream = stream or await json_stream(request)
        await stream.fail(error if isinstance(error, ShoalError) else Internal(str(error)))
    if stream is None:
        stream = await json_stream(request)
    return stream.response


async def stream_upload_progress(
    request: web.Request, backend: Drives, work: Work, *, in_stream: bool = False
) -> web.StreamResponse:
    """As `stream_progress`, for work on an archive in the body. It is finished once the body is complete, even if the
    client leaves: many clients read only the status."""

    async def drive_to_end(work: Work, send: Send) -> object:
        held: dict[object, dict[str, Any]] = {}

        async def send_held() -> None:
            while held:
                with contextlib.suppress(ConnectionError):
                    await send(held.pop(next(iter(held))))

        async def hold(message: dict[str, Any]) -> None:
            # A write to a client that has left would end the connection before the rest of the body is read.
            held[message.get("id") if message.get("progressDetail") else object()] = message
            if request.content.is_eof() or len(held) > HELD_MAX:
                await send_held()

        try:
            return await backend.drive(work, hold)
        finally:
            await send_held()

    return await _stream_reports(request, partial(drive_to_end, work), in_stream=in_stream)


async def send_all(
    request: web.Request,
    pieces: AsyncIterator[bytes],
    content_type: str,
    first: bytes = b"",
    headers: Mapping[str, str] | None = None,
    *,
    chunk_per_frame: bool = False,
) -> web.StreamResponse:
    """Send the pieces as a chunked answer; a leaving client ends the source.

    `chunk_per_frame`: the pieces consist of whole frames, and each frame gets its own chunk, as from dockerd. Log
    shippers such as rsyslog's imdocker read only the first frame of a chunk, and lose the other lines.
    """
    request[HEADERS].update(headers or {})
    response = web.StreamResponse()
    try:
        response = await raw_stream(request, content_type)
        if first:
            await response.write(first)
        chunked = response.headers.get("Transfer-Encoding") == "chunked"  # not for HTTP/1.0
        async for piece in pieces:
            if chunk_per_frame and chunked:
                await _write_chunks(request, http_chunks(piece))
            else:
                await response.write(piece)
    except ConnectionResetError:
        pass  # nobody is left to receive it
    finally:
        if isinstance(pieces, AsyncGenerator):
            await pieces.aclose()
    return response


async def _write_chunks(request: web.Request, chunks: bytes) -> None:
    """Send encoded chunks with one system call. Raises ConnectionResetError."""
    if request.transport is None or request.transport.is_closing():
        raise ConnectionResetError("the client is gone")
    request.transport.write(chunks)
    await request.writer.drain()
