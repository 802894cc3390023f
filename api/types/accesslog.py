"""The access logs of the HTTP proxy: how a manager reads those of a node, and what the API returns."""

from __future__ import annotations

from typing import Final

from api.types.base import Api, Record

ACCESS_LOG_SERVICE: Final = "access-log"
"""On the peer channel: an `AccessQuery`, then an `AccessPage`."""


class AccessCursor(Record, frozen=True, kw_only=True):
    file: int = 0
    offset: int = 0


class AccessQuery(Record, frozen=True, kw_only=True):
    service_ids: list[str] = []
    """Empty: all requests, including those without a route."""
    since_ns: int = 0
    tail: int | None = None
    """Without a cursor, start at this many entries before the end."""
    cursor: AccessCursor | None = None


class AccessEntry(Record, frozen=True, kw_only=True):
    time_ns: int
    """When the request ended."""
    service_id: str = ""
    client: str = ""
    method: str = ""
    host: str = ""
    path: str = ""
    status: int = 0
    sent_bytes: int = 0
    duration_ms: int = 0
    task: str = ""
    reason: str = ""
    user_agent: str = ""
    waited_ms: int = 0


class AccessPage(Record, frozen=True, kw_only=True):
    entries: list[AccessEntry]
    cursor: AccessCursor
    more: bool
    """The log continues after `cursor`."""


class AccessRequest(Api, kw_only=True):
    time: str
    service: str
    client: str
    method: str
    host: str
    path: str
    """Without the query, which often has credentials."""
    status: int
    """0 if no response was sent."""
    bytes: int
    """Of the response, with its headers, before compression."""
    duration_ms: int
    task: str
    reason: str
    """Why the proxy has responded itself, or why the request broke off."""
    user_agent: str
    waited_ms: int = 0
    """The part of the duration in which the route had no task."""


class AccessMessage(Api, kw_only=True):
    """An object in the response of `GET /swarm/http/logs`: a request, or why a node's requests are missing."""

    node: str
    request: AccessRequest | None = None
    missing: str = ""
