"""GET /audit (api/server/ENDPOINTS.md)."""

from collections.abc import Awaitable, Callable

from aiohttp import web

from api.errors import InvalidArgument
from api.server.http import Route, query_integer, query_text, reply
from api.server.queries import parse_timestamp
from api.types.audit import RESULTS, TAIL_MAX, AuditQuery, AuditReport
from base.clock import timestamp


def routes(read: Callable[[AuditQuery], Awaitable[AuditReport]]) -> list[Route]:
    """The routes of this area."""

    async def audit(request: web.Request) -> web.StreamResponse:
        tail, result = query_integer(request, "tail", AuditQuery().tail), query_text(request, "result")
        if tail is None or not 1 <= tail <= TAIL_MAX:
            raise InvalidArgument(f"invalid value for tail: expected a number from 1 to {TAIL_MAX}")
        if result not in ("", *RESULTS):
            raise InvalidArgument(f"invalid value for result: expected one of {', '.join(RESULTS)}")
        query = AuditQuery(
            since=_query_time(request, "since"),
            until=_query_time(request, "until"),
            user=query_text(request, "user"),
            action=query_text(request, "action"),
            object=query_text(request, "object"),
            result=result,
            tail=tail,
        )
        return reply(request, await read(query))

    return [Route("GET", "/audit", audit)]


def _query_time(request: web.Request, name: str) -> str:
    time_ns = parse_timestamp(request, name)
    return timestamp(min(max(time_ns, 0), 2**63 - 1)) if time_ns else ""
