"""The messages of GET /events (v1.24 section 3.3, "Monitor Docker's events")."""

from __future__ import annotations

from typing import Annotated

import msgspec

from api.types.base import Api
from api.types.since import Version, since

_DURATION = "execDuration"
"""Seconds of a container's run; absent if the container could not start."""


class EventActor(Api, kw_only=True):
    id: str
    attributes: dict[str, str] = msgspec.field(default_factory=dict)


class EventMessage(Api, kw_only=True):
    """`status`, `id` and `from` are the old spelling, given for containers and images only."""

    status: str | msgspec.UnsetType = msgspec.field(name="status", default=msgspec.UNSET)
    id: str | msgspec.UnsetType = msgspec.field(name="id", default=msgspec.UNSET)
    origin: str | msgspec.UnsetType = msgspec.field(name="from", default=msgspec.UNSET)
    type: str
    action: str
    actor: EventActor
    scope: Annotated[str, since("1.30")] = msgspec.field(name="scope", default="local")
    """`local` or `swarm`."""
    time: int = msgspec.field(name="time")
    """Seconds since the epoch."""
    time_ns: int = msgspec.field(name="timeNano")

    def is_known_to(self, version: Version) -> bool:
        """Older clients get no events for images made by builds and commits.

        Only clients of API 1.24 get an event for the end of a container that could not start: their `docker run --rm`
        waits for this event, and that of later clients for the response to a request.
        """
        if (self.type, self.action) == ("container", "die") and _DURATION not in self.actor.attributes:
            return version < (1, 25)
        return version >= (1, 46) or (self.type, self.action) != ("image", "create")

    def adapt_to_version(self, version: Version) -> EventMessage:
        """Without the attributes newer than API 1.24, for its clients."""
        attributes = self.actor.attributes
        if version >= (1, 25) or _DURATION not in attributes:
            return self
        remaining = {name: value for name, value in attributes.items() if name != _DURATION}
        return msgspec.structs.replace(self, actor=EventActor(id=self.actor.id, attributes=remaining))
