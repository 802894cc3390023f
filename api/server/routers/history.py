"""Endpoints for what has happened in the swarm (api/server/ENDPOINTS.md)."""

import re
from collections.abc import AsyncGenerator
from contextlib import aclosing
from typing import Final, Protocol

import msgspec
from aiohttp import web

from api.errors import InvalidArgument
from api.server.access import runlogs
from api.server.backends import ClusterBackend
from api.server.http import Route, is_admin, query_flag, query_integer, query_text, reply
from api.server.queries import parse_timestamp
from api.server.requestkeys import VISIBLE_RUNS
from api.server.streams import send_all
from api.types.history import ENTRIES_MAX, KINDS, Rates, Stats, Timeline, TimelineQuery
from api.types.logsearch import LogSearch, LogSearchMessage

PATTERN_MAX: Final = 1000


class LogSearchBackend(Protocol):
    def search(self, search: LogSearch, node: str) -> AsyncGenerator[LogSearchMessage]: ...


class HistoryBackend(Protocol):
    async def fetch_timeline(self, query: TimelineQuery) -> Timeline: ...

    async def rates(self, *, service: str, node: str, since_ns: int) -> Rates: ...

    async def stats(self) -> Stats: ...


def routes(backend: ClusterBackend, logs: LogSearchBackend, history: HistoryBackend) -> list[Route]:
    """The routes of this area."""

    async def search_logs(request: web.Request) -> web.StreamResponse:
        backend.control()
        async with aclosing(logs.search(_search(request), query_text(request, "node"))) as messages:
            shown = (message async for message in messages if _may_read(request, message))
            lines = (msgspec.json.encode(message) + b"\n" async for message in shown)
            return await send_all(request, lines, "application/x-ndjson")

    async def timeline(request: web.Request) -> web.StreamResponse:
        backend.control()
        return reply(request, await history.fetch_timeline(_timeline_query(request)))

    async def rates(request: web.Request) -> web.StreamResponse:
        backend.control()
        service, node = _query_name(request, "service"), _query_name(request, "node")
        if not service and not node:
            raise InvalidArgument("one of service and node is required")
        return reply(request, await history.rates(service=service, node=node, since_ns=_query_time(request, "since")))

    async def stats(request: web.Request) -> web.StreamResponse:
        backend.control()
        return reply(request, await history.stats())

    return [
        Route("GET", "/swarm/logs/search", search_logs),
        Route("GET", "/swarm/rates", rates),
        Route("GET", "/swarm/stats", stats),
        Route("GET", "/swarm/timeline", timeline),
    ]


def _may_read(request: web.Request, message: LogSearchMessage) -> bool:
    return is_admin(request) or not runlogs.is_run(message.task) or message.task_id in request.get(VISIBLE_RUNS, ())


def _timeline_query(request: web.Request) -> TimelineQuery:
    kinds, limit = (
        [kind for kind in query_text(request, "kind").split(",") if kind],
        query_integer(request, "limit", 100),
    )
    if not set(kinds) <= set(KINDS):
        raise InvalidArgument(f"invalid value for kind: expected some of {', '.join(KINDS)}")
    if limit is None or not 0 <= limit <= ENTRIES_MAX:
        raise InvalidArgument(f"invalid value for limit: expected a number from 0 to {ENTRIES_MAX}")
    return TimelineQuery(
        service=_query_name(request, "service"),
        stack=_query_name(request, "stack"),
        node_id=_query_name(request, "node"),
        task_id=_query_name(request, "task"),
        kinds=kinds,
        since_ns=_query_time(request, "since"),
        until_ns=_query_time(request, "until"),
        limit=limit,
    )


def _query_name(request: web.Request, parameter: str) -> str:
    if not (value := query_text(request, parameter)).isprintable():
        raise InvalidArgument(f"invalid value for {parameter}: it has characters that no name has")
    return value


def _search(request: web.Request) -> LogSearch:
    tail = None if query_text(request, "tail") == "all" else query_integer(request, "tail")
    if tail is not None and not 0 <= tail < 2**63:
        raise InvalidArgument("invalid value for tail: expected all, or a number from 0")
    search = LogSearch(
        services=[name for name in _query_name(request, "services").split(",") if name],
        stack=_query_name(request, "stack"),
        task_id=_query_name(request, "task"),
        removed_only=query_flag(request, "removed"),
        since_ns=_query_time(request, "since"),
        tail=tail,
        pattern=_check_pattern(query_text(request, "grep")),
    )
    if not (search.services or search.stack or search.task_id):
        raise InvalidArgument("one of services, stack and task is required")
    return search


def _query_time(request: web.Request, name: str) -> int:
    return min(max(parse_timestamp(request, name), 0), 2**63 - 1)


def _check_pattern(pattern: str) -> str:
    if len(pattern) > PATTERN_MAX:
        raise InvalidArgument(f"invalid value for grep: it is longer than {PATTERN_MAX} characters")
    try:
        re.compile(pattern)
    except (re.error, RecursionError, OverflowError) as error:
        raise InvalidArgument(f"invalid value for grep: {error}") from None
    return pattern
