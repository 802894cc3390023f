"""The codec against Google's library, over all messages there are; and what no library would send."""

import types
import typing
from typing import Any

import pytest
from google.protobuf import descriptor_pb2, descriptor_pool, message_factory
from google.protobuf.message import Message as GoogleMessage
from hypothesis import given, settings
from hypothesis import strategies as st

from api.errors import InvalidArgument
from api.wire.protobuf import Message, decode, encode
from worker.engine.buildkit import messages, session_messages
from worker.engine.buildkit.messages import PruneRequest, StatusRequest, Vertex
from worker.engine.buildkit.session_messages import Packet, Stat

FIELD = descriptor_pb2.FieldDescriptorProto
SCALARS = {int: FIELD.TYPE_INT64, bool: FIELD.TYPE_BOOL, str: FIELD.TYPE_STRING, bytes: FIELD.TYPE_BYTES}
VALUES: dict[Any, st.SearchStrategy[Any]] = {
    int: st.integers(-(1 << 63), (1 << 63) - 1),
    bool: st.booleans(),
    str: st.text(max_size=20),
    bytes: st.binary(max_size=200),
}
KINDS = sorted(
    {
        kind
        for module in (messages, session_messages)
        for kind in vars(module).values()
        if isinstance(kind, type) and issubclass(kind, Message) and kind is not Message
    },
    key=lambda kind: kind.__name__,
)


def fields(kind: type[Message]) -> list[tuple[str, Any, int]]:
    hints = typing.get_type_hints(kind, include_extras=True)
    return [(name, *typing.get_args(annotated)) for name, annotated in hints.items()]


def single(of: Any) -> Any:
    """Of `X | None` the X."""
    return typing.get_args(of)[0] if isinstance(of, types.UnionType) else of


def google_types() -> dict[str, type[GoogleMessage]]:
    """The same messages, as Google's library makes them of a description."""
    file = descriptor_pb2.FileDescriptorProto(name="all.proto", syntax="proto3")
    for kind in KINDS:
        described = file.message_type.add(name=kind.__name__)

        def add(target: Any, name: str, number: int, of: Any, repeated: bool = False) -> None:
            label = FIELD.LABEL_REPEATED if repeated else FIELD.LABEL_OPTIONAL
            field = target.field.add(name=name, number=number, label=label)
            if of in SCALARS:
                field.type = SCALARS[of]
            else:
                field.type, field.type_name = FIELD.TYPE_MESSAGE, of if isinstance(of, str) else f".{of.__name__}"

        for name, of, number in fields(kind):
            arguments = typing.get_args(of)
            if typing.get_origin(of) is dict:
                entry = described.nested_type.add(name=name.title().replace("_", "") + "Entry")
                entry.options.map_entry = True
                add(entry, "key", 1, arguments[0])
                add(entry, "value", 2, arguments[1])
                add(described, name, number, f".{kind.__name__}.{entry.name}", True)
            elif typing.get_origin(of) is list:
                add(described, name, number, arguments[0], True)
            else:
                add(described, name, number, single(of))
    pool = descriptor_pool.DescriptorPool()
    pool.Add(file)
    return {kind.__name__: message_factory.GetMessageClass(pool.FindMessageTypeByName(kind.__name__)) for kind in KINDS}


def values(of: Any) -> st.SearchStrategy[Any]:
    arguments = typing.get_args(of)
    if typing.get_origin(of) is dict:
        return st.dictionaries(values(arguments[0]), values(arguments[1]), max_size=3)
    if typing.get_origin(of) is list:
        return st.lists(values(arguments[0]), max_size=3)
    if isinstance(of, types.UnionType):
        return st.none() | values(arguments[0])
    return VALUES[of] if of in VALUES else instances(of)


def instances(kind: type[Message]) -> st.SearchStrategy[Any]:
    return st.builds(kind, **{name: values(of) for name, of, _ in fields(kind)})


GOOGLE = google_types()


def fill(target: Any, message: Message) -> None:
    """Say the same with Google's message."""
    for name, _, _ in fields(type(message)):
        value, field = getattr(message, name), getattr(target, name)
        if value is None:
            continue
        if isinstance(value, Message):
            field.SetInParent()
            fill(field, value)
        elif isinstance(value, dict):
            for key, item in value.items():
                if isinstance(item, Message):
                    fill(field[key], item)
                else:
                    field[key] = item
        elif isinstance(value, list):
            for item in value:
                if isinstance(item, Message):
                    fill(field.add(), item)
                else:
                    field.append(item)
        else:
            setattr(target, name, value)


@settings(max_examples=300, deadline=None)
@given(st.sampled_from(KINDS).flatmap(instances))
def test_the_encoding_is_compatible_with_the_protobuf_library(message: Message) -> None:
    kind = type(message)
    google = GOOGLE[kind.__name__]()
    fill(google, message)
    assert decode(kind, google.SerializeToString()) == message
    read = GOOGLE[kind.__name__]()
    read.ParseFromString(encode(message))
    assert read == google


def test_fields_of_later_versions_are_skipped() -> None:
    later = GOOGLE["Vertex"](digest="a", name="b", cached=True, error="c").SerializeToString()
    assert decode(StatusRequest, later) == StatusRequest(ref="a")
    fixed = b"\x71" + bytes(8) + b"\x75" + bytes(4)
    assert decode(Vertex, fixed + later) == Vertex(digest="a", name="b", cached=True, error="c")


def test_names_that_are_no_utf8_come_through() -> None:
    name = b"odd\xff\xfe".decode("utf-8", "surrogateescape")
    packet = Packet(stat=Stat(path=name))
    assert b"odd\xff\xfe" in encode(packet)
    assert decode(Packet, encode(packet)) == packet


@pytest.mark.parametrize(
    "data", [b"\x0a", b"\x0a\x05ab", b"\x08" + b"\xff" * 11, b"\x0b", b"\x08\x01", b"\x12\x01a", b"\x0f"]
)
def test_malformed_messages_are_refused(data: bytes) -> None:
    with pytest.raises(InvalidArgument):
        decode(PruneRequest, data)


@given(st.binary(max_size=100))
def test_any_bytes_are_a_message_or_refused(data: bytes) -> None:
    for kind in (Packet, Vertex, messages.ControlSolve):
        try:
            decode(kind, data)
        except InvalidArgument:
            pass
