"""Roles of API clients (docs/access.md)."""

from __future__ import annotations

from typing import Final

from api.types.base import Api

ROLES_LEVEL: Final = 5
"""The first level whose nodes apply the role of a forwarded request."""
VERSION_KEY_LEVEL: Final = 5
"""The first level whose managers keep a key for the versions of secrets and configs."""
ROLE_HEADER: Final = "X-Shoal-Role"
"""The role of the client for whom a request is sent. It can only lower the sender's own role."""
CLIENT_HEADER: Final = "X-Shoal-Client"
"""In a forwarded request: the percent-encoded name of that client."""


class VersionKey(Api, kw_only=True):
    """The response of `POST /swarm/version-key`."""

    key: bytes
