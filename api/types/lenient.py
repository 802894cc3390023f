"""JSON as clients mean it: null is absent, and names of fields count in any case.

Clients send null for every unset field. docker-py says `global` in place of the document's `Global`, and nobody ever
noticed: Go's JSON takes either. Keys of maps (labels, options) are data and stay unchanged. A key in the right case
wins over the same key in another case. Bytes may be an array of numbers, or base64 with line breaks.

Unknown keys are reported to the caller. Docker's own engine would act upon some of them: a struct lists these in
`unserved`, each with the values that change nothing, and a client with another value must hear of the difference.
"""

from __future__ import annotations

import base64
from collections.abc import Hashable, Iterable
from functools import cache
from typing import Any, cast

import msgspec
from msgspec import inspect

from api.types.since import Version, life_of
from base import decoding


class UnknownKey(msgspec.Struct, frozen=True):
    """A key without a field."""

    path: str
    """`HostConfig.DeviceRequests`, in the client's spelling."""
    matters: bool
    """Docker's engine would act upon the key, and this engine does not."""


class _Reader(msgspec.Struct, frozen=True):
    version: Version | None
    unknown: list[UnknownKey]

    def reads_field(self, field: inspect.Type) -> bool:
        """Whether the client's version has the field. Some fields are not read from older clients."""
        if self.version is None or not isinstance(field, inspect.Metadata):
            return True
        life = life_of(field.extra)
        return life.for_all or life.has(self.version)


def decode[T](data: bytes, kind: type[T], unknown: list[UnknownKey] | None = None, version: Version | None = None) -> T:
    """JSON text as `kind`. Raises msgspec's errors, which name the field. Keys without a field go to `unknown`, and so
    do fields newer than `version`."""
    plain, shape = msgspec.json.decode(data), _type_info(cast(Hashable, kind))
    named = _fix_field_case(plain, shape, "", _Reader(version, [] if unknown is None else unknown))
    try:
        return decoding.from_json(data, kind) if named == plain else decoding.convert(named, kind)
    except msgspec.ValidationError:
        return decoding.convert(_without_nulls(named, shape), kind)


@cache
def _type_info(kind: Hashable) -> inspect.Type:
    return inspect.type_info(kind)


def _fix_field_case(value: Any, kind: inspect.Type, path: str, reader: _Reader) -> Any:
    """The value with the names of its fields in the right case, and with bytes in plain base64."""
    match kind:
        case inspect.Metadata():
            return _fix_field_case(value, kind.type, path, reader)
        case inspect.UnionType():
            for member in kind.types:
                value = _fix_field_case(value, member, path, reader)
        case inspect.StructType() if isinstance(value, dict):
            return _match_fields(value, kind, path, reader)
        case inspect.DictType() if isinstance(value, dict):
            return {key: _fix_field_case(item, kind.value_type, f"{path}{key}.", reader) for key, item in value.items()}
        case inspect.ListType() | inspect.VarTupleType() if isinstance(value, list):
            return [_fix_field_case(item, kind.item_type, path, reader) for item in value]
        case inspect.BytesType():
            return _to_plain_base64(value)
    return value


def _to_plain_base64(value: Any) -> Any:
    """Anything that is not a spelling of bytes is left for the decoder to refuse."""
    if isinstance(value, str):
        return value.replace("\r", "").replace("\n", "")
    if isinstance(value, list) and all(type(item) is int and 0 <= item <= 255 for item in value):
        return base64.b64encode(bytes(value)).decode()
    return value


def _match_fields(value: dict[str, Any], kind: inspect.StructType, path: str, reader: _Reader) -> dict[str, Any]:
    types = {field.encode_name: field.type for field in kind.fields}
    right = _right_case(kind.cls)
    matched: dict[str, Any] = {}
    for key in _wrong_ones_first(value, types):
        name = key if key in types else right.get(key.casefold(), key)
        if name not in types:
            matched[name] = value[key]
            reader.unknown.append(UnknownKey(f"{path}{name}", _is_significant(kind.cls, name, value[key])))
        elif not reader.reads_field(types[name]):
            reader.unknown.append(UnknownKey(f"{path}{name}", False))
        else:
            matched[name] = _fix_field_case(value[key], types[name], f"{path}{name}.", reader)
    return matched


def _is_significant(kind: type[msgspec.Struct], key: str, value: Any) -> bool:
    unserved = getattr(kind, "unserved", {})
    name = next((field_name for field_name in unserved if field_name.casefold() == key.casefold()), None)
    return name is not None and not _is_empty(value) and value not in unserved[name]


def _is_empty(value: Any) -> bool:
    """Clients' values for an unset field."""
    return not value or (isinstance(value, dict) and all(map(_is_empty, value.values())))


def _wrong_ones_first(value: Iterable[str], types: dict[str, inspect.Type]) -> list[str]:
    return sorted(value, key=lambda key: key in types)


@cache
def _right_case(kind: type[msgspec.Struct]) -> dict[str, str]:
    names = msgspec.structs.fields(kind)
    return {field.encode_name.casefold(): field.encode_name for field in names}


def _without_nulls(value: Any, kind: inspect.Type) -> Any:
    """Fields that are null are left out. In a map or a list, null stands for the empty value of its type, as in Go: a
    client may name a volume so, `{"/data": null}`."""
    match kind:
        case inspect.Metadata():
            return _without_nulls(value, kind.type)
        case inspect.UnionType():
            for member in kind.types:
                value = _without_nulls(value, member)
        case inspect.StructType() if isinstance(value, dict):
            types = {field.encode_name: field.type for field in kind.fields}
            return {
                key: _without_nulls(item, types[key])
                for key, item in value.items()
                if item is not None and key in types
            }
        case inspect.DictType() if isinstance(value, dict):
            return {key: _replace_null_item(item, kind.value_type) for key, item in value.items()}
        case inspect.ListType() | inspect.VarTupleType() if isinstance(value, list):
            return [_replace_null_item(item, kind.item_type) for item in value]
    return value


def _replace_null_item(value: Any, kind: inspect.Type) -> Any:
    return _zero_value_of(kind) if value is None else _without_nulls(value, kind)


def _zero_value_of(kind: inspect.Type) -> Any:
    """The value of a type that stands for null; null itself where the type has it."""
    match kind:
        case inspect.Metadata():
            return _zero_value_of(kind.type)
        case inspect.UnionType():
            return (
                None
                if any(isinstance(member, inspect.NoneType) for member in kind.types)
                else _zero_value_of(kind.types[0])
            )
        case inspect.StrType():
            return ""
        case inspect.BoolType():
            return False
        case inspect.IntType() | inspect.FloatType():
            return 0
        case inspect.StructType() | inspect.DictType():
            return {}
        case inspect.ListType() | inspect.VarTupleType():
            return []
    return None
