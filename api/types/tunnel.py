"""Tunnel messages: a client of a manager reaches a task's container on any node. The node connects to that manager, and
bytes travel both ways until either side closes the tunnel."""

from __future__ import annotations

from typing import Protocol

from api.types.base import Record

BYTES_MAX = 64 * 1024
"""Size of a message."""


class TunnelRequest(Record, frozen=True, kw_only=True):
    """An order to a node: call this manager."""

    id: str
    """Known to the manager and the node alone."""
    addr: str
    container_id: str
    """Empty: the tunnel leads to the node's peer channel."""


class TunnelSend(Record, frozen=True, kw_only=True):
    """Bytes from the container's engine; answered after the client has taken them."""

    id: str
    data: bytes = b""
    """Empty: the end."""


class TunnelSent(Record, frozen=True, kw_only=True):
    pass


class TunnelReceive(Record, frozen=True, kw_only=True):
    """The node asks for the client's next bytes."""

    id: str


class TunnelReceived(Record, frozen=True, kw_only=True):
    data: bytes = b""
    """Empty: the client sends no more."""
    closed: bool = False
    """The client is gone."""


class TunnelStream(Protocol):
    """The connection at the client's manager."""

    async def read(self) -> bytes:
        """The next bytes; `b""` at the end. Raises Unavailable if the node is gone."""
        ...

    async def write(self, data: bytes) -> None:
        """Empty: no more follows."""
        ...
