"""A registry, and the store of the tests of images, for those of registries."""

from collections.abc import AsyncIterator
from contextlib import AsyncExitStack

import pytest

from tests.unit.images.conftest import Host, host
from tests.unit.registry.server import RegistryServer
from worker.engine.registry.config import RegistryConfig
from worker.engine.registry.registries import Registries

__all__ = ["host"]


@pytest.fixture
async def registry() -> AsyncIterator[RegistryServer]:
    async with RegistryServer() as registry:
        yield registry


@pytest.fixture
async def stack() -> AsyncIterator[AsyncExitStack]:
    """Of a build."""
    async with AsyncExitStack() as stack:
        yield stack


@pytest.fixture
def registries(host: Host) -> Registries:
    return Registries(host.store, RegistryConfig(retry_delay_s=0.01))
