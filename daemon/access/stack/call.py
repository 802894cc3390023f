"""A request of a stack's certificate, as the rule of its route gets it."""

from collections.abc import Awaitable, Callable
from typing import Any, NamedTuple

import msgspec
from aiohttp import web

from api.errors import Internal
from api.server.access.readers import Work
from api.server.access.redact import redact_json
from api.server.access.routes import READERS, Json
from api.server.requestkeys import WHOLE
from api.types.volumeviews import SwarmVolume
from daemon.access.stack.images import ScopedImages
from manager.access.stack.ownership import Ownership
from manager.manager import Manager


class Call(NamedTuple):
    request: web.Request
    route: str
    work: Work
    """Responds as to an administrator."""
    owner: Ownership
    images: ScopedImages
    volumes: Callable[[], Awaitable[list[SwarmVolume]]]
    manager: Manager


Rule = Callable[[Call], Awaitable[web.StreamResponse]]


async def fetch_body(call: Call) -> bytes:
    """Of the response for an administrator."""
    call.request[WHOLE] = True
    response = await call.work()
    if not (isinstance(response, web.Response) and isinstance(response.body, bytes)):
        raise Internal("the response cannot be filtered")
    return response.body


async def fetch_full_and_masked(call: Call) -> tuple[Any, Any]:
    """The response for an administrator, and that for a reader."""
    body, rule = await fetch_body(call), READERS[call.route]
    if not isinstance(rule, Json):
        raise Internal("the response cannot be filtered")
    return msgspec.json.decode(body), msgspec.json.decode(redact_json(rule.kind, body))
