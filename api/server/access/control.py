"""The server's entry to access control: identifies connections, applies roles, and records requests."""

import asyncio
import logging
from collections.abc import Callable
from contextlib import nullcontext
from functools import partial
from typing import Final, Protocol
from urllib.parse import unquote

from aiohttp import web

from api.errors import Unavailable
from api.server.access import audit, readers
from api.server.access.identity import Identity, Role, identify, lower_role
from api.server.access.limits import REQUEST_S, ReaderLimits
from api.server.access.routes import READERS, Unfiltered
from api.server.http import Route
from api.server.requestkeys import IDENTITY
from api.types.access import CLIENT_HEADER, READER_UNIT, ROLE_HEADER

log = logging.getLogger(__name__)
WARNINGS_MAX: Final = 20
REFUSAL_S: Final = 1.0
"""A connection beyond the limit stays for this long. If it ended before its request, clients would report a reset."""


class Gate(Protocol):
    """Serves the certificates of stacks."""

    async def serve(
        self, request: web.Request, route: Route, client: str, work: readers.Work
    ) -> web.StreamResponse: ...


class AccessControl:
    """One per daemon, for all of its sockets."""

    def __init__(self, audit_log: audit.AuditBackend | None, gate: Callable[[], Gate] | None = None) -> None:
        self._gate = gate
        self._audit_log = audit_log
        self._limits = ReaderLimits()
        self.warnings: list[str] = []
        """About the certificates of administrators that have connected."""

    def with_audit(self, route: Route) -> Route:
        return route if self._audit_log is None else audit.with_audit_entry(self._audit_log, route)

    def record_denial(self, request: web.Request, route: Route | None, error: Exception) -> None:
        """`route`: None if the request was refused before it had one."""
        if self._audit_log is not None:
            audit.record_denial(self._audit_log, request, route, error)

    def register_connection(self, role: Role, transport: asyncio.Transport) -> Identity:
        """For each new connection to a socket that gives `role`."""
        who = identify(transport, role)
        if who.doubtful_subject:
            self._warn_of(who.doubtful_subject)
        if who.role is not Role.ADMIN and not self._limits.admit(who, transport):
            asyncio.get_running_loop().call_later(REFUSAL_S, transport.abort)
            return who._replace(over_limit=True)
        return who

    def _warn_of(self, subject: str) -> None:
        text = f"the client certificate {subject[:200]!r} is an administrator's: a reader's needs OU={READER_UNIT}"
        if text not in self.warnings and len(self.warnings) < WARNINGS_MAX:
            log.warning("%s", text)
            self.warnings.append(text)

    async def admit(self, request: web.Request) -> None:
        """For each request, also one without a route."""
        who = request[IDENTITY] = lower_role(request[IDENTITY], request.headers.get(ROLE_HEADER))
        if who.over_limit:
            raise Unavailable("too many connections of readers")
        if who.role is not Role.ADMIN:
            account = self._limits.account_of(who)
            await account.wait()
            account.charge(REQUEST_S)

    async def serve(self, request: web.Request, route: Route, work: readers.Work) -> web.StreamResponse:
        """Raises Forbidden, and what `work` raises."""
        if (who := request[IDENTITY]).role is Role.ADMIN:
            return await work()
        if who.role is Role.STACK and self._gate is not None:
            is_search = READERS.get(f"{route.method} {route.path}") == Unfiltered(searches=True)
            async with self._limits.account_of(who).search() if is_search else nullcontext():
                return await self._gate().serve(request, route, who.user, partial(self._work_for_stack, request, work))
        return await readers.serve(request, route, who, self._limits.account_of(who), work)

    async def _work_for_stack(self, request: web.Request, work: readers.Work) -> web.StreamResponse:
        if self._audit_log is not None:
            audit.record_grant_use(self._audit_log, request)
        return await work()


class ForwardedAccess(AccessControl):
    """For the requests that managers forward. They have identified the client, and write the audit log's entry."""

    def __init__(self) -> None:
        super().__init__(audit_log=None)

    def register_connection(self, role: Role, transport: asyncio.Transport) -> Identity:
        return Identity("", "node", role)

    async def admit(self, request: web.Request) -> None:
        # With its name, each reader has its own share of this node's time.
        request[IDENTITY] = request[IDENTITY]._replace(user=unquote(request.headers.get(CLIENT_HEADER, "")))
        await super().admit(request)
