"""What real registries do beyond the specification: cookies, redirects to another login, and limits on pulls."""

import asyncio
import contextlib
import json
import os
from types import SimpleNamespace

import pytest
from aiohttp import web

from api.errors import InvalidArgument, NotFound, Upstream
from api.types.auth import AuthConfig
from tests.unit.images.archives import TestImage, digest_of, files
from tests.unit.registry.server import RegistryServer
from worker.engine.images.manifest import OCI_MANIFEST
from worker.engine.images.platforms import HOST, Platform
from worker.engine.images.progress import ignore_progress
from worker.engine.registry import retry
from worker.engine.registry.config import RegistryConfig
from worker.engine.registry.documentcache import DocumentCache
from worker.engine.registry.registries import Registries

pytestmark = [pytest.mark.root, pytest.mark.skipif(os.geteuid() != 0, reason="owners and whiteouts need root")]

IMAGE = TestImage([files({"file": b"1"})], {"architecture": HOST.architecture, "config": {"Volumes": {"/data": {}}}})
LOGIN = AuthConfig(username="user", password="secret")


async def pull_for_task(registries, name):
    return await registries.pull_for_task(name, None, ignore_progress, lambda _: contextlib.nullcontext())


async def test_a_push_sends_no_cookie_back(host, registries, registry):
    registry.name = "localhost"
    registry.cookies = True
    registry.add("app", "1", IMAGE)
    await registries.pull(f"{registry.host}/app:1")
    await host.store.tag(IMAGE.id, f"{registry.host}/copy", "1")
    await registries.push(f"{registry.host}/copy", "1", None, ignore_progress)
    assert ("copy", "1") in registry.manifests


async def prepare_push(host, registries, registry):
    registry.add("app", "1", IMAGE)
    await registries.pull(f"{registry.host}/app:1")
    await host.store.tag(IMAGE.id, f"{registry.host}/copy", "1")
    registry.blobs.clear()


@pytest.mark.parametrize("status", [301, 302, 307, 308])
async def test_a_redirected_upload_is_sent_again(host, registries, registry, status):
    def redirect_upload(request, _seen):
        if request.method != "PUT" or "/uploads/" not in request.path or "moved" in request.query:
            return None
        return web.Response(status=status, headers={"Location": f"{request.raw_path}&moved=1"})

    await prepare_push(host, registries, registry)
    registry.fault = redirect_upload
    await registries.push(f"{registry.host}/copy", "1", None, ignore_progress)
    assert IMAGE.id in registry.blobs
    assert ("copy", "1") in registry.manifests


async def test_an_upload_that_is_redirected_in_a_loop_fails(host, registries, registry):
    def redirect_upload(request, _seen):
        return web.Response(status=307, headers={"Location": request.raw_path}) if request.method == "PUT" else None

    await prepare_push(host, registries, registry)
    registry.fault = redirect_upload
    with pytest.raises(Upstream, match="stopped after 10 redirects"):
        await registries.push(f"{registry.host}/copy", "1", None, ignore_progress)


@pytest.fixture
async def moved(registry):
    """The registry to which `registry` redirects, with tokens of its own and other names for the repositories."""
    async with RegistryServer() as other:
        other.name = "localhost"
        other.tokens_needed = other.scoped = True
        other.add("team/app", "1", IMAGE)
        registry.moved_to = f"http://{other.host}/v2/team"
        yield other


async def test_a_redirect_is_answered_with_an_anonymous_token(registries, registry, moved):
    login = AuthConfig(username="user", password="secret", serveraddress=registry.host)
    assert await registries.pull(f"{registry.host}/app:1", login) == IMAGE.id
    assert moved.token_logins == [""]


async def test_a_redirect_gets_the_login_that_names_its_host(registries, registry, moved):
    moved.password = "secret"
    with pytest.raises(NotFound, match="pull access denied"):
        await registries.pull(f"{registry.host}/app:1", LOGIN)
    login = AuthConfig(username="user", password="secret", serveraddress=moved.host)
    assert await registries.pull(f"{registry.host}/app:1", login) == IMAGE.id


async def test_a_private_repository_behind_a_redirect_is_refused(registries, registry, moved):
    moved.private.add("team/app")
    with pytest.raises(NotFound, match="pull access denied"):
        await registries.pull(f"{registry.host}/app:1")


async def test_look_ups_and_the_pulls_of_tasks_cost_what_one_pull_of_dockerd_does(registries, registry):
    digest = registry.add_index("app", "1", IMAGE)
    name = f"{registry.host}/app:1"
    assert (await registries.inspect_distribution(name, None, platforms=False)).descriptor.digest == digest
    assert registry.pulls == 0
    assert (await registries.image_volumes(f"{name}@{digest}", None)).volumes == ["/data"]
    assert len((await registries.inspect_distribution(name, None)).platforms) == 2
    assert await pull_for_task(registries, f"{name}@{digest}") == IMAGE.id
    assert registry.pulls == 2
    assert registry.requests.count(f"GET /v2/app/blobs/{IMAGE.id}") == 1


async def test_tasks_that_start_together_fetch_each_manifest_once(registries, registry):
    registry.add_index("app", "1", IMAGE)
    await asyncio.gather(*(pull_for_task(registries, f"{registry.host}/app:1") for _ in range(5)))
    assert registry.pulls == 2


async def test_a_kept_manifest_is_only_for_clients_that_the_registry_admits(registries, registry):
    name = f"{registry.host}/app@{registry.add_index('app', '1', IMAGE)}"
    registry.password = "secret"
    await registries.image_volumes(name, LOGIN)
    with pytest.raises(NotFound, match="pull access denied"):
        await registries.image_volumes(name, AuthConfig(username="user", password="wrong"))


async def test_a_moved_tag_is_seen(registries, registry):
    registry.add("app", "1", IMAGE)
    await registries.image_volumes(f"{registry.host}/app:1", None)
    registry.add("app", "1", TestImage([files({"file": b"2"})]))
    assert (await registries.image_volumes(f"{registry.host}/app:1", None)).volumes == []


@pytest.mark.parametrize("response", [b"", b"HTTP/1.1 404 Not Found\r\nConnection: close\r\n\r\n<html>a body</html>"])
async def test_a_server_that_mishandles_head_can_be_pulled_from(registries, registry, response):
    def mishandle(request, _seen):
        if request.method != "HEAD":
            return None
        request.transport.write(response)
        request.transport.close()
        return web.Response()

    registry.add("app", "1", IMAGE)
    registry.fault = mishandle
    assert await registries.pull(f"{registry.host}/app:1") == IMAGE.id


async def test_the_cache_drops_the_document_that_was_used_least_recently():
    cache = DocumentCache(bytes_max=3000)
    fetched = []

    async def get(content):
        async def fetch():
            fetched.append(content)
            return content, ""

        await cache.get("repository/", digest_of(content), fetch)

    for content in (b"a", b"b", b"a", b"c", b"a", b"b"):
        await get(content)
    assert fetched == [b"a", b"b", b"c", b"b"]


async def test_a_limit_is_reported_at_once_with_its_remedy(registries, registry):
    digest = registry.add_index("app", "1", IMAGE)
    name = f"{registry.host}/app:1"
    registry.pulls_max = 0
    assert (await registries.inspect_distribution(name, None, platforms=False)).descriptor.digest == digest
    with pytest.raises(Upstream, match=r"^toomanyrequests: No pulls are left\. .*docker login.*--with-registry-auth"):
        await registries.pull(name)
    assert registry.requests.count("GET /v2/app/manifests/1") == 1


async def test_a_look_up_tries_only_twice_more_after_a_bare_429(registries, registry):
    registry.fault = lambda _request, _seen: web.Response(status=429)
    with pytest.raises(Upstream, match="The registry limits requests"):
        await registries.image_volumes(f"{registry.host}/app:1", None)
    assert registry.requests.count("GET /v2/app/manifests/1") == 3


async def test_a_look_up_waits_for_a_limit_that_ends_soon(host, registry, monkeypatch):
    pauses = []

    async def pause(seconds):
        pauses.append(seconds)

    def limit_once(request, _seen):
        is_first = request.method == "GET" and "/manifests/" in request.path and not pauses
        return web.Response(status=429, headers={"Retry-After": "3"}) if is_first else None

    monkeypatch.setattr(retry, "asyncio", SimpleNamespace(sleep=pause))
    registry.add("app", "1", IMAGE)
    registry.fault = limit_once
    registries = Registries(host.store, RegistryConfig())
    assert (await registries.image_volumes(f"{registry.host}/app:1", None)).volumes == ["/data"]
    assert pauses == [3]


async def test_the_reason_of_docker_hubs_token_service_is_shown(registries, registry, monkeypatch):
    async def refuse(_self, _request):
        return web.json_response({"details": "personal access token is expired"}, status=401)

    monkeypatch.setattr(RegistryServer, "_token", refuse)
    async with RegistryServer() as hub:
        hub.tokens_needed = True
        with pytest.raises(NotFound, match="unauthorized: personal access token is expired"):
            await registries.pull(f"{hub.host}/app:1", LOGIN)


@pytest.mark.skipif(HOST.architecture != "amd64", reason="the levels are those of amd64")
async def test_an_index_without_the_baseline_gives_the_next_level(registries, registry):
    registry.add_index("app", "1", IMAGE, Platform("linux", "amd64", "v2"))
    assert await registries.pull(f"{registry.host}/app:1") == IMAGE.id


async def test_a_helm_chart_is_refused_by_its_media_type(registries, registry):
    config = b'{"name": "chart", "version": "1.0.0"}'
    registry.blobs[digest_of(config)] = config
    described = {"mediaType": "application/vnd.cncf.helm.config.v1+json", "digest": digest_of(config), "size": 1}
    manifest = json.dumps({"schemaVersion": 2, "config": described, "layers": [described]}).encode()
    registry.add_manifest("chart", "1", manifest, OCI_MANIFEST)
    with pytest.raises(InvalidArgument, match=r"unsupported media type application/vnd\.cncf\.helm\.config"):
        await registries.pull(f"{registry.host}/chart:1")
