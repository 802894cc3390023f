"""Decodes into a type with msgspec, safely in any thread. All decoding with a type goes through this module.

msgspec analyzes a struct when it is first decoded, and stores the result in the class before the result is complete.
The analysis runs Python code, so another thread can run meanwhile. If that thread decodes the same struct, or one that
contains it, the process ends with a segmentation fault. So types are analyzed under one lock. Decoding needs no lock.

The functions raise what msgspec raises.
"""

import threading
from functools import cache
from typing import Any, overload

import msgspec

_analysis = threading.RLock()
"""Reentrant, because the garbage collector can run any code during an analysis."""


@overload
def from_json[T](data: bytes | bytearray | memoryview | str, kind: type[T]) -> T: ...
@overload
def from_json(data: bytes | bytearray | memoryview | str, kind: Any) -> Any: ...
def from_json(data: bytes | bytearray | memoryview | str, kind: Any) -> Any:
    return json_decoder(kind).decode(data)


@overload
def from_msgpack[T](data: bytes | bytearray | memoryview, kind: type[T]) -> T: ...
@overload
def from_msgpack(data: bytes | bytearray | memoryview, kind: Any) -> Any: ...
def from_msgpack(data: bytes | bytearray | memoryview, kind: Any) -> Any:
    return msgpack_decoder(kind).decode(data)


@overload
def convert[T](value: object, kind: type[T], *, strict: bool = True, from_attributes: bool = False) -> T: ...
@overload
def convert(value: object, kind: Any, *, strict: bool = True, from_attributes: bool = False) -> Any: ...
def convert(value: object, kind: Any, *, strict: bool = True, from_attributes: bool = False) -> Any:
    """As `msgspec.convert`."""
    # The analysis of a generic struct is stored in the alias. `kind` may be an equal alias that does not have it.
    analyzed = msgpack_decoder(kind).type
    return msgspec.convert(value, analyzed, strict=strict, from_attributes=from_attributes)


@overload
def json_decoder[T](kind: type[T]) -> msgspec.json.Decoder[T]: ...
@overload
def json_decoder(kind: Any) -> msgspec.json.Decoder[Any]: ...
def json_decoder(kind: Any) -> msgspec.json.Decoder[Any]:
    return _make_decoder(msgspec.json.Decoder, kind)  # type: ignore[no-any-return]


@overload
def msgpack_decoder[T](kind: type[T]) -> msgspec.msgpack.Decoder[T]: ...
@overload
def msgpack_decoder(kind: Any) -> msgspec.msgpack.Decoder[Any]: ...
def msgpack_decoder(kind: Any) -> msgspec.msgpack.Decoder[Any]:
    return _make_decoder(msgspec.msgpack.Decoder, kind)  # type: ignore[no-any-return]


@cache
def _make_decoder(decoder_class: Any, kind: Any) -> Any:
    """A decoder analyzes its type, and all types in it, when it is made."""
    with _analysis:
        return decoder_class(kind)
