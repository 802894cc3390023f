"""`--call=outline` and `--call=targets`: what buildx is told of a Dockerfile."""

import json
from typing import Any

import pytest

from api.errors import InvalidArgument
from api.types.build import BuildFailed, BuildRequest
from worker.engine.buildkit.messages import SourceInfo
from worker.engine.buildkit.subrequests.outline import build_outline, list_targets

TEXT = b"""ARG VERSION=1
# tool has the compiler
FROM --platform=$BUILDPLATFORM busybox AS tool
# FLAGS for the compiler
# and more of them
ARG FLAGS="-O2 -g" VERSION TARGETARCH
RUN --mount=type=secret,id=key,required=true --mount=type=cache,target=/c true
FROM scratch AS unneeded
ARG OTHER
FROM busybox
ARG VERSION NAME=v$VERSION FULL=$NAME-x
ARG GIVEN
RUN --mount=type=ssh --mount=type=secret,id=token true
COPY --from=tool / /
"""


def decode_result(result: dict[str, bytes]) -> dict[str, Any]:
    found: dict[str, Any] = json.loads(result["result.json"])
    assert (result["version"], len(found.pop("sources"))) == (b"1.0.0", 1)
    return found


def lines(entries: list[dict[str, Any]]) -> list[tuple[Any, ...]]:
    return [
        (entry["location"]["ranges"][0]["start"]["line"], *(value for key, value in entry.items() if key != "location"))
        for entry in entries
    ]


def test_the_outline_lists_targets() -> None:
    result = list_targets(SourceInfo(data=TEXT), BuildRequest(target="tool"))
    assert lines(decode_result(result)["targets"]) == [
        (3, "tool", "has the compiler", "busybox", "$BUILDPLATFORM"),
        (8, "unneeded", "scratch"),
        (10, True, "busybox"),
    ]
    assert [line.split() for line in result["result.txt"].decode().splitlines()] == [
        ["TARGET", "DESCRIPTION"], ["tool", "has", "the", "compiler"], ["unneeded"], ["(default)"],
    ]  # fmt: skip


def test_the_outline_lists_the_inputs_of_a_target() -> None:
    result = build_outline(SourceInfo(data=TEXT), BuildRequest(build_args={"GIVEN": "yes"}))
    found = decode_result(result)
    assert lines(found["args"]) == [
        (6, "FLAGS", "for the compiler", "-O2 -g"), (11, "VERSION", "1"), (11, "NAME", "v1"), (11, "FULL", "v1-x"),
        (12, "GIVEN", "yes"),
    ]  # fmt: skip
    assert lines(found["secrets"]) == [(7, "key", True), (13, "token")]
    assert lines(found["ssh"]) == [(13, "default")]
    assert "name" not in found
    assert b"\nkey      true" in result["result.txt"]
    assert decode_result(build_outline(SourceInfo(data=TEXT), BuildRequest(target="unneeded")))["name"] == "unneeded"


def test_outline_of_an_invalid_dockerfile() -> None:
    for answer in (build_outline, list_targets):
        with pytest.raises(BuildFailed) as caught:
            answer(SourceInfo(data=b"FROM busybox\nODD\n"), BuildRequest())
        assert caught.value.first == 2
    with pytest.raises(InvalidArgument, match="could not be found"):
        build_outline(SourceInfo(data=TEXT), BuildRequest(target="nope"))
