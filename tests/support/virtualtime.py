"""For tests with the marker `virtual_time`: the simulation's loop and network, on one machine.

Timers cost no real time, and the machine's load changes no result. Servers and clients of asyncio, aiohttp and gRPC
reach each other in memory. TLS, blocking sockets and other processes need real time.
"""

import asyncio
import contextlib
import errno
import itertools
import random
from types import SimpleNamespace

import aiohappyeyeballs
import pytest

from tests.simulation.system import virtual
from tests.simulation.system.loop import Computer, Process, SystemLoop, running_as
from tests.simulation.system.network import Network, Stream

ADDRESS = "127.0.0.1"


class _Server(asyncio.AbstractServer):
    def __init__(self, network, port):
        self._network, self._port = network, port
        self.sockets = [SimpleNamespace(getsockname=lambda: (ADDRESS, port))]

    def close(self):
        self._network.listeners.pop((ADDRESS, self._port), None)

    async def wait_closed(self):
        """It has closed at once."""


class _Loop(SystemLoop):
    """The path of a Unix socket takes the place of a port."""

    def __init__(self):
        super().__init__()
        self.network = Network(self, random.Random(0))
        self._free_ports = itertools.count(1024)

    def connect(self, port):
        if (ADDRESS, port) not in self.network.listeners:
            raise ConnectionRefusedError(errno.ECONNREFUSED, f"nothing listens on {port}")
        return Stream(self.network.connect(ADDRESS, port))

    async def create_server(self, protocol_factory, host=None, port=None, *, ssl=None, **options):
        assert not ssl, "TLS needs real time"
        port = port or next(self._free_ports)
        self.network.listen(port, lambda end: Stream(end).attach(protocol_factory()))
        return _Server(self.network, port)

    async def create_unix_server(self, protocol_factory, path, **options):
        return await self.create_server(protocol_factory, port=str(path))

    async def create_connection(self, protocol_factory, host=None, port=None, *, sock=None, **options):
        return await super().create_connection(protocol_factory, sock=sock or self.connect(port))

    async def create_unix_connection(self, protocol_factory, path, **options):
        return await self.create_connection(protocol_factory, port=str(path))


@contextlib.contextmanager
def installed():
    """The next event loop that is created runs on virtual time."""
    loop, computer = _Loop(), Computer("localhost", ADDRESS)
    computer.daemon_runs = True
    loop.network.nodes[ADDRESS] = computer

    async def start_connection(addr_infos, **options):
        return loop.connect(addr_infos[0][4][1])

    with running_as(Process(computer)), pytest.MonkeyPatch.context() as patches:
        virtual.install(loop.network, patches.setattr)
        patches.setattr(asyncio.events, "new_event_loop", lambda: loop)
        patches.setattr(aiohappyeyeballs, "start_connection", start_connection)
        yield
