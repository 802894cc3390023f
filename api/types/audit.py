"""The audit log: its lines, which the API returns unchanged, and how nodes exchange them."""

from __future__ import annotations

from typing import Final

from api.types.base import Api, Record
from api.types.peers import MissingNode

AUDIT_READ_SERVICE: Final = "audit-read"
"""On the peer channel: an `AuditQuery`, then `AuditBatch` until one is `last`."""
AUDIT_COPY_SERVICE: Final = "audit-copy"
"""On the peer channel: an `AuditBatch`, then an empty one as the receipt."""
UI_USER_HEADER: Final = "X-Shoal-Ui-User"
"""The percent-encoded name of the user for whom the web UI sends a request."""
UNWRITABLE: Final = "the audit log cannot be written"
"""The start of a warning in `docker info`."""
RESULTS: Final = ("ok", "failed", "denied", "cancelled")
TAIL_MAX: Final = 10_000
_ID_PREFIX_MIN: Final = 8


class AuditEntry(Api, kw_only=True, omit_defaults=True):
    id: str
    """The same in every copy."""
    time: str
    """With nine decimals, so that times sort as text."""
    node: str
    """The one that received the request."""
    user: str = ""
    via: str = ""
    address: str = ""
    role: str = ""
    action: str
    object: str = ""
    object_id: str = ""
    stack: str = ""
    """Of the object, if it has one. Releases before 0.4.0 did not record it."""
    forwarded_to: str = ""
    summary: list[str] = []
    result: str
    status: int = 0


class AuditQuery(Record, frozen=True, kw_only=True):
    since: str = ""
    until: str = ""
    user: str = ""
    action: str = ""
    object: str = ""
    result: str = ""
    tail: int = 100

    def selects(self, entry: AuditEntry) -> bool:
        return (
            self.since <= entry.time <= (self.until or entry.time)
            and self.user in ("", entry.user)
            and self.result in ("", entry.result)
            and self.action in ("", entry.action, *entry.action.split("."))
            and self._selects_object(entry)
        )

    def _selects_object(self, entry: AuditEntry) -> bool:
        """A stack's name also selects its services, and a service's name its tasks."""
        name = self.object
        if name in ("", entry.object, entry.stack) or entry.object.startswith(f"{name}."):
            return True
        if len(name) >= _ID_PREFIX_MIN and entry.object_id.startswith(name):
            return True
        # The name of one stack may begin with that of another.
        return not entry.stack and not entry.action.startswith("stack.") and entry.object.startswith(f"{name}_")


class AuditBatch(Record, frozen=True, kw_only=True):
    entries: list[AuditEntry] = []
    last: bool = False


class AuditReport(Api, kw_only=True):
    """The response of `GET /audit`."""

    entries: list[AuditEntry]
    """The oldest first."""
    more: bool = False
    """Older entries match too."""
    swarm: bool = False
    """The node is a manager, and has asked all nodes."""
    missing: list[MissingNode] = []
