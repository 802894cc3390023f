"""Messages of the peer channel (`worker.peers`), which connects any two nodes of a swarm."""

from __future__ import annotations

from typing import Final

from api.types.base import Api, Record

PEER_PORT: Final = 7946
"""Docker uses this TCP port for gossip, so the firewalls of swarms have it open already."""


class PeerAddress(Record, frozen=True, kw_only=True):
    node_id: str
    addr: str = ""
    """The node's IP address. Without one, the connection goes through a manager."""


class MissingNode(Api, kw_only=True):
    """In a manager's response: a node that it could not ask."""

    node: str
    reason: str


class PeerGreeting(Record, frozen=True, kw_only=True):
    """The server's first message."""

    intermediates_pem: bytes = b""
    """The rest of the server's certificate chain during a root CA rotation."""


class PeerHello(Record, frozen=True, kw_only=True):
    """The client's first message, sent after it has verified the server."""

    service: str


class PeerFailure(Record, frozen=True, kw_only=True):
    """The error that ended a handler."""

    details: str
    """Kind and message, as in `api.rpc.errors`."""


class RelayRequest(Record, frozen=True, kw_only=True):
    """Asks a manager for a tunnel to the peer channel of another node."""

    node_id: str


class RelayResponse(Record, frozen=True, kw_only=True):
    tunnel_id: str
    """The caller's tunnel. It lasts as long as the call."""
