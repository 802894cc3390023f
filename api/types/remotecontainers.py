"""Messages with which a manager reaches the containers of other nodes (`daemon.features.containers`)."""

from __future__ import annotations

from typing import Final

from api.types.base import Record

LOOKUP_SERVICE: Final = "container-lookup"
"""On the peer channel: a `ContainerLookup`, then a `ContainerMatch`."""
API_SERVICE: Final = "container-api"
"""On the peer channel: one HTTP connection to the node's container and exec endpoints."""


class ContainerLookup(Record, frozen=True, kw_only=True):
    ref: str
    """A container's name, ID or prefix of an ID."""
    is_exec: bool = False
    """`ref` is the ID of an exec."""


class ContainerMatch(Record, frozen=True, kw_only=True):
    found: bool = False
    exact: bool = False
    """By name or whole ID, not by a prefix."""
