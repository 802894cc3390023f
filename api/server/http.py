"""Helpers for routers: reading requests and writing answers in Docker's manner. Handlers are parse, call, reply."""

import asyncio
import contextlib
import logging
import re
from collections.abc import Awaitable, Callable, Collection
from typing import Any, cast

import msgspec
from aiohttp import web

from api.errors import Internal, InvalidArgument, NotSupported, ShoalError
from api.server.access import masks
from api.server.access.identity import Role
from api.server.access.notes import notes_of
from api.server.connection import Connection
from api.server.errormap import words_of
from api.server.hijack import RawStream
from api.server.requestkeys import BODY, HEADERS, HIJACKED, IDENTITY, LINGER_S, REDACT, STREAMING, VERSION, WHOLE
from api.types import lenient
from api.types.access import CERTIFICATE_HEADER
from api.types.auth import AuthConfig, decode_auth
from api.types.since import FIRST, Version
from api.wire import filters as wire_filters
from api.wire import versions
from api.wire.framing import UPGRADE_HEADER
from base.text import parse_whole_number

log = logging.getLogger(__name__)
_LONG_NUMBER = re.compile(rb"[0-9]{19}")

JSON_BODY_BYTES_MAX = 16 * 1024 * 1024
BODY_END_S = 1.0
"""How long a hijack waits for the end of an unread body. Some clients never end it, and wait for the response."""

Handler = Callable[[web.Request], Awaitable[web.StreamResponse]]


class Route(msgspec.Struct, frozen=True):
    """An endpoint. `path` has no version prefix; `{name}` is a single segment, `{name:.+}` may hold slashes."""

    method: str
    path: str
    handler: Handler
    cancellable: bool | Callable[[web.Request], bool] | None = None
    """Whether the handler is cancelled when the client leaves. None: reads are, changes run to their end."""
    slashes: bool = False
    """`{name}` may hold slashes, too. For a released route, whose `path` is a label of metrics and cannot change."""


async def read_json[T](request: web.Request, kind: type[T], *, optional: bool = False) -> T:
    """The body as `kind`. Raises InvalidArgument naming the field (also for an empty body, unless `optional`), and
    NotSupported for a field of Docker's that can't be served here."""
    data = await body_of(request)
    if data.strip() in (b"", b"null"):
        if optional:
            return kind()
        raise InvalidArgument("request body is missing: invalid JSON: EOF")
    return decode_json(request, data, kind)


def _check_integers(value: Any, path: str) -> None:
    """JSON has integers of any size; the store and the messages between nodes have 64 bits."""
    if isinstance(value, int) and not -(2**63) <= value < 2**64:
        raise InvalidArgument(f"invalid request body: the number does not fit into 64 bits - at `{path}`")
    if isinstance(value, dict):
        for key, element in value.items():
            _check_integers(element, f"{path}.{key}")
    elif isinstance(value, list | tuple):
        for at, element in enumerate(value):
            _check_integers(element, f"{path}[{at}]")


def decode_json[T](request: web.Request, data: bytes, kind: type[T]) -> T:
    """A body, or a part of one, at the request's API version. Raises as `read_json`."""
    unknown: list[lenient.UnknownKey] = []
    try:
        value = lenient.decode(data, kind, unknown, request[VERSION])
        if _LONG_NUMBER.search(data):
            _check_integers(msgspec.to_builtins(value), "$")
    except msgspec.ValidationError as error:
        raise InvalidArgument(f"invalid request body: {error}") from None
    except msgspec.DecodeError as error:
        reason = "unexpected content after JSON" if "trailing characters" in str(error) else error
        raise InvalidArgument(f"invalid JSON: {reason}", legacy_message=f"invalid JSON: {error}") from None
    except RecursionError:
        raise InvalidArgument("invalid JSON: it is nested too deeply") from None
    for key in unknown:
        if key.matters:
            raise NotSupported(f"{key.path} is not supported by this engine")
        log.debug("key of a request passed over path=%s key=%.200r", request.path, key.path)
    return value


async def body_of(request: web.Request) -> bytes:
    """The body of a JSON request, maybe read before. Raises as `read_body`, and InvalidArgument for a body that is said
    to be something else: authorization plugins are shown JSON only."""
    data = await read_cached_body(request)
    kind = request.headers.get("Content-Type", "")
    if kind and kind.partition(";")[0].strip().lower() != "application/json" and data.strip() not in (b"", b"null"):
        raise InvalidArgument(
            f"unsupported Content-Type header ({kind}): must be 'application/json'",
            legacy_message=f"Content-Type specified ({kind}) must be 'application/json'",
        )
    return data if data.isascii() else data.decode(errors="replace").encode()  # as Go's JSON reads invalid UTF-8


async def read_cached_body(request: web.Request) -> bytes:
    """The body, maybe read before. Raises as `read_body`."""
    if BODY not in request:
        request[BODY] = await read_body(request)
    return request[BODY]


async def read_body(request: web.Request, bytes_max: int = JSON_BODY_BYTES_MAX) -> bytes:
    """The body of a JSON request. Raises InvalidArgument for a body that is too long."""
    data = bytearray()
    # A read with a size would enlarge aiohttp's own buffer to twice that size.
    while more := await request.content.readany():
        data += more
        if len(data) > bytes_max:
            data.clear()  # the error's traceback refers to it
            raise InvalidArgument(f"request body is larger than {bytes_max} bytes")
    return bytes(data)


def to_json(request: web.Request, value: Any) -> bytes:
    """`value` in the shape of the request's version."""
    encoded = msgspec.json.encode(versions.turned_down(value, request[VERSION]))
    return request[REDACT](encoded) if REDACT in request else encoded


def reply(request: web.Request, value: Any, status: int = 200) -> web.Response:
    """`value` as JSON, turned down to the version the request asked for."""
    return web.Response(body=to_json(request, value) + b"\n", status=status, content_type="application/json")


def empty_response(status: int = 204) -> web.Response:
    """A response without a body."""
    return web.Response(status=status)


def query_flag(request: web.Request, name: str, default: bool = False) -> bool:
    """A boolean query parameter (note C22 in tests/conformance/conformance.yaml): absent is the default; empty, 0, no,
    false and none are false."""
    value = request.query.get(name)
    if value is None:
        return default
    return value.strip().lower() not in ("", "0", "no", "false", "none")


def query_integer(request: web.Request, name: str, default: int | None = None) -> int | None:
    """A whole-number query parameter."""
    value = request.query.get(name, "")
    if value == "":
        return default
    number = parse_whole_number(value.removeprefix("-"))
    if number is None:
        raise InvalidArgument(f"invalid value for {name}: {value[:40]!r} is not a whole number")
    return -number if value.startswith("-") else number


def query_text(request: web.Request, name: str) -> str:
    """A text query parameter."""
    return str(request.query.get(name, ""))


def query_filters(request: web.Request, allowed: Collection[str] | None = None) -> wire_filters.Filters:
    """The `filters` parameter."""
    wanted = wire_filters.parse(request.query.get("filters", ""), allowed)
    return wanted if is_admin(request) else masks.mask_filters(wanted)


def version_of(request: web.Request) -> Version:
    """The API version of this request."""
    return request[VERSION] or versions.NEWEST


def certificate_of(request: web.Request) -> str:
    """The fingerprint of the certificate whose revocation ends what the request starts; empty if there is none. The
    connection counts before the header of a manager, so that a client cannot name another one."""
    own = request[IDENTITY].certificate if IDENTITY in request else ""
    named = request.headers.get(CERTIFICATE_HEADER, "")
    return own or (named if named.isascii() and named.isalnum() else "")


def is_admin(request: web.Request) -> bool:
    """Whether the client may see secret values."""
    return IDENTITY not in request or request[IDENTITY].role is Role.ADMIN


def stack_client(request: web.Request) -> str:
    """The name of the client's certificate if that is a stack's; empty otherwise."""
    who = request.get(IDENTITY)
    return who.user if who is not None and who.role is Role.STACK else ""


def is_first(request: web.Request) -> bool:
    """Whether the client speaks API 1.24."""
    return version_of(request) == FIRST


def auth_config(request: web.Request) -> AuthConfig | None:
    """The `X-Registry-Auth` header; None if absent, empty or, as with dockerd, unreadable: old clients send all sorts
    of things there for registries without login."""
    try:
        return decode_auth(request.headers.get("X-Registry-Auth", ""))
    except InvalidArgument as error:
        log.info("ignoring invalid registry credentials path=%s reason=%s", request.path, error.message)
        return None


class JsonStream:
    """A 200 with one JSON object after another. A failure after the head becomes the last object."""

    def __init__(self, response: web.StreamResponse, version: Version) -> None:
        self.response = response
        self._version = version

    async def send(self, value: Any) -> None:
        """Write an object. Raises ConnectionResetError if the client is gone."""
        await self.response.write(msgspec.json.encode(value) + b"\r\n")

    async def fail(self, error: ShoalError) -> None:
        """Write the error in the form for streams."""
        message = words_of(error, self._version)
        await self.send({"errorDetail": {"message": message}, "error": message})


async def json_stream(request: web.Request) -> JsonStream:
    """Send the head of a JSON stream."""
    return JsonStream(await raw_stream(request, "application/json"), version_of(request))


async def raw_stream(request: web.Request, content_type: str) -> web.StreamResponse:
    """Send the head of a chunked answer."""
    if WHOLE in request:
        raise Internal("a stream cannot be filtered for a reader")
    response = web.StreamResponse(headers={"Content-Type": content_type})
    request[STREAMING] = response
    response.headers.update(request[HEADERS])
    await response.prepare(request)
    return response


RAW_STREAM, MULTIPLEXED = "application/vnd.docker.raw-stream", "application/vnd.docker.multiplexed-stream"


def stream_type(request: web.Request, *, framed: bool) -> str:
    """The media type of a stream of output: for clients from 1.42 on, it shows whether there are frames."""
    return MULTIPLEXED if framed and version_of(request) >= (1, 42) else RAW_STREAM


async def _read_unfinished_body(request: web.Request) -> bytes:
    """Reads the rest of the body, which is no input of a stream. But a client that never ends its body sends its input
    in its place, so those bytes are returned."""
    data = bytearray()
    with contextlib.suppress(TimeoutError):
        async with asyncio.timeout(BODY_END_S):
            while len(data) <= JSON_BODY_BYTES_MAX and (piece := await request.content.readany()):
                data += piece
    return b"" if request.content.is_eof() else bytes(data) + request.content.read_nowait()


async def hijack(request: web.Request, *, framed: bool = False) -> RawStream:
    """Take the connection over: 101 when the client asked for an upgrade, else a plain 200 (notes C03 and C05 in
    tests/conformance/conformance.yaml).

    `framed`: output will come in frames.
    """
    early_input = await _read_unfinished_body(request)
    connection, transport = cast(Connection, request.protocol), request.transport
    if transport is None:
        raise ConnectionResetError("the client is gone")
    if UPGRADE_HEADER in request.headers:
        kind = stream_type(request, framed=framed)
        protocol = "h2c" if request.headers[UPGRADE_HEADER] == "h2c" else "tcp"
        start = f"HTTP/1.1 101 UPGRADED\r\nContent-Type: {kind}\r\nConnection: Upgrade\r\nUpgrade: {protocol}\r\n"
    else:
        start = f"HTTP/1.1 200 OK\r\nContent-Type: {RAW_STREAM}\r\n"
    common = "".join(f"{name}: {value}\r\n" for name, value in request[HEADERS].items())
    if not connection.http2:
        transport.write(f"{start}{common}\r\n".encode())
    stream = request[HIJACKED] = RawStream(transport, connection, early_input)
    stream.linger_s = request.get(LINGER_S, 0.0)
    notes_of(request).on_hijack()
    return stream
