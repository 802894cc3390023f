"""One query of a build, as the classic builder and as BuildKit read it."""

from __future__ import annotations

from api.server.routers.build import parse_buildkit_request
from api.types.build import BuildLimits, BuildRequest

CLASSIC = BuildRequest(
    build_args={"A": "1", "FROM_ENVIRONMENT": None},
    cache_from=["one, two", "three"],
    force_remove=False,
    remove=False,
    limits=BuildLimits(memory=1 << 30),
    network_mode="default",
    host_network=True,
    tags=["made"],
)


def test_a_build_with_a_session() -> None:
    asked = parse_buildkit_request(CLASSIC)
    assert asked == BuildRequest(
        locations={"context": "context", "dockerfile": "dockerfile"},
        build_args={"A": "1"},
        cache_from=["one", "two", "three"],
        tags=["made"],
    )


def test_the_source_of_a_builds_files() -> None:
    for remote, place in (("client-session", "context"), ("https://x/y.git", "https://x/y.git")):
        assert parse_buildkit_request(BuildRequest(locations={"context": remote})).locations["context"] == place
