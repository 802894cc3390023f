"""The sans-IO forms: any split of bytes gives the same events."""

import re
from typing import Annotated

import msgspec
import pytest
from hypothesis import given
from hypothesis import strategies as st

from api.errors import InvalidArgument
from api.types.since import since, until
from api.wire import filters, stdcopy, versions
from api.wire.pruning import Pruning

NEWEST = versions.format_version(versions.NEWEST)

frames = st.lists(st.tuples(st.integers(0, 2), st.binary(max_size=300)), max_size=8)


@pytest.mark.promise("containers.attach.b15")
@given(frames, st.lists(st.integers(1, 20)))
def test_frames_survive_any_split(pieces: list[tuple[int, bytes]], cuts: list[int]) -> None:
    wire = b"".join(stdcopy.encode_frame(stream, data) for stream, data in pieces)
    deframer = stdcopy.Deframer()
    found = []
    at = 0
    for cut in [*cuts, len(wire)]:
        found += deframer.receive_data(wire[at : at + cut])
        at += cut
    assert found == pieces


@pytest.mark.promise("containers.attach.b11", "containers.attach.b13", "containers.attach.b14")
def test_a_frame_head_is_eight_bytes_with_a_big_endian_length() -> None:
    assert stdcopy.encode_frame(2, b"x" * 258) == b"\x02\x00\x00\x00\x00\x00\x01\x02" + b"x" * 258


def test_a_broken_frame_head_is_refused() -> None:
    with pytest.raises(ValueError, match="not a stream frame"):
        list(stdcopy.Deframer().receive_data(b"HTTP/1.1"))


def test_filters_come_in_two_forms() -> None:
    assert filters.parse('{"type":{"custom":true,"builtin":false},"name":["a","b"]}') == {
        "type": ["custom", "builtin"],
        "name": ["a", "b"],
    }


def test_a_switch_that_is_off_does_not_widen_a_prune() -> None:
    assert filters.parse('{"all":{"true":false},"dangling":{"false":false,"true":true}}') == {
        "all": [],
        "dangling": ["true"],
    }


def test_null_is_no_filter() -> None:
    assert filters.parse("null") == {}
    assert filters.parse('{"name": null, "label": ["a"]}') == {"name": [], "label": ["a"]}


def test_a_prune_until_the_time_0_takes_nothing() -> None:
    """Not all: only with a unit, 0 is a duration."""
    now_ns = 2 * 10**18
    assert not Pruning.parse({"until": ["0"]}, now_ns).takes(10**18, {})
    assert Pruning.parse({"until": ["0s"]}, now_ns).takes(10**18, {})


@pytest.mark.parametrize("text", ["[]", "{", '{"a": 1}', '{"a": [1]}'])
def test_malformed_filters_are_refused(text: str) -> None:
    with pytest.raises(InvalidArgument, match="invalid filter"):
        filters.parse(text)


def test_an_unknown_filter_is_named() -> None:
    with pytest.raises(InvalidArgument, match="invalid filter 'colour'"):
        filters.parse('{"colour": ["red"]}', {"name"})


@pytest.mark.parametrize(
    ("values", "found"),
    [
        ([], None),
        (["1"], True),
        (["false", "0"], False),
        (["0", "x"], False),
        (["0", "true"], "[0 true]"),
        (["TRUE"], "[TRUE]"),
    ],
)
def test_a_boolean_filter_has_one_value(values: list[str], found: bool | str | None) -> None:
    if isinstance(found, str):
        with pytest.raises(InvalidArgument, match=re.escape(f"invalid filter 'dangling={found}'")):
            filters.boolean_filter({"dangling": values}, "dangling")
    else:
        assert filters.boolean_filter({"dangling": values}, "dangling") is found


def test_label_filters_match_keys_and_values() -> None:
    labels = {"a": "1", "b": ""}
    assert filters.matches_labels(["a", "b"], labels)
    assert filters.matches_labels(["a=1", "b="], labels)
    assert not filters.matches_labels(["a=2"], labels)
    assert not filters.matches_labels(["a", "c"], labels)


@pytest.mark.promise("general.version-prefix.b1", "general.version-prefix.b2")
def test_the_version_prefix_is_split_from_the_path() -> None:
    assert versions.split("/v1.24/info") == ((1, 24), "/info")
    assert versions.split("/info") == (None, "/info")
    assert versions.split("/volumes/v1.24") == (None, "/volumes/v1.24")


@pytest.mark.parametrize(
    ("path", "message"),
    [
        ("/v1.99/info", f"client version 1.99 is too new. Maximum supported API version is {NEWEST}"),
        (
            "/v1.18/info",
            "client version 1.18 is too old. Minimum supported API version is 1.24, "
            "please upgrade your client to a newer version",
        ),
    ],
)
def test_unsupported_api_versions_are_refused(path: str, message: str) -> None:
    with pytest.raises(InvalidArgument) as caught:
        versions.split(path)
    assert caught.value.message == message


class Inner(msgspec.Struct):
    kept: int = 0
    new: Annotated[int, since("1.30")] = 1
    gone: Annotated[int, until("1.30")] = 2


class Outer(msgspec.Struct):
    one: Inner | None = None
    many: list[Inner] = []
    named: dict[str, Inner | None] = {}
    added: Annotated[int | msgspec.UnsetType, since("1.25", until="1.42")] = 3


def test_nested_responses_are_converted_to_older_api_versions() -> None:
    whole = Outer(one=Inner(), many=[Inner()], named={"new": Inner(), "none": None})
    old, new = {"kept": 0, "gone": 2}, {"kept": 0, "new": 1}
    for version, inner, added in (((1, 24), old, {}), ((1, 29), old, {"added": 3}), ((1, 30), new, {"added": 3})):
        plain = {"one": inner, "many": [inner], "named": {"new": inner, "none": None}} | added
        assert versions.turned_down(whole, version) == plain
        assert versions.turned_down([whole], version) == [plain]
    assert versions.turned_down(Outer(), (1, 44)) == {"one": None, "many": [], "named": {}}


def test_a_path_without_a_version_gets_the_newest_and_keeps_the_oldest() -> None:
    shown = msgspec.json.encode(versions.turned_down(Inner(), None))
    assert "gone" in shown.decode()
    assert ("new" in shown.decode()) == (versions.NEWEST >= (1, 30))


def test_fields_that_no_api_version_changed_are_not_converted() -> None:
    same = [msgspec.defstruct("Plain", ["a"])(1)]
    assert versions.turned_down(same, (1, 24)) == same
