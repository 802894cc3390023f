"""The comparison with pinned names accepts renames in Python, and reports every change of the encoded form."""

import enum
from typing import Literal

import msgspec
import pytest

from tests.wirenames.schema import compare

State = enum.StrEnum("State", ["up", "down"])


def struct(name, *fields, **options):
    return msgspec.defstruct(name, fields, **options)


def roots(**changes):
    types = {
        "inner": struct("Inner", ("gate", str, ""), namespace={"level": {"gate": 1}}),
        "pair": struct("Pair", ("first", int), ("second", str), array_like=True),
        "event": struct("Start", tag=True) | struct("Stop", tag=True),
        "state": State,
        "mode": Literal["a", "b"],
    }
    types["again"] = types["inner"]
    return {"table things": struct("Outer", *(types | changes).items())}


PINNED = compare(roots(), set()).lines
LEVEL = {"level": {"gate": 1}}


def test_renaming_python_identifiers_keeps_the_wire_schema():
    field = ("ingress", str, msgspec.field(default="", name="gate"))
    renamed = struct("Renamed", field, namespace={"level": {"ingress": 1}})
    found = compare(
        roots(
            inner=renamed,
            again=renamed,
            pair=struct("Tuple", ("left", int), ("right", str), array_like=True),
            event=struct("Begin", tag="Start") | struct("End", tag="Stop"),
            state=enum.StrEnum("Status", {"READY": "up", "LOST": "down"}),
        ),
        PINNED,
    )
    assert (found.missing, found.lines) == (set(), PINNED)


def test_optional_additions_only_add_lines():
    inner = struct("Inner", ("gate", str, ""), ("new", State | None, None), namespace=LEVEL)
    found = compare(roots(inner=inner, again=inner, mode=Literal["a", "b", "c"]), PINNED)
    assert not found.missing
    assert found.lines - PINNED == {"@Inner .new: @State | null = null", "@Outer .mode can be 'c'"}


@pytest.mark.parametrize(
    ("change", "reported"),
    [
        ({"inner": struct("Inner", ("ingress", str, ""), namespace=LEVEL)}, '@Inner .gate: str = ""'),
        ({"again": struct("Copy")}, '@Inner .gate: str = ""'),
        ({"inner": struct("Inner", ("gate", bytes, b""), namespace=LEVEL)}, '@Inner .gate: str = ""'),
        ({"inner": struct("Inner", ("gate", str, "x"), namespace=LEVEL)}, '@Inner .gate: str = ""'),
        ({"inner": struct("Inner", ("gate", str, ""))}, "@Inner level of .gate: 1"),
        ({"inner": struct("Inner", ("new", int), ("gate", str, ""), namespace=LEVEL)}, "@Inner requires: nothing"),
        ({"pair": struct("Pair", ("second", str), ("first", int), array_like=True)}, "@Pair [0]: int"),
        ({"pair": struct("Pair", ("first", int), ("second", str))}, "@Pair [0]: int"),
        ({"event": struct("Begin", tag=True) | struct("Stop", tag=True)}, "@Outer .event with type=Start: @Start"),
        ({"state": enum.StrEnum("State", ["ready", "down"])}, "@State can be 'up'"),
        ({"mode": Literal["a", "c"]}, "@Outer .mode can be 'b'"),
    ],
)
def test_a_change_of_the_encoded_form_is_reported(change, reported):
    assert reported in compare(roots(**change), PINNED).missing


def test_a_renamed_root_is_reported():
    assert "root table things: @Outer" in compare({"table items": roots()["table things"]}, PINNED).missing
