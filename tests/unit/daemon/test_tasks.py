"""Images for tasks as they really come: from a registry, through the engine's own service."""

import os
from collections.abc import AsyncIterator
from pathlib import Path

import pytest
from aiohttp import web

from tests.unit.images.archives import TestImage, digest_of, files, two_layers
from tests.unit.images.conftest import Host
from tests.unit.registry.server import RegistryServer
from worker.distribution.taskimages import TaskImageSource
from worker.engine.registry.config import RegistryConfig
from worker.engine.registry.registries import Registries
from worker.exec import images
from worker.exec.images import FRESH_S, TaskImages

pytestmark = [pytest.mark.root, pytest.mark.skipif(os.geteuid() != 0, reason="owners and whiteouts need root")]
ASK_S = 0.5


@pytest.fixture
async def registry() -> AsyncIterator[RegistryServer]:
    async with RegistryServer() as registry:
        yield registry


@pytest.fixture
async def host(tmp_path: Path) -> AsyncIterator[Host]:
    host = Host(tmp_path)
    await host.open()
    yield host
    await host.shut()


async def test_a_tag_that_has_moved_is_followed_though_the_download_takes_long(
    host: Host, registry: RegistryServer, monkeypatch: pytest.MonkeyPatch
) -> None:
    """The limit is for the registry's response, not for the download that follows."""
    monkeypatch.setattr(images, "ASK_S", ASK_S)
    now = 100.0
    registries = Registries(host.store, RegistryConfig(retry_delay_s=2 * ASK_S))
    tasks = TaskImages(TaskImageSource(host.store, registries), lambda: now)
    name = f"{registry.host}/team/app:v1"
    old, new = two_layers(), TestImage([files({"new": b"1"})])
    registry.add("team/app", "v1", old)
    await tasks.ensure(name, None)
    assert (await host.store.resolve(name)).id == old.id

    registry.add("team/app", "v1", new)
    layer = digest_of(new.blobs()[0])
    # It comes at the second try, after the pause.
    registry.fault = lambda request, seen: (
        web.Response(status=503) if request.path.endswith(layer) and not seen else None
    )
    now += FRESH_S + 1
    await tasks.ensure(name, None)
    assert (await host.store.resolve(name)).id == new.id
