"""Shared by the tests of image server."""

import asyncio
import json
import os
import shutil
from collections.abc import AsyncIterator
from pathlib import Path
from typing import Any

import aiohttp
import pytest

from api.server.app import App
from api.server.routers import image as image_routes
from api.server.routers import registry as registry_routes
from tests.support.waiting import DEADLINE_S
from tests.unit.images.archives import TestImage
from tests.unit.images.conftest import Host
from tests.unit.registry.server import RegistryServer
from worker.engine.builder.importing import Importer
from worker.engine.images.service import ImageService
from worker.engine.registry.config import RegistryConfig
from worker.engine.registry.registries import Registries

DOCKER = shutil.which("docker")


class Client:
    """Speaks to the endpoints."""

    def __init__(self, session: aiohttp.ClientSession, socket: Path) -> None:
        self._session = session
        self._socket = socket

    async def ask(self, method: str, path: str, version: str = "1.24", **more: Any) -> tuple[int, Any]:
        async with self._session.request(method, f"http://shoal/v{version}{path}", **more) as response:
            raw = await response.read()
            return response.status, json.loads(raw) if raw else None

    async def stream(self, method: str, path: str, **more: Any) -> tuple[int, list[dict[str, Any]]]:
        async with self._session.request(method, "http://shoal/v1.24" + path, **more) as response:
            return response.status, [json.loads(line) for line in (await response.text()).splitlines()]

    async def raw(self, method: str, path: str, **more: Any) -> tuple[int, str, bytes]:
        async with self._session.request(method, "http://shoal/v1.24" + path, **more) as response:
            return response.status, response.content_type, await response.read()

    async def docker(self, *args: str, stdin: bytes | None = None) -> tuple[int, str, str]:
        """The docker CLI: status, stdout, stderr."""
        assert DOCKER is not None
        process = await asyncio.create_subprocess_exec(
            DOCKER,
            *args,
            env={**os.environ, "DOCKER_HOST": f"unix://{self._socket}", "DOCKER_API_VERSION": "1.24"},
            stdin=asyncio.subprocess.PIPE,
            stdout=asyncio.subprocess.PIPE,
            stderr=asyncio.subprocess.PIPE,
        )
        async with asyncio.timeout(DEADLINE_S):
            out, err = await process.communicate(stdin or b"")
        assert process.returncode is not None
        return process.returncode, out.decode(), err.decode()


@pytest.fixture
async def registry() -> AsyncIterator[RegistryServer]:
    async with RegistryServer() as registry:
        yield registry


@pytest.fixture
async def host(tmp_path: Path) -> AsyncIterator[Host]:
    host = Host(tmp_path / "data")
    await host.open()
    yield host
    await host.shut()


@pytest.fixture
async def client(host: Host, tmp_path: Path) -> AsyncIterator[Client]:
    images, registries = ImageService(host.store), Registries(host.store, RegistryConfig(retry_delay_s=0.01))
    routes = [*registry_routes.routes(registries, Importer(host.store), images), *image_routes.routes(images)]
    app = App(routes, server_name="Shoal/test")
    socket = tmp_path / "api.sock"
    app.add_listener(await asyncio.get_running_loop().create_unix_server(app.protocol_factory(), str(socket)))
    async with aiohttp.ClientSession(connector=aiohttp.UnixConnector(str(socket))) as session:
        yield Client(session, socket)
    await app.close()


async def pull(client: Client, registry: RegistryServer, image: TestImage, name: str = "app") -> str:
    registry.add(name, "v1", image)
    status, messages = await client.stream("POST", f"/images/create?fromImage={registry.host}/{name}&tag=v1")
    assert status == 200, messages
    assert "error" not in messages[-1], messages
    return f"{registry.host}/{name}:v1"
