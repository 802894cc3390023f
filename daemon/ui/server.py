"""The web UI's web server: static files, and the browsers' requests, which it passes on to the backend (`backend.py`).

Scripts of other websites get no access. Browsers send the session cookie to this page only. Every request except those
for files needs a header that only scripts of the same origin can send. The API's own rules for browsers apply as well.
"""

import asyncio
import contextlib
import re
import socket
from base64 import b64encode
from collections.abc import AsyncIterator, Awaitable, Callable, Iterable, Mapping
from functools import partial
from hashlib import sha256
from pathlib import Path

from aiohttp import WSMsgType, web

from api.errors import Forbidden, NotFound, Unavailable
from api.server.access.identity import Role, identify
from api.server.app import App
from api.server.http import Route, read_cached_body, read_json
from api.server.requestkeys import HEADERS, STREAMING
from api.types.base import Api
from base.ipc.channel import Channel
from base.supervise import run_alongside
from daemon.ui import wire
from daemon.ui.wire import ApiRequest, Head

HEADER = "X-Shoal-Page"
"""The web UI's script sends this header. Scripts of another origin would need permission (CORS), which is never
given."""
FILES = Path(__file__).parent / "static"
TYPES = {".html": "text/html", ".js": "text/javascript", ".css": "text/css", ".svg": "image/svg+xml"}
SAFE = {
    "Cache-Control": "no-store",
    "Cross-Origin-Opener-Policy": "same-origin",
    "Cross-Origin-Resource-Policy": "same-origin",
    "Referrer-Policy": "no-referrer",
    "X-Content-Type-Options": "nosniff",
}


class SessionRequest(Api):
    """`POST /session`."""

    key: str = ""


class StackBody(Api):
    """`POST /stacks/{name}/{verb}`: see `wire.ChangeStack`."""

    file: str = ""
    with_digest: bool = False
    confirmed: str | None = None
    services: list[str] | None = None
    starts: bool = False


class RollbackBody(Api):
    """`POST /stacks/{name}/rollback`: see `wire.RollBack`."""

    revision: int = 0
    confirmed: str | None = None


def _content_security_policy(document: bytes) -> str:
    """What a browser may load and run: files of the web UI, and the scripts within its document."""
    own = (sha256(script).digest() for script in re.findall(rb"<script>(.*?)</script>", document, re.DOTALL))
    scripts = " ".join(["'self'", *(f"'sha256-{b64encode(digest).decode()}'" for digest in own)])
    return (
        f"default-src 'none'; script-src {scripts}; style-src 'self'; img-src 'self'; "
        "connect-src 'self'; base-uri 'none'; form-action 'none'; frame-ancestors 'none'"
    )


def read_files() -> dict[str, bytes]:
    """The browser's files, by name."""
    return {path.name: path.read_bytes() for path in FILES.iterdir() if path.suffix in TYPES}


class UiServer:
    """The web UI on one address."""

    def __init__(
        self,
        dial: Callable[[], Awaitable[socket.socket]],
        files: Mapping[str, bytes],
        *,
        names: Iterable[str],
        secure: bool = False,
    ) -> None:
        """
        Args:
            dial: makes a connection to the backend.
            files: those of `read_files`.
            names: host names of this machine.
            secure: the web UI is served with TLS.
        """
        self._dial = dial
        self._secure = secure
        self._files = files
        self._safe = {**SAFE, "Content-Security-Policy": _content_security_policy(files["index.html"])}
        routes = [
            Route("GET", "/", partial(self._serve_file, "index.html")),
            Route("GET", "/page/{name}", self._named_file),
            Route("POST", "/session", self._open),
            Route("GET", "/session", self._serve_session),
            Route("GET", "/feed", self._serve_feed),
            Route("GET", "/terminal/{kind:containers|tasks}/{id}", self._serve_terminal),
            Route("GET", "/stacks/{name}", self._stack_file),
            Route("POST", "/stacks/{name}/{verb:plan|deploy|remove}", self._serve_stack),
            Route("POST", "/stacks/{name}/{verb:plan-stop|plan-remove|stop|start}", self._serve_stack),
            Route("GET", "/stacks/{name}/revisions/{number}", self._serve_revision),
            Route("POST", "/stacks/{name}/rollback", self._roll_back),
            Route("GET", "/nodes/{id}/drain-plan", self._plan_drain),
            *(Route(method, "/api/{path:.+}", self._call_daemon_api) for method in ("GET", "POST", "DELETE")),
        ]
        self.app = App(routes, server_name="Shoal", names=names)

    async def close(self) -> None:
        await self.app.close()

    async def _named_file(self, request: web.Request) -> web.StreamResponse:
        return await self._serve_file(request.match_info["name"], request)

    async def _serve_file(self, name: str, request: web.Request) -> web.StreamResponse:
        if name not in self._files:
            raise NotFound("page not found")
        request[HEADERS].update(self._safe)
        return web.Response(body=self._files[name], content_type=TYPES[Path(name).suffix], charset="utf-8")

    async def _open(self, request: web.Request) -> web.StreamResponse:
        """A key becomes a session."""
        _check_header(request)
        key = (await read_json(request, SessionRequest)).key
        async with self._forward_request(request, wire.Key(key)) as (head, line):
            if head.error:
                return _error_response(head)
            secret = (await line.receive(bytes)).decode()
        response = web.Response(status=204)
        response.set_cookie(
            self._cookie_name(request), secret, path="/", httponly=True, samesite="Strict", secure=self._secure or None
        )
        return response

    async def _serve_session(self, request: web.Request) -> web.StreamResponse:
        return await self._relay_response(request, wire.SessionInfo())

    async def _serve_feed(self, request: web.Request) -> web.StreamResponse:
        return await self._relay_response(request, wire.Feed())

    async def _call_daemon_api(self, request: web.Request) -> web.StreamResponse:
        """A request to the daemon's API."""
        _check_header(request)
        body = await read_cached_body(request) if request.method not in ("GET", "HEAD") else b""
        path, query = request.match_info["path"], request.rel_url.raw_query_string
        return await self._relay_response(request, wire.Call(request.method, path, query, body))

    async def _stack_file(self, request: web.Request) -> web.StreamResponse:
        return await self._relay_response(request, wire.ReadStack(request.match_info["name"]))

    async def _serve_stack(self, request: web.Request) -> web.StreamResponse:
        """Change a stack, or plan that."""
        _check_header(request)
        wanted = await read_json(request, StackBody)
        name, verb = request.match_info["name"], request.match_info["verb"]
        what = wire.ChangeStack(
            name, verb, wanted.file, wanted.with_digest, wanted.confirmed, wanted.services, wanted.starts
        )
        return await self._relay_response(request, what)

    async def _serve_revision(self, request: web.Request) -> web.StreamResponse:
        what = wire.ReadRevision(request.match_info["name"], request.match_info["number"])
        return await self._relay_response(request, what)

    async def _roll_back(self, request: web.Request) -> web.StreamResponse:
        _check_header(request)
        wanted = await read_json(request, RollbackBody)
        what = wire.RollBack(request.match_info["name"], wanted.revision, wanted.confirmed)
        return await self._relay_response(request, what)

    async def _plan_drain(self, request: web.Request) -> web.StreamResponse:
        return await self._relay_response(request, wire.PlanDrain(request.match_info["id"]))

    async def _serve_terminal(self, request: web.Request) -> web.StreamResponse:
        """Open a shell in a container of this host, or of a task. A websocket can't have the web UI's header, so the
        Origin header is checked instead."""
        origin = request.headers.get("Origin", "")
        if origin.partition("://")[2] != request.host:
            raise Forbidden("only the web UI may open terminals")
        path = f"{request.match_info['kind']}/{request.match_info['id']}"
        async with self._forward_request(request, wire.Terminal(path, request.query.get("size", ""))) as (head, line):
            if head.error:
                return _error_response(head)
            screen = web.WebSocketResponse(heartbeat=30)
            await screen.prepare(request)
            async with (
                run_alongside(_relay_shell_output(line, screen)) as showing,
                run_alongside(_relay_input(line, screen)) as hearing,
            ):
                await asyncio.wait([showing, hearing], return_when=asyncio.FIRST_COMPLETED)
        await screen.close()
        return screen

    # --- the desk -----------------------------------------------------------------------------------------------

    @contextlib.asynccontextmanager
    async def _forward_request(self, request: web.Request, what: wire.What) -> AsyncIterator[tuple[Head, Channel]]:
        """Pass a request on. Raises Unavailable without a response, and Forbidden for a refused certificate."""
        if request.transport is None:
            raise ConnectionResetError("the browser is gone")
        who = identify(request.transport, Role.ADMIN)
        if who.role is Role.NONE:
            raise Forbidden(f"access denied: {who.refusal or 'the client certificate names an unknown role'}")
        secret = request.cookies.get(self._cookie_name(request), "")
        try:
            line = await Channel.over(await self._dial())
        except OSError as error:
            raise Unavailable(f"the daemon does not respond: {error}") from None
        try:
            try:
                await line.send(ApiRequest(what, secret, request.host, who.address, who.user, who.role is Role.READER))
                head = await line.receive(Head)
            except ConnectionError as error:
                raise Unavailable(f"the daemon does not respond: {error}") from None
            yield head, line
        finally:
            line.close()

    async def _relay_response(self, request: web.Request, what: wire.What) -> web.StreamResponse:
        """The backend's response, as it arrives."""
        _check_header(request)
        request[HEADERS].update(self._safe)
        async with self._forward_request(request, what) as (head, line):
            if head.error:
                return _error_response(head)
            if head.status == 204:
                return web.Response(status=204)
            response = web.StreamResponse(status=head.status)
            response.content_type = head.kind
            request[STREAMING] = response
            response.headers.update(request[HEADERS])
            await response.prepare(request)
            try:
                while piece := await line.receive(bytes):
                    await response.write(piece)
            except ConnectionError:  # as at a restart of the daemon. The browser must not take the body for complete
                if request.transport is not None:
                    request.transport.close()
        return response

    def _cookie_name(self, request: web.Request) -> str:
        """The cookie's name. It contains the port, because browsers share cookies between the ports of a host.

        Browsers accept a name that begins with `__Host-` only over TLS and from this very host.
        """
        port = request.host.rpartition(":")[2] if request.host[-1:].isdecimal() else "page"
        return f"{'__Host-' if self._secure else ''}shoal-{port}"


async def _relay_shell_output(line: Channel, screen: web.WebSocketResponse) -> None:
    """What the shell writes, and as text why there is none."""
    while message := await line.receive_any():
        await (screen.send_str(message) if isinstance(message, str) else screen.send_bytes(message))


async def _relay_input(line: Channel, screen: web.WebSocketResponse) -> None:
    async for message in screen:
        if message.type in (WSMsgType.BINARY, WSMsgType.TEXT):
            await line.send(message.data)


def _error_response(head: Head) -> web.Response:
    return web.json_response({"message": head.error}, status=head.status)


def _check_header(request: web.Request) -> None:
    if request.headers.get(HEADER) != "1":
        raise Forbidden("only the web UI's own script may send this request")
    if request.headers.get("Sec-Fetch-Site", "same-origin") != "same-origin":
        raise Forbidden("cross-origin requests are not allowed")
