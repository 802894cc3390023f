"""The metadata common to all objects of a swarm. Pure."""

from typing import Any

import msgspec

from api.types.objects import Meta
from api.types.swarm_views import SpecBody, Version
from base.clock import rfc3339nano


def common_fields(item_id: str, meta: Meta) -> dict[str, Any]:
    """The first fields of each object."""
    return {
        "id": item_id,
        "version": Version(index=meta.version),
        "created_at": rfc3339nano(meta.created_at),
        "updated_at": rfc3339nano(meta.updated_at),
    }


def to_stored_form(spec: msgspec.Struct) -> SpecBody:
    """A spec in its stored form."""
    body: SpecBody = msgspec.to_builtins(spec)
    return body
