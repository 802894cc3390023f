"""GET /distribution/{name}/json, asked of a registry that lets in some."""

import base64
import json
from collections.abc import AsyncIterator
from pathlib import Path

import pytest
from aiohttp import web

from tests.support.image_server import Client, client, pull, registry
from tests.unit.images.archives import digest_of, two_layers
from tests.unit.images.conftest import Host
from tests.unit.registry.server import RegistryServer

__all__ = ["client", "registry"]
pytestmark = pytest.mark.root
LIST = "application/vnd.oci.image.index.v1+json"


@pytest.fixture
async def host(tmp_path: Path) -> AsyncIterator[Host]:
    host = Host(tmp_path / "data")
    await host.open()
    yield host
    await host.shut()


@pytest.mark.promise("1.30/images.distribution.get")
async def test_distribution_inspect_returns_digest_and_platforms(client: Client, registry: RegistryServer) -> None:
    name = await pull(client, registry, two_layers())
    raw = two_layers().manifest()
    status, found = await client.ask("GET", f"/distribution/{name}/json")
    assert (status, found["Platforms"]) == (200, [{"architecture": "amd64", "os": "linux"}])
    kind = "application/vnd.docker.distribution.manifest.v2+json"
    assert found["Descriptor"] == {"mediaType": kind, "digest": digest_of(raw), "size": len(raw)}
    platforms = [
        {"architecture": "arm", "os": "linux", "variant": "v7"},
        {"architecture": "amd64", "os": "windows", "os.version": "10.0", "os.features": ["win32k"]},
    ]
    parts = [{"digest": digest_of(raw), "size": len(raw), "platform": platform} for platform in platforms]
    index = json.dumps({"schemaVersion": 2, "mediaType": LIST, "manifests": parts}).encode()
    digest = registry.add_manifest("app", "many", index, LIST)
    for reference in (f"{registry.host}/app:many", f"{registry.host}/app@{digest}"):
        status, found = await client.ask("GET", f"/distribution/{reference}/json")
        assert (status, found["Descriptor"]["digest"], found["Platforms"]) == (200, digest, platforms)


@pytest.mark.promise("1.30/images.distribution.get")
async def test_refusals_of_the_distribution_endpoint(client: Client, registry: RegistryServer) -> None:
    name = await pull(client, registry, two_layers())
    status, _ = await client.ask("GET", f"/distribution/{registry.host}/app:absent/json")
    assert status == 404
    status, _ = await client.ask("GET", "/distribution/A:B:C/json")
    assert status == 400
    registry.password = "secret"
    status, found = await client.ask("GET", f"/distribution/{name}/json")
    assert (status, found["message"]) == (401, "no basic auth credentials")
    for password, wanted in (("wrong", 401), ("secret", 200)):
        login = base64.urlsafe_b64encode(json.dumps({"username": "user", "password": password}).encode()).decode()
        status, _ = await client.ask("GET", f"/distribution/{name}/json", headers={"X-Registry-Auth": login})
        assert status == wanted
    registry.password = ""
    registry.fault = lambda _request, _seen: denied()
    status, found = await client.ask("GET", f"/distribution/{name}/json")
    assert (status, found["message"]) == (403, "denied: not for you")


def denied() -> web.Response:
    return web.json_response({"errors": [{"code": "DENIED", "message": "not for you"}]}, status=403)
