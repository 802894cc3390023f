"""Protocol Buffers' wire format for msgspec structs. The field numbers are in the annotations. Pure.

    class Stat(Message):
        path: Annotated[str, 1] = ""

Unknown fields are skipped, because newer versions of the protocol add fields. File names are bytes, so text that is not
UTF-8 is decoded like `os.fsdecode` does.
"""

import types
import typing
from collections.abc import Callable, Iterator
from functools import cache
from typing import Any, NamedTuple

import msgspec

from api.errors import InvalidArgument

_VARINT, _FIXED64, _BYTES, _FIXED32 = 0, 1, 2, 5
_MASK = (1 << 64) - 1
_TEXT = ("utf-8", "surrogateescape")


class Message(msgspec.Struct, kw_only=True):
    """Every field has a default. A field with its default value is not sent."""


class _Kind(NamedTuple):
    """The wire format of one type."""

    wire: int
    write: Callable[[Any], bytes]
    """Returns the encoded value without its length."""
    read: Callable[[Any], Any]


class _Field(NamedTuple):
    name: str
    number: int
    kind: _Kind
    many: bool
    key: _Kind | None
    """Of a map."""


def encode(message: Message) -> bytes:
    out = bytearray()
    for name, number, kind, many, key in _fields_of(type(message)):
        value = getattr(message, name)
        if value is None or (not value and not isinstance(value, Message)):
            continue
        if key is not None:
            for element, its in value.items():
                _append_field(out, number, _BYTES, _encode_field(1, key, element) + _encode_field(2, kind, its))
        elif not many:
            _append_field(out, number, kind.wire, kind.write(value))
        elif kind.wire == _VARINT:
            _append_field(out, number, _BYTES, b"".join(map(kind.write, value)))
        else:
            for element in value:
                _append_field(out, number, kind.wire, kind.write(element))
    return bytes(out)


def decode[M: Message](kind: type[M], data: bytes) -> M:
    """Decode a message. Raises InvalidArgument for invalid data."""
    try:
        return _decode_message(kind, data)
    except (IndexError, ValueError) as error:
        raise InvalidArgument(f"invalid {kind.__name__}: {error}") from None


def _decode_message[M: Message](cls: type[M], data: bytes) -> M:
    """Decode a message. Plain fields are decoded in this function for speed: a build context has tens of thousands of
    small messages."""
    plain, at, end = _plain_field_decoders(cls), 0, len(data)
    values: dict[str, Any] = {}
    try:
        while at < end:
            name, read = plain[data[at]]
            value: Any = data[at + 1]
            at += 2
            if value > 0x7F:
                value, at = _decode_varint(data, at - 1)
            if read is None:
                values[name] = value if value >> 63 == 0 else _to_signed(value)
                continue
            if at + value > end:
                raise ValueError("the message is truncated")
            values[name] = read(data[at : at + value])
            at += value
    except KeyError:
        _decode_rest(cls, data[at:], values)
    return cls(**values)


def _decode_rest[M: Message](cls: type[M], data: bytes, values: dict[str, Any]) -> None:
    """Decode all other kinds of fields."""
    known = _fields_by_number(cls)
    for number, wire, value in _iter_raw_fields(data):
        field = known.get(number)
        if field is None:
            continue
        name, _, kind, many, key = field
        if key is not None:
            parts = {number: raw for number, _, raw in _iter_raw_fields(_check_wire_type(_BYTES, wire, value))}
            map_key = key.read(parts.get(1, 0 if key.wire == _VARINT else b""))
            values.setdefault(name, {})[map_key] = kind.read(parts.get(2, 0 if kind.wire == _VARINT else b""))
        elif not many:
            values[name] = kind.read(_check_wire_type(kind.wire, wire, value))
        elif kind.wire == _VARINT and wire == _BYTES:
            values.setdefault(name, []).extend(map(kind.read, _decode_packed(value)))
        else:
            values.setdefault(name, []).append(kind.read(_check_wire_type(kind.wire, wire, value)))


def _check_wire_type(wanted: int, wire: int, value: Any) -> Any:
    if wire != wanted:
        raise ValueError("a field has the wrong wire type")
    return value


def _iter_raw_fields(data: bytes) -> Iterator[tuple[int, int, Any]]:
    """Number, wire type and raw value of each field."""
    at, end = 0, len(data)
    while at < end:
        tag, at = _decode_varint(data, at)
        wire = tag & 7
        if wire == _VARINT:
            value, at = _decode_varint(data, at)
            yield tag >> 3, wire, value
            continue
        if wire == _BYTES:
            length, at = _decode_varint(data, at)
        elif wire in (_FIXED64, _FIXED32):
            length = 8 if wire == _FIXED64 else 4
        else:
            raise ValueError(f"wire type {wire}")
        if at + length > end:
            raise ValueError("the message is truncated")
        yield tag >> 3, wire, data[at : at + length]
        at += length


def _decode_packed(data: bytes) -> Iterator[int]:
    at = 0
    while at < len(data):
        value, at = _decode_varint(data, at)
        yield value


def _decode_varint(data: bytes, at: int) -> tuple[int, int]:
    value = data[at]
    at += 1
    if value < 0x80:
        return value, at
    value &= 0x7F
    for shift in range(7, 70, 7):
        byte = data[at]
        at += 1
        value |= (byte & 0x7F) << shift
        if byte < 0x80:
            return value & _MASK, at
    raise ValueError("a number is too long")


def _encode_varint(value: int) -> bytes:
    value &= _MASK
    out = bytearray()
    while value > 0x7F:
        out.append(value & 0x7F | 0x80)
        value >>= 7
    out.append(value)
    return bytes(out)


def _encode_field(number: int, kind: _Kind, value: Any) -> bytes:
    out = bytearray()
    _append_field(out, number, kind.wire, kind.write(value))
    return bytes(out)


def _append_field(out: bytearray, number: int, wire: int, data: bytes) -> None:
    out += _encode_varint(number << 3 | wire)
    if wire == _BYTES:
        out += _encode_varint(len(data))
    out += data


def _to_signed(value: int) -> int:
    return value - (1 << 64) if value >> 63 else value


_KINDS = {
    int: _Kind(_VARINT, _encode_varint, _to_signed),
    bool: _Kind(_VARINT, _encode_varint, bool),
    bytes: _Kind(_BYTES, bytes, bytes),
    str: _Kind(_BYTES, lambda text: text.encode(*_TEXT), lambda data: data.decode(*_TEXT)),
}


def _kind_of(of: Any) -> _Kind:
    return _KINDS.get(of) or _Kind(_BYTES, encode, lambda data: _decode_message(of, data))


@cache
def _fields_of(cls: type[Message]) -> tuple[_Field, ...]:
    fields = []
    for name, annotated in typing.get_type_hints(cls, include_extras=True).items():
        of, number = typing.get_args(annotated)
        arguments = typing.get_args(of)
        match typing.get_origin(of):
            case None:
                fields.append(_Field(name, number, _kind_of(of), False, None))
            case types.UnionType:  # an optional message
                fields.append(_Field(name, number, _kind_of(arguments[0]), False, None))
            case origin if origin is list:
                fields.append(_Field(name, number, _kind_of(arguments[0]), True, None))
            case _:
                fields.append(_Field(name, number, _kind_of(arguments[1]), False, _kind_of(arguments[0])))
    return tuple(fields)


@cache
def _fields_by_number(cls: type[Message]) -> dict[int, _Field]:
    return {field.number: field for field in _fields_of(cls)}


@cache
def _plain_field_decoders(cls: type[Message]) -> dict[int, tuple[str, Callable[[Any], Any] | None]]:
    """Plain fields by their first byte: the name, and the function that decodes the value (None for a number)."""
    return {
        field.number << 3 | field.kind.wire: (field.name, None if field.kind.read is _to_signed else field.kind.read)
        for field in _fields_of(cls)
        if field.number < 16 and not field.many and field.key is None and field.kind.read is not bool
    }
