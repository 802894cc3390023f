"""The bases all structs share."""

from __future__ import annotations

from collections.abc import Mapping
from functools import cache
from typing import Any

import msgspec
from msgspec.structs import FieldInfo

from api.types.naming import docker_name

Unserved = Mapping[str, tuple[Any, ...]]
"""Keys in use by Docker's engine and unsupported here, each with the values that change nothing. A request's struct has
them as `unserved`; see `api.types.lenient`."""

Levels = Mapping[str, int]
"""Fields (`order`) and values (`failure_action=rollback`) that members of an older release would drop or misread
without a word, each with its first level. The structs of a swarm's specs have them as `level`; see
`api.types.levels`."""


class Api(msgspec.Struct, kw_only=True, rename=docker_name):
    """A request or response body: Docker's key casing, unknown keys ignored, every key written."""


class Spec(msgspec.Struct, kw_only=True, frozen=True, rename=docker_name, omit_defaults=True, gc=False):
    """A user's desired state. Frozen; empty parts are left out of the JSON, as with Docker's `omitempty`."""


class Record(msgspec.Struct, kw_only=True, frozen=True, omit_defaults=True, gc=False):
    """A stored record or a message between nodes (MessagePack). Changes are only new fields with defaults."""


# gc=False: frozen trees of values hold no cycles, and the garbage collector would walk a store full of them again and
# again (measured: decoding tasks took a third of a manager's time). `frozen` is inherited and `kw_only` is not; type
# checkers need both repeated, so every struct repeats them.


@cache
def fields_of(kind: type[msgspec.Struct]) -> tuple[FieldInfo, ...]:
    """The fields of a class. msgspec reads its annotations again for each question, which takes far longer than to
    write the object."""
    return msgspec.structs.fields(kind)
