"""JSON from a registry or a cache service that cannot be decoded gives an ordinary error."""

import base64
import json
from contextlib import AsyncExitStack

import pytest
from aiohttp import web
from aiohttp.test_utils import TestServer

from api.errors import InvalidArgument, ShoalError, Upstream
from tests.actions_service import READ, token
from tests.unit.registry.server import RegistryServer
from worker.engine.registry.config import RegistryConfig
from worker.engine.registry.registries import Registries
from worker.engine.registry.search import search
from worker.engine.remotecache.gha import service_of
from worker.engine.remotecache.importer import CacheImporter
from worker.engine.remotecache.manifest import INLINE, read_config, steps_within

DEPTH = 200_000
"""Beyond Python's recursion limit, which from 3.14 is the size of the stack."""
NESTED = b'{"unknown":' + b"[" * DEPTH + b"]" * DEPTH + b"}"
CONFIG = RegistryConfig(retry_delay_s=0.01)


def respond(registry, path, body, status=200):
    registry.fault = lambda request, _: web.Response(status=status, body=body) if path in request.path else None


@pytest.mark.parametrize("raw", [NESTED, b'{"layers":[{"blob":"\xff"}]}'], ids=["nested", "not UTF-8"])
def test_malformed_json_in_cache_configuration(raw):
    with pytest.raises(InvalidArgument, match="invalid build cache"):
        read_config(raw)


@pytest.mark.parametrize("records", [base64.b64encode(b"[" + NESTED + b"]").decode(), "é"], ids=["nested", "not ASCII"])
def test_malformed_json_in_inline_cache(records):
    with pytest.raises(InvalidArgument, match="invalid build cache"):
        steps_within(json.dumps({INLINE: records}).encode())


@pytest.mark.parametrize("body", [NESTED, b'{"errors":[{"code":"\xff"}]}'], ids=["nested", "not UTF-8"])
async def test_malformed_json_in_error_response(registries: Registries, registry: RegistryServer, body):
    respond(registry, "/manifests/", body, status=400)
    with pytest.raises(ShoalError, match="unexpected HTTP status: 400"):
        await registries.inspect_distribution(f"{registry.host}/app", None)


async def test_malformed_json_in_token_response(registries: Registries, registry: RegistryServer):
    async def nested(_):
        return web.Response(body=NESTED)

    app = web.Application()
    app.router.add_get("/token", nested)
    async with TestServer(app) as tokens:
        challenge = {"WWW-Authenticate": f'Bearer realm="{tokens.make_url("/token")}"'}
        registry.fault = lambda *_: web.Response(status=401, headers=challenge)
        with pytest.raises(Upstream, match="nested too deeply"):
            await registries.pull_tags(f"{registry.host}/app", "latest", None, lambda _: None)


@pytest.mark.parametrize("path", ["/v1/search", "/v2/_catalog"])
@pytest.mark.parametrize(
    "body", [NESTED, b"<html>", b'{"results":5,"repositories":5}'], ids=["nested", "not JSON", "no list"]
)
async def test_malformed_json_in_search_response(path, body):
    async def malformed(_):
        return web.Response(body=body)

    app = web.Application()
    app.router.add_get(path, malformed)
    async with TestServer(app) as server:
        with pytest.raises(Upstream, match="gave no list"):
            await search(f"127.0.0.1:{server.port}/app", 10, {}, None, CONFIG)


async def test_malformed_json_in_cache_service_response(registries: Registries, stack: AsyncExitStack, monkeypatch):
    monkeypatch.setattr("worker.engine.remotecache.ghaclient._RESPONSE_BYTES_MAX", len(NESTED))

    async def nested(_):
        return web.Response(body=NESTED)

    app = web.Application()
    app.router.add_post("/{method:.*}", nested)
    async with TestServer(app) as server:
        settings = {"url_v2": str(server.make_url("/")), "token": token({"main": READ}), "version": "2"}
        with pytest.raises(Upstream, match="nested too deeply"):
            await CacheImporter(registries).from_github_actions(settings, stack)


@pytest.mark.parametrize(
    "claims", [NESTED, json.dumps({"ac": f"[{NESTED.decode()}]"}).encode()], ids=["claims", "branches"]
)
def test_malformed_json_in_cache_service_token(claims):
    jwt = f"header.{base64.urlsafe_b64encode(claims).decode()}.signature"
    with pytest.raises(InvalidArgument, match="nested too deeply"):
        service_of({"url_v2": "http://127.0.0.1/", "token": jwt, "version": "2"})


async def test_a_refusal_in_plain_text_is_quoted(registries: Registries, registry: RegistryServer):
    async def refuse(_):
        return web.Response(status=403, text="quota\r\nused \x1bup " + "x" * 5000)

    app = web.Application()
    app.router.add_get("/token", refuse)
    async with TestServer(app) as tokens:
        challenge = {"WWW-Authenticate": f'Bearer realm="{tokens.make_url("/token")}"'}
        registry.fault = lambda *_: web.Response(status=401, headers=challenge)
        with pytest.raises(ShoalError, match=r'403: "quota used up x{1,200}"'):
            await registries.pull_tags(f"{registry.host}/app", "latest", None, lambda _: None)


@pytest.mark.parametrize("way", ["image", "redirect", "realm", "redirected realm"])
async def test_the_page_of_another_server_is_not_quoted(registries: Registries, registry: RegistryServer, way):
    async def refuse(_):
        return web.Response(status=403, text="internal page")

    def lead_there(request, _):
        if way == "redirect" or request.path == "/v2/app/manifests/moved":
            return web.Response(status=307, headers={"Location": str(page)})
        realm = page.with_host("localhost") if way == "realm" else f"http://{registry.host}/v2/app/manifests/moved"
        return web.Response(status=401, headers={"WWW-Authenticate": f'Bearer realm="{realm}"'})

    app = web.Application()
    app.router.add_get("/{path:.*}", refuse)
    async with TestServer(app) as other:
        page = other.make_url("/page")
        registry.fault = lead_there
        host = page.authority if way == "image" else registry.host
        with pytest.raises(ShoalError, match="status: 403") as raised:
            await registries.pull_tags(f"{host}/app", "latest", None, lambda _: None)
    assert "internal page" not in raised.value.message
