import os
from collections.abc import AsyncIterator
from contextlib import AsyncExitStack
from pathlib import Path

import pytest

from tests.unit.distribution.cluster import Cluster
from tests.unit.registry.server import RegistryServer


@pytest.fixture
async def cluster(tmp_path: Path) -> AsyncIterator[Cluster]:
    if os.geteuid() != 0:
        pytest.skip("owners and whiteouts of layers need root")
    async with AsyncExitStack() as stack:
        yield Cluster(tmp_path, stack)


@pytest.fixture
async def registry() -> AsyncIterator[RegistryServer]:
    async with RegistryServer() as registry:
        yield registry
