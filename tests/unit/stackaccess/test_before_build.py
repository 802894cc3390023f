"""A stack's certificate learns the grants that a file lacks in one refusal, and refusals name what the user did."""

import shlex
import subprocess

import msgspec
import pytest

from api.errors import Forbidden
from api.rules.access.grants import Need, Scope
from api.server.http import Route
from api.types.stacks import ONE_OFF_LABEL
from cli.swarm.access import gitexclude
from cli.swarm.deploy.checks.grants import planned_build
from tests.unit.stackaccess.world import container, deep_merge, named_spec, spec, world_in

pytestmark = pytest.mark.virtual_time
CHECK = "/swarm/stacks/shop/grant-check"
SITE = {"Labels": {"shoal.http.host": "a.test,b.test", "shoal.http.port": "80"}}
PORT = {"EndpointSpec": {"Ports": [{"TargetPort": 80, "PublishedPort": 8080}]}}
DOCKERFILE = """\
ARG BASE=unused.test/base
FROM unused.test/tests AS tests
FROM $BASE AS build
ADD https://files.test/a.tgz /
FROM busybox AS final
COPY --from=build /a /a
COPY --from=tools.test/tool /b /b
COPY --from=replaced.test/c /c /c
FROM unused.test/debug
"""


def build(image, **keys):
    return msgspec.to_builtins(planned_build(image, keys, {}))


async def test_one_refusal_has_the_grants_of_builds_services_and_networks(tmp_path):
    (tmp_path / "Dockerfile").write_text(DOCKERFILE)
    keys = {"target": "final", "args": {"BASE": "base.test/python"}, "additional_contexts": {"replaced.test/c": "."}}
    body = {
        "Services": [spec("shop_new", deep_merge(SITE | PORT, container(Image="myblog")))],
        "Networks": [named_spec("shop_new") | {"Driver": "overlay", "IPAM": {"Config": [{"Subnet": "10.9.0.0/24"}]}}],
        "Builds": [build("myblog", context=str(tmp_path), **keys)],
    }
    async with world_in(tmp_path) as world:
        status, _, response = await world.ci("POST", CHECK, body)
        assert status == 403
        assert "another stack" not in response["message"], "no stack uses that tag"
        grants = shlex.split(response["message"].partition("shoal access allow ci ")[2])
        assert grants == [
            *("download:files.test", "host:a.test", "host:b.test", "network-option:subnet=10.9.0.0/24", "port:8080"),
            *("registry:base.test", "registry:tools.test", "tag:myblog"),
        ]
        await world.ok(world.admin, "POST", CHECK, body)
        await world.allow(*grants)
        await world.ok(world.ci, "POST", CHECK, body)
        await world.refuses("POST", CHECK, {"Builds": [build("blog-web")]}, saying="tag:blog-web may belong")


async def test_running_settings_and_invalid_dockerfiles_need_no_grant(tmp_path):
    builds = [build("shop-web", dockerfile_inline=text) for text in ("FROM busybox", "FROM", "FROM $A\nFROM scratch")]
    builds.append(build("shop-web", context="https://git.test/a.git"))
    async with world_in(tmp_path) as world:
        await world.ok(world.admin, "POST", world.update(), spec(change=PORT))
        await world.ok(world.ci, "POST", CHECK, {"Services": [spec(change=PORT)], "Builds": builds})


async def test_a_refusal_names_the_command_instead_of_a_path_or_an_id(tmp_path):
    paths = ["/containers/{name}/exec", "/swarm/http"]
    routes = [*(Route("POST", path, None) for path in paths), Route("GET", "/swarm/logs", None)]
    async with world_in(tmp_path, routes) as world:
        await world.refuses("POST", "/containers/a/exec", saying="Use shoal exec")
        await world.refuses("POST", "/swarm/http", saying="allows the HTTP proxy's routes")
        blog = world.manager.store.view().service_named("blog_web")
        await world.refuses("GET", f"/swarm/logs?services={blog.id}", saying="allows the service blog_web")
        one_off = spec("shop_run", {"Labels": {ONE_OFF_LABEL: "True"}} | container(WaitForAttach=True))
        await world.refuses("POST", "/services/create", one_off, saying="shoal run")


def message_for(*grants):
    with pytest.raises(Forbidden) as refused:
        Scope("ci", "shop").require("stack shop", map(Need, grants))
    return refused.value.message


def test_a_refusal_says_which_grant_is_a_risk():
    assert "needs 2 grants. The grant bind:/ equals root on the nodes. " in message_for("bind:/", "port:80")
    assert "Another stack has a.test. " in message_for("shared-host:a.test")
    assert message_for("port:80") == (
        "access denied: stack shop needs a grant. An administrator can run: shoal access allow ci port:80"
    )


def test_git_does_not_add_the_file_with_the_private_key(tmp_path):
    def git(*words):
        return subprocess.run(["git", *words], cwd=tmp_path, check=True, capture_output=True, text=True).stdout

    key = tmp_path / "a [b]" / "ci.dockercontext"
    key.parent.mkdir()
    key.touch()
    (key.parent / "other").touch()
    assert not gitexclude.exclude(key), "there is no repository"
    git("init")
    assert gitexclude.exclude(key)
    assert not gitexclude.exclude(key), "it is listed once"
    git("add", ".")
    assert git("ls-files") == "a [b]/other\n"
