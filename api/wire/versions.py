"""API versions: the served range, and the turning down of responses to an older version.

Handlers speak the newest shape, and fields name their versions themselves (`api.types.since`). From these a plan is
made once for each type and version: the fields to take out of a response, at any depth.

A path without a version is served at the newest version, as dockerd does. Its responses also keep fields of older
versions: programs written against an older engine of ours never named a version, and still find these fields.

API 1.52 only removes fields at dockerd, not here: docker-py always takes the newest version, and its users read them.
"""

import re
from collections.abc import Callable, Hashable, Iterator
from functools import cache
from typing import Any, cast

import msgspec
from msgspec import inspect

from api.errors import InvalidArgument
from api.types.since import ALWAYS, Version, life_of

OLDEST: Version = (1, 24)
NEWEST: Version = (1, 55)
"""Clients settle on this version. docs/reference/differences.md names the refused additions after 1.24."""
DOCKER_RELEASE = "29.7.2"
"""The Docker release whose API is `NEWEST`. Tools compare `Version` with Docker's numbers, and some accept only three
numbers."""

_PREFIX = re.compile(r"/v(\d{1,3})\.(\d{1,3})(?=/)")

Cut = Callable[[Any], None]
"""Takes fields unknown to a version out of a response in plain dicts and lists."""


def format_version(version: Version) -> str:
    return f"{version[0]}.{version[1]}"


def split(path: str) -> tuple[Version | None, str]:
    """The version in a path (None without a version) and the rest of the path.

    Raises InvalidArgument with dockerd's words for a version outside of the range.
    """
    match = _PREFIX.match(path)
    if match is None:
        return None, path
    version = (int(match.group(1)), int(match.group(2)))
    if version > NEWEST:
        raise InvalidArgument(
            f"client version {format_version(version)} is too new. Maximum supported API version is "
            f"{format_version(NEWEST)}"
        )
    if version < OLDEST:
        raise InvalidArgument(
            f"client version {format_version(version)} is too old. Minimum supported API version is "
            f"{format_version(OLDEST)}, "
            "please upgrade your client to a newer version"
        )
    return version, path[match.end() :]


def turned_down(value: Any, version: Version | None) -> Any:
    """A struct, or a list of structs, in the shape of a version (None: a path without a version), ready for JSON."""
    if isinstance(value, list | tuple):
        return [turned_down(item, version) for item in value]
    cut = _plan_conversion(cast(Hashable, type(value)), version) if isinstance(value, msgspec.Struct) else None
    if cut is None:
        return value
    plain = msgspec.to_builtins(value)
    cut(plain)
    return plain


@cache
def _plan_conversion(kind: Hashable, version: Version | None) -> Cut | None:
    """None if the version knows all fields."""
    return _make_converter(inspect.type_info(kind), version)


def _make_converter(kind: inspect.Type, version: Version | None) -> Cut | None:
    match kind:
        case inspect.Metadata():
            return _make_converter(kind.type, version)
        case inspect.UnionType():
            return next(filter(None, (_make_converter(member, version) for member in kind.types)), None)
        case inspect.StructType():
            return _make_struct_converter(kind, version)
        case inspect.ListType() | inspect.VarTupleType():
            return _make_collection_converter(_make_converter(kind.item_type, version), iter)
        case inspect.DictType():
            return _make_collection_converter(
                _make_converter(kind.value_type, version), lambda value: iter(value.values())
            )
    return None


def _make_collection_converter(cut: Cut | None, items: Callable[[Any], Iterator[Any]]) -> Cut | None:
    if cut is None:
        return None

    def cut_each(value: Any) -> None:
        for item in items(value):
            if item is not None:
                cut(item)

    return cut_each


def _make_struct_converter(kind: inspect.StructType, version: Version | None) -> Cut | None:
    unknown = [field.encode_name for field in kind.fields if not _is_in_version(field, version)]
    terse = {field.encode_name: field.default for field in kind.fields if _is_terse(field, version)}
    inside = [
        (field.encode_name, deeper)
        for field in kind.fields
        if field.encode_name not in unknown and (deeper := _make_converter(field.type, version)) is not None
    ]
    if not unknown and not terse and not inside:
        return None

    def cut(value: dict[str, Any]) -> None:
        for name in unknown:
            value.pop(name, None)
        for name, empty in terse.items():
            if value.get(name) in (empty, {}, []):
                value.pop(name, None)
        for name, deeper in inside:
            if value.get(name) is not None:
                deeper(value[name])

    return cut


def _is_in_version(field: inspect.Field, version: Version | None) -> bool:
    if not isinstance(field.type, inspect.Metadata):
        return True
    life = life_of(field.type.extra)
    return life.since <= NEWEST if version is None else life.has(version)


def _is_terse(field: inspect.Field, version: Version | None) -> bool:
    life = life_of(field.type.extra) if isinstance(field.type, inspect.Metadata) else ALWAYS
    if version is None:  # in the shape of their own versions: the first version always wrote its fields out
        return life.since > OLDEST and life.terse <= NEWEST
    return version >= life.terse
