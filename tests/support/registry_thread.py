"""The registry of the unit tests, on the loopback of a daemon that has its own network namespace."""

import asyncio
import contextlib
import os
import threading
from collections.abc import Iterator

from tests.unit.registry.server import RegistryServer


@contextlib.contextmanager
def serving_for(pid: int) -> Iterator[RegistryServer]:
    """A registry under a host name, in a thread that has entered the network namespace of a process."""
    loop = asyncio.new_event_loop()
    server = RegistryServer()
    server.name = "localhost"

    async def start() -> None:
        with open(f"/proc/{pid}/ns/net") as namespace:
            os.setns(namespace.fileno(), 0)
        await server.__aenter__()

    thread = threading.Thread(target=loop.run_forever, name="registry")
    thread.start()
    try:
        asyncio.run_coroutine_threadsafe(start(), loop).result()
        try:
            yield server
        finally:
            asyncio.run_coroutine_threadsafe(server.__aexit__(None, None, None), loop).result()
    finally:
        loop.call_soon_threadsafe(loop.stop)
        thread.join()
        loop.close()
