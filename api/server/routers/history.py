"""Endpoints for what has happened in the swarm (docs/endpoints.md)."""

from __future__ import annotations

import re
from collections.abc import AsyncGenerator
from contextlib import aclosing
from typing import Final, Protocol

import msgspec
from aiohttp import web

from api.errors import InvalidArgument
from api.server.backends import ClusterBackend
from api.server.http import Route, flag, integer, text
from api.server.queries import moment
from api.server.streams import send_all
from api.types.logsearch import LogSearch, LogSearchMessage

PATTERN_MAX: Final = 1000


class LogSearchBackend(Protocol):
    def search(self, search: LogSearch) -> AsyncGenerator[LogSearchMessage, None]: ...


def routes(backend: ClusterBackend, logs: LogSearchBackend) -> list[Route]:
    """The routes of this area."""

    async def search_logs(request: web.Request) -> web.StreamResponse:
        backend.control()
        async with aclosing(logs.search(_search(request))) as messages:
            lines = (msgspec.json.encode(each) + b"\n" async for each in messages)
            return await send_all(request, lines, "application/x-ndjson")

    return [Route("GET", "/swarm/logs/search", search_logs)]


def _search(request: web.Request) -> LogSearch:
    tail = None if text(request, "tail") == "all" else integer(request, "tail")
    if tail is not None and not 0 <= tail < 2**63:
        raise InvalidArgument("invalid value for tail: expected all, or a number from 0")
    search = LogSearch(
        services=[name for name in text(request, "services").split(",") if name],
        stack=text(request, "stack"),
        task_id=text(request, "task"),
        removed_only=flag(request, "removed"),
        since_ns=_since(request),
        tail=tail,
        pattern=_pattern(text(request, "grep")),
    )
    if not (search.services or search.stack or search.task_id):
        raise InvalidArgument("one of services, stack and task is required")
    return search


def _since(request: web.Request, name: str = "since") -> int:
    return min(max(moment(request, name), 0), 2**63 - 1)


def _pattern(pattern: str) -> str:
    if len(pattern) > PATTERN_MAX:
        raise InvalidArgument(f"invalid value for grep: it is longer than {PATTERN_MAX} characters")
    try:
        re.compile(pattern)
    except (re.error, RecursionError, OverflowError) as error:
        raise InvalidArgument(f"invalid value for grep: {error}") from None
    return pattern
