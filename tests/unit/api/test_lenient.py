"""What clients send and mean."""

from typing import Annotated, ClassVar

import msgspec
import pytest

from api.types.lenient import UnknownKey, decode
from api.types.secret import SecretBody
from api.types.since import since
from api.types.swarm import ServiceSpec


class Inner(msgspec.Struct, rename="pascal"):
    size: int = 0


class Outer(msgspec.Struct, rename="pascal"):
    inner: Inner | None = None
    labels: dict[str, str] = {}
    many: list[Inner] = []
    named: dict[str, Inner] = {}


def test_field_names_are_case_insensitive() -> None:
    text = b'{"inner": {"SIZE": 1}, "MANY": [{"size": 2}], "named": {"Key": {"siZe": 3}}}'
    assert decode(text, Outer) == Outer(inner=Inner(1), many=[Inner(2)], named={"Key": Inner(3)})


def test_map_keys_keep_their_case() -> None:
    assert decode(b'{"Labels": {"size": "a", "Size": "b"}}', Outer).labels == {"size": "a", "Size": "b"}


@pytest.mark.parametrize("text", [b'{"Size": 1, "size": 2}', b'{"size": 2, "Size": 1}'])
def test_a_field_name_with_the_exact_case_wins(text: bytes) -> None:
    assert decode(text, Inner) == Inner(1)


def test_unknown_keys_and_nulls_are_ignored() -> None:
    assert decode(b'{"inner": null, "Labels": null, "colour": 1}', Outer) == Outer()


def test_null_in_a_map_or_a_list_is_an_empty_value() -> None:
    """A volume that a client names so, `{"/data": null}`, is one."""
    text = b'{"named": {"/data": null}, "labels": {"a": null}, "many": [null, {"size": null}], "inner": {"size": null}}'
    assert decode(text, Outer) == Outer(Inner(), {"a": ""}, [Inner(), Inner()], {"/data": Inner()})


@pytest.mark.parametrize("text", [b'{"size": "x"}', b'{"Size": "x"}'])
def test_a_wrong_type_is_named(text: bytes) -> None:
    with pytest.raises(msgspec.ValidationError, match="Size"):
        decode(text, Inner)


def test_modes_as_docker_py_sends_them() -> None:
    mode = decode(b'{"Mode": {"global": {}}}', ServiceSpec).mode
    assert mode.global_ is not None
    replicated = decode(b'{"Mode": {"replicated": {"Replicas": 2}}}', ServiceSpec).mode.replicated
    assert replicated is not None
    assert replicated.replicas == 2


class Request(msgspec.Struct, rename="pascal"):
    unserved: ClassVar[dict[str, tuple[object, ...]]] = {"Gpu": ("none",)}

    any: Annotated[int, since("1.30")] = 0
    gated: Annotated[int, since("1.40", gated=True)] = 0


def test_unknown_keys_are_reported_and_those_that_matter_are_marked() -> None:
    unknown: list[UnknownKey] = []
    decode(b'{"Odd": 1, "GPU": "all"}', Request, unknown)
    assert unknown == [UnknownKey("Odd", False), UnknownKey("GPU", True)]
    for text in (b'{"Gpu": null}', b'{"Gpu": "none"}', b'{"Gpu": {"a": 0, "b": []}}'):
        unknown = []
        decode(text, Request, unknown)
        assert unknown == [UnknownKey("Gpu", False)]


def test_a_newer_field_is_ignored_at_an_older_api_version() -> None:
    unknown: list[UnknownKey] = []
    text = b'{"Any": 1, "gated": 2}'
    assert decode(text, Request, unknown, (1, 24)) == Request(any=1)
    assert unknown == [UnknownKey("Gated", False)]
    assert decode(text, Request, version=(1, 40)) == decode(text, Request) == Request(any=1, gated=2)


@pytest.mark.parametrize("data", [b'"aGk="', b"[104, 105]", rb'"aG\r\nk=\n"'])
def test_bytes_are_base64_or_an_array(data: bytes) -> None:
    assert decode(b'{"Data": %b}' % data, SecretBody).data == b"hi"


@pytest.mark.parametrize("data", [b'"a"', b"[256]", b"[-1]", b"[true]", b'["a"]'])
def test_other_values_are_no_bytes(data: bytes) -> None:
    with pytest.raises(msgspec.ValidationError, match="Data"):
        decode(b'{"Data": %b}' % data, SecretBody)
