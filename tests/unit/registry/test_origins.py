"""Credentials go to the registry's own origin, and nowhere else."""

import aiohttp
import pytest
from aiohttp import web
from yarl import URL

from api.types.auth import AuthConfig
from base.http.urls import is_same_origin
from worker.engine.registry.client import Repository
from worker.engine.registry.config import Endpoint, RegistryConfig


@pytest.mark.parametrize(
    ("first", "second", "same"),
    [
        ("https://registry.example:443", "https://registry.example/v2/", True),
        ("http://Registry.Example:80", "http://registry.example", True),
        ("https://registry.example:8443", "https://registry.example", False),
        ("https://registry.example:443", "http://registry.example:443", False),
        ("https://registry.example", "https://cdn.registry.example", False),
    ],
)
def test_urls_are_compared_by_origin(first, second, same):
    assert is_same_origin(URL(first), URL(second)) is same


async def test_a_registry_named_with_its_default_port_gets_the_login(tmp_path):
    async def version_check(request):
        if "Authorization" in request.headers:
            return web.json_response({})
        return web.Response(status=401, headers={"WWW-Authenticate": 'Basic realm="registry"'})

    app = web.Application()
    app.router.add_get("/v2/", version_check)
    runner = web.AppRunner(app)
    await runner.setup()
    await web.UnixSite(runner, str(tmp_path / "s")).start()
    login = AuthConfig(username="user", password="secret")
    repository = Repository(Endpoint(URL("http://localhost:80")), "app", login, RegistryConfig())
    try:
        # A unix socket takes the place of port 80, which needs root.
        async with (
            aiohttp.ClientSession(connector=aiohttp.UnixConnector(str(tmp_path / "s"))) as repository._session,
            repository.request("GET", repository.url("").with_path("/v2/")) as response,
        ):
            assert response.status == 200
    finally:
        await runner.cleanup()
