"""The backend behind the web UI: keeps the sessions, and carries out what the web UI's server asks for browsers.

The server reads what strangers send, so the backend trusts it with nothing: each request needs the secret of a session,
and can do only what the web UI can. The backend is a client of the daemon's API.
"""

import asyncio
import logging
import re
import shlex
import socket
import time
from collections.abc import Awaitable, Callable, Coroutine
from functools import partial
from typing import Any

import aiohttp
import msgspec

from api.client import uiuser
from api.client.aio import AsyncClient, iter_body
from api.errors import Forbidden, NotFound, ShoalError, Unauthorized, Unavailable
from api.server.errormap import status_of
from api.wire import versions
from base.ipc.channel import Channel
from base.ipc.socketpairs import PairServer
from base.supervise import run_alongside
from daemon.ui import wire
from daemon.ui.allowed import is_allowed
from daemon.ui.drain import plan_drain
from daemon.ui.feed import stream_feed
from daemon.ui.sessions import Session, Sessions
from daemon.ui.stacks import StackFile, Stacks
from daemon.ui.terminal import run_shell
from daemon.ui.wire import ApiRequest, Head

log = logging.getLogger(__name__)

NO_SESSION = "You need a login link for the web UI. Run `shoal open` to get one, or `shoal open --key` for --ui."
CONNECTIONS_MAX = 2000
ASK_S = 30.0
"""Time for a request to arrive from the web UI's server, which has it whole."""
REFUSAL_S = 0.5
STACK = re.compile("[A-Za-z0-9][A-Za-z0-9_.-]*")
"""The name of a stack."""
QUERY = re.compile("[!-~]*")


class UiBackend:
    """Of one page."""

    def __init__(self, path: str, *, read_only: bool, cli_user: int | None = None) -> None:
        """
        Args:
            path: the unix socket of the daemon that is shown.
            cli_user: see `stackcli.run_shoal`.
        """
        self.sessions = Sessions(time.monotonic)
        self._api = AsyncClient(path)
        self._stacks = Stacks(path, self._api, cli_user)
        self._read_only = read_only
        self.answering = PairServer("page", self._serve_connection, CONNECTIONS_MAX)

    async def dial(self) -> socket.socket:
        """A connection for a server in the same process."""
        ours, theirs = socket.socketpair(socket.AF_UNIX, socket.SOCK_STREAM)
        for sock in (ours, theirs):
            sock.setblocking(False)
        self.answering.take(theirs)
        return ours

    async def close(self) -> None:
        await self.answering.close()
        await self._stacks.close()
        await self._api.close()

    async def _serve_connection(self, connection: socket.socket) -> None:
        line = await Channel.over(connection)
        try:
            async with asyncio.timeout(ASK_S):
                request = await line.receive(ApiRequest)
            try:
                await self._respond(request, line)
            except ShoalError as error:
                await line.send(Head(status=status_of(error, versions.NEWEST), error=error.message))
        except (ConnectionError, TimeoutError) as error:
            log.debug("lost the connection to the web UI server error=%r", error)
        finally:
            line.close()

    async def _respond(self, request: ApiRequest, line: Channel) -> None:
        """Raises ShoalError if the response has not begun, ConnectionError."""
        what = request.what
        if isinstance(what, wire.Key):
            secret = self.sessions.open(what.key, request.host)
            log.info("page opened %s", _describe_user(request, self._find_session(secret, request.host)))
            await _reply(line, secret.encode())
            return
        session = self._find_session(request.secret, request.host)
        # The API applies the role. A link cannot raise that of a browser's certificate, nor a certificate a link's.
        is_reader = session.grant.is_reader or request.is_reader
        uiuser.current.set(request.user or session.user)
        uiuser.is_reader.set(is_reader)
        async with run_alongside(_end_when_refused(session, line)):
            await self._respond_in(session, request, line, is_reader=is_reader)

    async def _respond_in(self, session: Session, request: ApiRequest, line: Channel, *, is_reader: bool) -> None:
        what, read_only = request.what, self._read_only or is_reader
        assert not isinstance(what, wire.Key)
        if isinstance(what, wire.Call) and not _is_allowed(what):
            raise Forbidden(f"the web UI does not allow {what.method} /{what.path}")
        # The audit log has users' addresses and the commands that they ran.
        if read_only and (_is_change(what) or (isinstance(what, wire.Call) and what.path == "audit")):
            raise Forbidden("the web UI is read-only")
        if is_reader and isinstance(what, wire.ReadStack):
            raise Forbidden("the reader role does not allow reading Compose files")
        if isinstance(what, wire.SessionInfo):
            await _reply(line, msgspec.json.encode({"ReadOnly": read_only, "Reader": is_reader}))
        elif isinstance(what, wire.Feed):
            await _run_until_disconnect(line, self._serve_feed(line))
        elif isinstance(what, wire.Call) and _is_change(what):
            await self._perform_change(what, _describe_user(request, session), line)
        elif isinstance(what, wire.Call):
            await _run_until_disconnect(line, self._read(what, line))
        elif isinstance(what, wire.PlanDrain):
            await _run_until_disconnect(line, _reply_with(line, partial(plan_drain, self._api, what.node_id)))
        elif isinstance(what, wire.Terminal):
            if not is_allowed("GET", f"{what.place}/logs"):
                raise NotFound(f"invalid terminal target: {what.place}")
            log.info("page terminal %s in=%s", _describe_user(request, session), what.place)
            await self._serve_shell(what, line)
        else:
            await self._run_stack_request(what, request.user or session.user, _describe_user(request, session), line)

    async def _run_stack_request(self, what: wire.StackRequest, user: str, who: str, line: Channel) -> None:
        """A plan ends when the browser leaves. A change is carried to its end, because half of it would be worse."""
        name, stacks = what.name, self._stacks
        if STACK.fullmatch(name) is None:  # it becomes a word of a command
            raise NotFound("page not found")
        if isinstance(what, wire.ReadStack):
            await _reply_with(line, partial(stacks.read_file, name))
        elif isinstance(what, wire.ReadRevision) and what.number == "rejected":
            await _reply_with(line, partial(stacks.list_rejections, name))
        elif isinstance(what, wire.ReadRevision):
            await _reply_with(line, partial(stacks.changes, name, what.number))
        elif isinstance(what, wire.RollBack):
            if what.confirmed is None:
                await _run_until_disconnect(line, _reply_with(line, partial(stacks.plan_rollback, name, what.revision)))
            else:
                log.info("page stack %s rollback=%s", who, name)
                await _reply_with(line, partial(stacks.roll_back, name, what.revision, what.confirmed, user))
        elif what.verb.startswith("plan"):
            await _run_until_disconnect(line, _reply_with(line, partial(self._plan_stack, what)))
        else:
            log.info("page stack %s %s=%s", who, what.verb, name)
            if lines := await self._change_stack(what, user):
                await _reply(line, msgspec.json.encode(lines))
            else:
                await _reply(line, b"", status=204)

    async def _change_stack(self, what: wire.ChangeStack, user: str) -> list[str]:
        """Returns the command's output."""
        if what.verb == "stop":
            return await self._stacks.stop(what.name, user, what.services or [])
        if what.verb == "start":
            return await self._stacks.start(what.name, user)
        if what.verb == "remove":
            await self._stacks.remove(what.name, user, what.services)
            return []
        return await self._stacks.deploy(what.name, StackFile(file=what.file), user, what.confirmed, starts=what.starts)

    async def _plan_stack(self, what: wire.ChangeStack) -> object:
        if what.verb == "plan-stop":
            return await self._stacks.plan_stop(what.name)
        if what.verb == "plan-remove":
            return await self._stacks.plan_removal(what.name)
        plan = await self._stacks.plan(what.name, StackFile(file=what.file), starts=what.starts)
        return plan if what.with_digest else plan.lines

    def _find_session(self, secret: str, host: str) -> Session:
        """Raises Unauthorized."""
        session = self.sessions.find(secret, host)
        if session is None:
            raise Unauthorized(NO_SESSION)
        if refusal := session.grant.refusal():
            raise Unauthorized(f"This session has no access: {refusal}.")
        return session

    async def _serve_feed(self, line: Channel) -> None:
        await line.send(Head(kind="application/x-ndjson"))
        try:
            await stream_feed(self._api, line.send)
        except* ConnectionError:
            pass  # the browser is gone

    async def _read(self, call: wire.Call, line: Channel) -> None:
        async with self._api.request(call.method, call.path, query=call.query) as response:
            if self._read_only and call.path == "swarm/alerts" and response.status == 200:
                await _reply(line, _without_comments(b"".join([piece async for piece in iter_body(response)])))
                return
            await line.send(Head(status=response.status, kind=response.content_type))
            await _copy_response_body(response, line)

    async def _perform_change(self, call: wire.Call, who: str, line: Channel) -> None:
        """Carried to its end, also when the browser leaves."""
        async with self._api.request(call.method, call.path, query=call.query, body=call.body) as response:
            log.info("page change %s method=%s path=/%s status=%d", who, call.method, call.path, response.status)
            await line.send(Head(status=response.status, kind=response.content_type))
            await _copy_response_body(response, line)

    async def _serve_shell(self, terminal: wire.Terminal, line: Channel) -> None:
        await line.send(Head())
        try:
            await run_shell(self._api, terminal.place, line, terminal.size)
        except ShoalError as error:
            await line.send(error.message)
        await line.send(b"")


async def _end_when_refused(session: Session, line: Channel) -> None:
    """Feeds, logs and terminals must not outlast a revocation."""
    while not session.grant.refusal():
        await asyncio.sleep(REFUSAL_S)
    line.close()


def _without_comments(alerts_report: bytes) -> bytes:
    """Only administrators may read the comments of silences."""
    report = msgspec.json.decode(alerts_report)
    for silence in report["Silences"]:
        silence["Comment"] = ""
    return msgspec.json.encode(report)


async def _reply(line: Channel, body: bytes, status: int = 200) -> None:
    await line.send(Head(status=status))
    if body:
        await line.send(body)
    await line.send(b"")


async def _reply_with(line: Channel, work: Callable[[], Awaitable[object]]) -> None:
    await _reply(line, msgspec.json.encode(await work()))


async def _copy_response_body(response: aiohttp.ClientResponse, line: Channel) -> None:
    """A daemon that ends meanwhile leaves the body without its end."""
    try:
        async for piece in iter_body(response):
            await line.send(piece)
    except Unavailable as error:
        raise ConnectionResetError(error.message) from None
    await line.send(b"")


async def _run_until_disconnect(line: Channel, work: Coroutine[Any, Any, None]) -> None:
    """Work until the web UI's server hangs up, because the browser has left."""
    async with run_alongside(work) as doing, run_alongside(line.wait_until_ended()) as left:
        await asyncio.wait([doing, left], return_when=asyncio.FIRST_COMPLETED)
    if not doing.cancelled():
        doing.result()


def _is_change(what: object) -> bool:
    return isinstance(what, wire.ChangeStack | wire.RollBack | wire.Terminal) or (
        isinstance(what, wire.Call) and what.method not in ("GET", "HEAD")
    )


def _is_allowed(call: wire.Call) -> bool:
    method = "GET" if call.method == "HEAD" else call.method
    return is_allowed(method, call.path) and QUERY.fullmatch(call.query) is not None


def _describe_user(request: ApiRequest, session: Session) -> str:
    """For the log. The user's name is quoted: a client chose the name, and could write more fields with it."""
    return f"user={shlex.quote(request.user or session.user)} session={session.name} from={shlex.quote(request.peer)}"
