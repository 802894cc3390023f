"""The HTTP server: finds the route, runs the handler, turns errors into answers. Each rule of section 1 and 2 of the
v1.24 document is here, once: version prefixes, common headers, the JSON error body."""

import asyncio
import logging
import posixpath
import re
import time
import urllib.parse
from collections.abc import Callable, Iterable
from functools import partial
from typing import Any, cast

import msgspec
from aiohttp import web
from aiohttp.web_urldispatcher import SystemRoute, UrlMappingMatchInfo

from api import errors
from api.rules.wording.descriptions import hide_quotation
from api.server import origins
from api.server.access.control import AccessControl
from api.server.access.identity import Role
from api.server.authorization import AuthzMiddleware, authorize_request, authorize_response
from api.server.connection import Connection, ConnectionServer
from api.server.errormap import status_of, words_of
from api.server.forms import merge_form
from api.server.http import Route, is_admin, version_of
from api.server.requestkeys import HEADERS, HIJACKED, IDENTITY, STREAMING, VERSION
from api.types.levels import CLIENT_TOO_OLD, LEVEL_HEADER, OLDEST_LEVEL
from api.wire import versions
from base import diskerrors
from base.supervise import TaskOwner

log = logging.getLogger(__name__)

LINE_BYTES_MAX = 64 * 1024
"""Request line and a single header; `filters` can be long."""

LINGER_S = 1.0
"""The rest of an unwanted body is read for this time after the response. After an immediate close, a client still
sending would not see the response."""

READ_SILENCE_S = 5.0
"""After the client has closed its sending side, a read has this long to begin its response."""
STREAM_SILENCE_S = 0.2
"""The same for each further part of a stream. The client of a silent stream has most likely gone."""

Observe = Callable[[str, str, float], None]
"""Method, the route's path with its variables, seconds."""

_VARIABLE = re.compile(r"\{(\w+)(?::([^}]+))?\}")
_NO_ROUTE = SystemRoute(web.HTTPNotFound())


_LINKED = re.compile(r"^(/containers/[^/]+)/(?=[^/]+/)")
"""`/containers/PARENT/ALIAS/...`: a container by the alias of a link to it."""


class Router:
    """Routes by method and first path segment, then by pattern."""

    def __init__(self, routes: Iterable[Route]) -> None:
        self._routes: dict[tuple[str, str], list[tuple[re.Pattern[str], Route]]] = {}
        for route in routes:
            path = route.path.replace("{name}", "{name:.+?}") if route.slashes else route.path
            pattern = re.compile(_VARIABLE.sub(lambda m: f"(?P<{m[1]}>{m[2] or '[^/]+'})", path) + "/?")
            self._routes.setdefault((route.method, _first_segment(route.path)), []).append((pattern, route))

    def find(self, method: str, path: str) -> tuple[Route, dict[str, str]]:
        """The route and its variables, percent-decoded. Raises NotFound as dockerd does for any unknown page."""
        for served in (method, "GET") if method == "HEAD" else (method,):
            for pattern, route in self._routes.get((served, _first_segment(path)), ()):
                match = pattern.fullmatch(path)
                if match is not None:
                    return route, {name: urllib.parse.unquote(value) for name, value in match.groupdict().items()}
        if (linked := _LINKED.sub(r"\1%2F", path)) != path:
            return self.find(method, linked)
        raise errors.NotFound("page not found")


def _clean_path(target: str) -> str:
    """The address without needless slashes and dots, to which dockerd sends clients whose base URL ends with a slash.
    Empty if there are none."""
    path, mark, query = target.partition("?")
    clean = "/" + posixpath.normpath(path).strip("/") + ("/" if path.endswith("/") else "")
    return "" if clean == path or not path.startswith("/") else clean + mark + query


def _first_segment(path: str) -> str:
    return path.split("/", 2)[1] if path.startswith("/") else path


class App:
    """Serves routes on any number of sockets."""

    def __init__(
        self,
        routes: Iterable[Route],
        *,
        server_name: str,
        cors_headers: str = "",
        names: Iterable[str] = ("localhost",),
        strict: bool = False,
        access: AccessControl | None = None,
    ) -> None:
        """
        Args:
            cors_headers: the origin whose pages may use the API.
            names: this machine's names.
            strict: without TLS, clients have to use one of them (`origins.py`).
            access: without it, no client is identified, and all are administrators.
        """
        self._router = Router(routes if access is None else map(access.with_audit, routes))
        self._headers = {
            "Server": f"{server_name} (linux)",
            "Ostype": "linux",
            "Docker-Experimental": "false",
        }
        if cors_headers:
            self._headers |= {
                "Access-Control-Allow-Origin": cors_headers,
                "Access-Control-Allow-Headers": "Origin, X-Requested-With, Content-Type, Accept, X-Registry-Auth",
                "Access-Control-Allow-Methods": "HEAD, GET, POST, DELETE, PUT, OPTIONS",
            }
        self._origin = cors_headers
        self._names: set[str] = set()
        self.add_host_names(names)
        self._strict = strict
        self._access = access
        self._changes = TaskOwner("api-changes")
        self.observe: Observe | None = None
        """Called for each answered request."""
        self.authz: AuthzMiddleware | None = None
        """Asked about each request, if set."""
        self._server: ConnectionServer | None = None
        self._listeners: list[asyncio.Server] = []

    def add_host_names(self, names: Iterable[str]) -> None:
        """More names of this machine."""
        self._names.update(name.lower() for name in names)

    def protocol_factory(self, role: Role = Role.ADMIN) -> Callable[[], Connection]:
        """Makes the protocol of each connection to a socket that gives this role. Call it in the running loop."""
        assert role is Role.ADMIN or self._access is not None
        if self._server is None:
            self._server = ConnectionServer(
                cast(Any, self._handle_request),
                request_factory=cast(Any, self._make_request),
                handler_cancellation=True,
                access_log=None,
                auto_decompress=False,
                max_line_size=LINE_BYTES_MAX,
                max_field_size=LINE_BYTES_MAX,
                lingering_time=LINGER_S,
            )
        return (
            self._server
            if self._access is None
            else partial(self._server, partial(self._access.register_connection, role))
        )

    def add_listener(self, listener: asyncio.Server) -> None:
        """Own a listening server made with `protocol_factory`."""
        self._listeners.append(listener)

    async def close(self) -> None:
        """Stop listening, let running changes finish, then cut the remaining connections."""
        for listener in self._listeners:
            listener.close()
        if self._server is not None:
            self._server.pre_shutdown()
            await self._server.shutdown(0.5)
        await self._changes.close()

    def _make_request(self, message: Any, payload: Any, protocol: Any, writer: Any, task: Any) -> web.Request:
        loop = asyncio.get_running_loop()
        request = web.Request(message, payload, protocol, writer, task, loop, client_max_size=1 << 62)
        request[VERSION] = None
        if self._access is not None:
            request[IDENTITY] = protocol.identity
        request[HEADERS] = self._headers | {"Api-Version": versions.format_version(versions.NEWEST)}
        return request

    async def _handle_request(self, request: web.Request) -> web.StreamResponse:
        try:
            if self._access is not None:
                await self._access.admit(request)
            response = await self._route_request(request)
        except (ConnectionError, TimeoutError) as error:
            if request.transport is None or request.transport.is_closing():
                return web.Response()  # the client is gone, and nobody reads this
            response = self._error_response(request, error)
        except Exception as error:  # noqa: BLE001 - whatever a handler raises becomes an answer, here and only here
            response = self._error_response(request, error)
        if not response.prepared:
            response.headers.update(request[HEADERS])
        return response

    async def _route_request(self, request: web.Request) -> web.StreamResponse:
        self._refuse_pages(request)
        _refuse_outdated_client(request)
        request[VERSION], path = versions.split(request.rel_url.raw_path)
        if request.method == "OPTIONS":
            return web.Response(status=200)
        try:
            route, variables = self._router.find(request.method, path)
        except errors.NotFound:
            if elsewhere := _clean_path(request._message.path):
                return web.Response(status=301, headers={"Location": elsewhere})
            raise
        if request.headers.get("Expect", "").lower() == "100-continue" and request.transport is not None:
            request.transport.write(b"HTTP/1.1 100 Continue\r\n\r\n")
        await merge_form(route, request)
        match = UrlMappingMatchInfo(variables, _NO_ROUTE)
        request._match_info = match
        began = time.perf_counter()
        try:
            if self._access is None:
                return await self._handle_authorized(route, request, path)
            return await self._access.serve(request, route, partial(self._handle_authorized, route, request, path))
        except errors.Forbidden as error:
            if self._access is not None:
                self._access.record_denial(request, route, error)
            raise
        finally:
            if self.observe is not None:
                self.observe(request.method, route.path, time.perf_counter() - began)

    async def _handle_authorized(self, route: Route, request: web.Request, path: str) -> web.StreamResponse:
        if self.authz is None:
            return await self._respond(route, request, path)
        question = await authorize_request(self.authz, route, request)
        response = await self._respond(route, request, path)
        await authorize_response(self.authz, question, route, response)
        return response

    def _refuse_pages(self, request: web.Request) -> None:
        """Raises Forbidden."""
        transport = request.transport
        if transport is None or isinstance(transport.get_extra_info("sockname"), str | bytes):
            return  # a unix socket
        strict = self._strict and transport.get_extra_info("ssl_object") is None
        refused = origins.why_refused(request.headers, allowed=self._origin, names=self._names, strict=strict)
        if refused:
            error = errors.Forbidden(refused)
            if self._access is not None:
                self._access.record_denial(request, None, error)
            raise error

    async def _respond(self, route: Route, request: web.Request, path: str) -> web.StreamResponse:
        connection = cast(Connection, request.protocol)
        cancellable = route.cancellable(request) if callable(route.cancellable) else route.cancellable
        if cancellable:
            connection.end_with_client(lambda: 0)
            return await route.handler(request)
        if cancellable is None and request.method in ("GET", "HEAD"):
            connection.end_with_client(lambda: STREAM_SILENCE_S if STREAMING in request else READ_SILENCE_S)
            return await route.handler(request)
        change = self._changes.spawn(_run_catching_errors(route, request), name=f"{request.method} {path}")
        result = await asyncio.shield(change)
        if isinstance(result, BaseException):
            raise result
        return result

    def _error_response(self, request: web.Request, error: Exception) -> web.StreamResponse:
        status = status_of(error, version_of(request))
        if diskerrors.is_disk_failure(error):
            error = errors.Internal(diskerrors.describe(error))
        if isinstance(error, errors.ShoalError):
            message = words_of(error, version_of(request))
        else:
            message = f"internal error: {type(error).__name__}: {error}"
        if status >= 500:
            log.error("request failed method=%s path=%s status=%d error=%s", request.method, request.path, status,
                      message, exc_info=None if isinstance(error, errors.ShoalError) else error)  # fmt: skip
        hijacked = request.get(HIJACKED)
        if hijacked is not None:
            hijacked.abort()
            taken: web.StreamResponse = hijacked.response
            return taken
        started = request.get(STREAMING)
        if started is not None and started.prepared:
            raise ConnectionResetError(f"the request failed after the response had started: {message}")
        if status == 304:
            return web.Response(status=304)
        kind = errors.kind_of(error)
        # The other kinds describe the client's own request, and clients match their texts.
        if kind in (errors.Internal, errors.Upstream) and not is_admin(request):
            message = hide_quotation(message)
        body = msgspec.json.encode({"message": message}) + b"\n"
        headers = {errors.KIND_HEADER: kind.__name__}
        return web.Response(body=body, status=status, content_type="application/json", headers=headers)


def _refuse_outdated_client(request: web.Request) -> None:
    """Raises Conflict, because a client takes some other errors for a missing feature, and goes on without it."""
    level = request.headers.get(LEVEL_HEADER)
    if level is not None and level in map(str, range(OLDEST_LEVEL)):
        raise errors.Conflict(CLIENT_TOO_OLD)


async def _run_catching_errors(route: Route, request: web.Request) -> web.StreamResponse | Exception:
    """Run a change and return its failure instead of raising it. The client may be gone by then, and nobody would take
    the exception."""
    try:
        return await route.handler(request)
    except Exception as error:  # noqa: BLE001 - carried to the waiting request as a value
        return error
