"""One query of a build, as the classic builder and as BuildKit read it."""

from urllib.parse import urlencode

import pytest
from aiohttp.test_utils import make_mocked_request

from api.server.requestkeys import VERSION
from api.server.routers.build import build_request, parse_buildkit_request
from api.types.build import BuildLimits, BuildRequest
from api.types.container import Ulimit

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


@pytest.mark.parametrize("logins", ["null", "{}", "eyJ1c2VybmFtZSI6InUifQ=="])
def test_json_in_a_build_is_read_as_by_dockerd(logins: str) -> None:
    query = urlencode({"labels": '{"a": null}', "ulimits": '[{"name": "nofile", "soft": 1, "hard": 2}]'})
    request = make_mocked_request("POST", f"/build?{query}", {"X-Registry-Config": logins})
    request[VERSION] = None
    parsed = build_request(request)
    assert (parsed.labels, parsed.ulimits, parsed.auths) == ({"a": ""}, [Ulimit(name="nofile", soft=1, hard=2)], {})
