"""What buildx says of a build, as a request: what is offered, and what is refused by name."""

import json

import pytest

from api.errors import InvalidArgument, NotSupported, ShoalError
from api.types.build import BuildRequest
from api.types.container import Ulimit
from worker.engine.builder.contexts import named_context
from worker.engine.buildkit.llb import definition_of, image_of
from worker.engine.buildkit.messages import Definition
from worker.engine.buildkit.options import FRONTEND, GATEWAY, check, is_built_in, read
from worker.engine.images.platforms import parse_platform


@pytest.mark.parametrize(
    ("syntax", "known"),
    [
        ("docker/dockerfile", True),
        ("docker/dockerfile:1", True),
        ("docker.io/docker/dockerfile:1.7-labs", True),
        ("docker/dockerfile-upstream:master", True),
        ("docker/dockerfile:1@sha256:" + "a" * 64, True),
        ("docker/dockerfile:1 and options", True),
        ("somebody/dockerfile:1", False),
        ("near.example:5000/docker/dockerfile", False),
        ("docker/dockerfilex", False),
        ("", False),
    ],
)
def test_which_syntax_is_built_in(syntax: str, known: bool) -> None:
    assert is_built_in(syntax) is known


def test_sources_of_context_and_dockerfile_are_parsed() -> None:
    def locations(**options: str) -> tuple[str, str]:
        found = read(FRONTEND, options, {}).locations
        return found["context"], found["dockerfile"]

    assert locations() == ("context", "dockerfile")
    assert locations(context="https://x/y.git") == ("https://x/y.git", "https://x/y.git")
    assert locations(context="https://x/y.git", dockerfilekey="dockerfile") == ("https://x/y.git", "dockerfile")


def test_named_contexts_are_parsed() -> None:
    options = {
        "context:image": "docker-image://busybox:1",
        "context:files": "local:files-1",
        "context:web": "https://x/y.git",
        "context:built::linux/amd64": "input:0-base",
    }
    asked = read(FRONTEND, options, {"0-base": "sha256:1"})
    assert asked.contexts == {"image": "busybox:1", "files": "", "web": "", "built": "sha256:1"}
    assert (asked.locations["files"], asked.locations["web"]) == ("files-1", "https://x/y.git")


def test_build_options_for_several_platforms() -> None:
    options = {
        "platform": "linux/amd64,linux/arm64",
        "context:built::linux/amd64": "input:a",
        "context:built::linux/arm64": "input:b",
    }
    asked = read(FRONTEND, options, {"a": "sha256:1", "b": "sha256:2"})
    assert (asked.platform, asked.platforms) == ("", ["linux/amd64", "linux/arm64"])
    for platform, image in (("linux/amd64", "sha256:1"), ("linux/arm64", "sha256:2")):
        found = named_context(asked.contexts, "built", parse_platform(platform))
        assert found is not None
        assert found.image == image
    assert read(FRONTEND, {"platform": "linux/arm64"}, {}).platform == "linux/arm64"


def test_build_options_for_caches() -> None:
    kinds = {
        "registry": {"ref": "user/app"},
        "gha": {"scope": "a"},
        "s3": {},
        "local": {"src": "cache", "digest": "sha256:1"},
    }
    text = json.dumps([{"Type": kind, "Attrs": attributes} for kind, attributes in kinds.items()])
    asked = read(FRONTEND, {"cache-imports": text}, {})
    assert (asked.cache_from, asked.unusable_caches) == (["user/app"], ["s3"])
    assert asked.service_caches == [{"scope": "a"}]
    assert asked.client_caches == {"cache": "sha256:1"}


@pytest.mark.parametrize(
    ("options", "kind"),
    [
        ({"requestid": "frontend.outline"}, NotSupported),
        ({"build-arg:BUILDKIT_SYNTAX": "some/frontend"}, NotSupported),
        ({"context:x": "oci-layout://x"}, InvalidArgument),
        ({"context:x": "odd"}, NotSupported),
        ({"context:x": "input:absent"}, InvalidArgument),
        ({"context:dockerfile": "local:x"}, InvalidArgument),
        ({"cache-imports": "{"}, InvalidArgument),
        ({"cache-imports": "[1]"}, InvalidArgument),
        ({"add-hosts": "far"}, InvalidArgument),
        ({"ulimit": "nofile"}, InvalidArgument),
        ({"shm-size": "many"}, InvalidArgument),
        ({"force-network-mode": "bridge"}, InvalidArgument),
    ],
)
def test_invalid_build_options_are_refused(options: dict[str, str], kind: type[ShoalError]) -> None:
    with pytest.raises(kind):
        read(FRONTEND, options, {})


@pytest.mark.parametrize(
    ("request_", "kind"),
    [
        (BuildRequest(extra_hosts=["far"]), InvalidArgument),
        (BuildRequest(extra_hosts=["far:"]), InvalidArgument),
        (BuildRequest(ulimits=[Ulimit(name="nofile", soft=-2)]), InvalidArgument),
        (BuildRequest(network_mode="bridge"), InvalidArgument),
        (BuildRequest(platform="linux/amd64,linux/arm64"), NotSupported),
        (BuildRequest(build_args={"BUILDKIT_SYNTAX": "some/frontend"}), NotSupported),
    ],
)
def test_invalid_build_queries_are_refused(request_: BuildRequest, kind: type[ShoalError]) -> None:
    """`POST /build` with `version=2` brings wishes as values, not as options."""
    with pytest.raises(kind):
        check(request_)


def test_build_options_for_frontends() -> None:
    assert read(GATEWAY, {"source": "docker/dockerfile:1"}, {}).dockerfile == ""
    for frontend, options in ((GATEWAY, {"source": "some/frontend"}), (GATEWAY, {}), ("other.v0", {}), ("", {})):
        with pytest.raises(NotSupported):
            read(frontend, options, {})


def test_an_image_id_survives_a_round_trip_through_llb() -> None:
    graph = definition_of("sha256:1")
    assert len(graph.ops) == len(graph.metadata) == 2
    assert image_of(graph) == "sha256:1"
    for other in (Definition(), Definition(ops=[b"\xff", b""])):
        with pytest.raises(NotSupported):
            image_of(other)
