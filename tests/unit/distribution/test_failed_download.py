"""A failed download leaves its caller as it was."""

import asyncio

import pytest

from api.errors import Unavailable
from worker.engine.registry.config import RegistryConfig
from worker.engine.registry.download import LayerFetcher


async def test_the_next_timeout_does_not_end_the_caller():
    async def download():
        raise Unavailable("the other node is gone")

    with pytest.raises(Unavailable):
        async with LayerFetcher(None, RegistryConfig())._transfer_layers(None, None, None) as transfer:
            transfer.group.create_task(download())
    with pytest.raises(TimeoutError):
        async with asyncio.timeout(0):
            await asyncio.Event().wait()
