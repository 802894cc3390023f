"""What the DNS server's process asks the daemon: one message for each question of a container, on a connection that
stands for the container. Pure."""

from __future__ import annotations

import msgspec

MESSAGE_BYTES_MAX = 200_000
"""More than any response has: ADDRESSES_MAX of the longest addresses."""
ADDRESSES_MAX = 4000
"""No DNS message holds more."""
CONNECTIONS_WAITING_MAX = 64
"""TCP connections of a container that no process has accepted yet."""


class LookupRequest(msgspec.Struct, array_like=True):
    """See `responses.Question`."""

    number: int
    """Comes back with the response."""
    name: str
    address: str


class LookupResponse(msgspec.Struct, array_like=True):
    """See `responses.answer`."""

    number: int
    addresses: list[str] | None
    name: str | None
    servers: list[str]
    """Ask these if nothing was found; nobody without any."""
