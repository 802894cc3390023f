"""What handlers tell the audit log about a request."""

from collections.abc import Callable
from dataclasses import dataclass

from aiohttp import web

from api.rules.specs.specdiff import Spec


@dataclass(slots=True)
class Notes:
    specs: tuple[Spec, Spec] | None = None
    """Before and after an update. A creation begins with the empty spec."""
    node_id: str = ""
    """The other node that carries out the request."""
    failed: bool = False
    """After the response has begun with a status of success."""
    on_hijack: Callable[[], None] = lambda: None
    """A terminal may stay open for days, so its entry is written at its start."""


NOTES: web.RequestKey[Notes] = web.RequestKey("notes", Notes)


def notes_of(request: web.Request) -> Notes:
    """Without effect for a request that is not audited."""
    return request.get(NOTES) or Notes()
