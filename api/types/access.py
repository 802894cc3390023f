"""Roles of API clients (docs/access.md)."""

from __future__ import annotations

from typing import Final

ROLES_LEVEL: Final = 5
"""The first level whose nodes apply the role of a forwarded request."""
ROLE_HEADER: Final = "X-Shoal-Role"
"""The role of the client for whom a request is sent. It can only lower the sender's own role."""
CLIENT_HEADER: Final = "X-Shoal-Client"
"""In a forwarded request: the percent-encoded name of that client."""
