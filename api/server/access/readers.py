"""Serves a request of a client that is no administrator."""

import asyncio
import time
from collections.abc import Awaitable, Callable, Coroutine
from contextlib import nullcontext
from functools import partial
from typing import Any, Final

import msgspec
from aiohttp import web

from api.errors import Forbidden, Internal, InvalidArgument, NotFound, Unavailable
from api.server.access import masks, summary
from api.server.access.identity import Identity, Role
from api.server.access.limits import Account
from api.server.access.redact import redact_json
from api.server.access.routes import READERS, Json, JsonLines, Unfiltered
from api.server.http import Route, query_flag
from api.server.requestkeys import HEADERS, HIJACKED, REDACT, STREAMING, WHOLE
from api.types.access import NO_LEADER, READER_UNIT

SEND_S: Final = 30.0
"""A reader that takes longer to receive a document loses its connection."""
PLUGIN_INSPECT: Final = "GET /plugins/{name:.+}/json"
"""`docker inspect NAME` tries each kind of object, and goes on to the next only after a 404."""
Work = Callable[[], Coroutine[Any, Any, web.StreamResponse]]


async def serve(request: web.Request, route: Route, who: Identity, account: Account, work: Work) -> web.StreamResponse:
    """`work` responds as to an administrator. Raises Forbidden, NotFound, Unavailable."""
    if who.refusal == NO_LEADER:
        raise Unavailable(NO_LEADER)  # a deployment repeats such a request, as during any election
    if who.role is not Role.READER:
        reason = who.refusal or f"the client certificate names an unknown role; the only role is {READER_UNIT}"
        raise Forbidden(f"access denied: {reason}")
    route_name = f"{route.method} {route.path}"
    rule = READERS.get(route_name)
    if route_name == PLUGIN_INSPECT:
        raise NotFound("the reader role sees no plugins")
    if rule is None:
        raise Forbidden(f"access denied: the reader role does not allow {request.method} {request.path[:200]}")
    if request.can_read_body:
        raise InvalidArgument("this request takes no body")
    if not isinstance(rule, Json):
        if isinstance(rule, JsonLines):
            redact: Callable[[bytes], bytes] = partial(redact_json, rule.kind)
            request[REDACT] = redact
        is_search = isinstance(rule, Unfiltered) and rule.searches
        turn = account.search() if is_search else nullcontext()
        async with turn:
            return await account.run_metered(work(), lambda: STREAMING in request or HIJACKED in request)
    request[WHOLE] = True
    async with account.responses:
        await account.wait()
        began = time.monotonic()
        try:
            response = await account.run_metered(_serve_redacted_document(rule, work), lambda: False)
        finally:
            if query_flag(request, "size"):  # threads walk the file systems
                account.charge(time.monotonic() - began)
        await _send_counted_response(request, response)
    return response


async def _serve_redacted_document(rule: Json, work: Callable[[], Awaitable[web.StreamResponse]]) -> web.Response:
    response = await work()
    if not isinstance(response, web.Response) or not isinstance(response.body, bytes | None):
        raise Internal("the response cannot be filtered for a reader")
    if response.body and response.status < 300:
        response.body = redact_json(rule.kind, response.body) + b"\n"
    elif response.body and response.status == 500:  # of another node, which may be too old to know the role
        message = str(summary.parse_json_object(response.body).get("message", ""))
        response.body = msgspec.json.encode({"message": masks.mask_error(message)}) + b"\n"
    return response


async def _send_counted_response(request: web.Request, response: web.Response) -> None:
    """While it counts among the reader's responses: unread ones would pile up in memory."""
    response.headers.update(request[HEADERS])
    try:
        async with asyncio.timeout(SEND_S):
            await response.prepare(request)
            await response.write_eof()
    except TimeoutError:
        if request.transport is not None:
            request.transport.abort()
        raise
