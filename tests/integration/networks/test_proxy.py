"""The mesh's relay as the process it is, on loopback: what it passes on, whom it tries, and who takes it over."""

import asyncio
import os
import resource
import select
import signal
import socket
import struct
import threading
import time
from collections.abc import AsyncIterator
from contextlib import ExitStack
from pathlib import Path

import pytest

from tests.support.waiting import DEADLINE_S, until
from worker.engine.networks.proxy import client as program
from worker.engine.networks.proxy.client import ProxyClient
from worker.engine.networks.proxy.header import header
from worker.engine.networks.proxy.table import Entry

pytestmark = pytest.mark.root

HERE = Path("/proc/self/ns/net")
RESET = struct.pack("ii", 1, 0)
Address = tuple[str, int]


class Bench:
    """A proxy with one port, and servers behind it on addresses of loopback."""

    def __init__(self, directory: Path) -> None:
        self.directory = directory
        self.stack = ExitStack()
        self.ended = asyncio.Event()
        self.relays = ProxyClient(directory, self.ended.set)
        self.listener = self.stack.enter_context(socket.create_server(("0.0.0.0", 0), backlog=0))
        self.port: int = self.listener.getsockname()[1]
        self.to = 0

    def server(self, address: str, *, backlog: int = 100) -> socket.socket:
        made = self.stack.enter_context(socket.create_server((address, self.to), backlog=backlog))
        made.settimeout(5)
        self.to = made.getsockname()[1]
        return made

    async def serve(self, *near: str, far: tuple[str, ...] = ()) -> int:
        return await self.relays.serve({self.port: Entry(self.to, near, far)}, {self.port: self.listener}, HERE)

    def client(self) -> socket.socket:
        # duration: the test of a full buffer waits for this to run out
        return self.stack.enter_context(socket.create_connection(("127.0.0.1", self.port), timeout=5))

    def pair(self, server: socket.socket) -> tuple[socket.socket, socket.socket]:
        """A client and its server's side, behind the header."""
        client = self.client()
        taken = self.stack.enter_context(server.accept()[0])
        taken.settimeout(5)
        wanted = header(client.getsockname(), client.getpeername())
        assert exactly(taken, len(wanted)) == wanted
        return client, taken

    @property
    def pid(self) -> int:
        (link,) = self.relays._links.values()
        return link.pid


@pytest.fixture
async def bench(tmp_path: Path) -> AsyncIterator[Bench]:
    made = Bench(tmp_path / "relay")
    yield made
    made.stack.close()
    for found in (await made.relays.find()).values():
        found.close()
    await made.relays.keep_only((), ())
    async with asyncio.timeout(DEADLINE_S):
        while made.relays.present:
            await asyncio.sleep(0.01)
    await made.relays.close()
    assert list(made.directory.iterdir()) == []


async def test_the_proxy_forwards_data_eof_and_resets(bench: Bench) -> None:
    server = bench.server("127.0.0.2")
    assert await bench.serve("127.0.0.2") == 1
    assert await bench.serve("127.0.0.2") == 0
    for first, second in (bench.pair(server), bench.pair(server)[::-1]):
        first.sendall(b"question")
        first.shutdown(socket.SHUT_WR)
        assert exactly(second, 8) == b"question"
        assert second.recv(9) == b""
        second.sendall(b"answer")
        assert exactly(first, 6) == b"answer"
        second.close()
        assert first.recv(99) == b""
    for first, second in (bench.pair(server), bench.pair(server)[::-1]):
        first.setsockopt(socket.SOL_SOCKET, socket.SO_LINGER, RESET)
        first.close()
        with pytest.raises(ConnectionResetError):
            second.recv(99)


async def test_a_reset_after_the_last_data_is_forwarded(bench: Bench) -> None:
    server = bench.server("127.0.0.2")
    await bench.serve("127.0.0.2")
    for first, second in (bench.pair(server), bench.pair(server)[::-1]):
        first.shutdown(socket.SHUT_WR)
        assert second.recv(9) == b""
        first.setsockopt(socket.SOL_SOCKET, socket.SO_LINGER, RESET)
        first.close()
        watch = select.poll()
        watch.register(second, 0)
        assert watch.poll(5000) == [(second.fileno(), select.POLLERR | select.POLLHUP)]


async def test_bulk_transfers_continue_while_other_connections_stall(bench: Bench) -> None:
    server = bench.server("127.0.0.2")
    await bench.serve("127.0.0.2")
    much = os.urandom(1 << 20) * 16
    stalled = [bench.pair(server) for _ in range(3)]
    for _, side in stalled:
        side.settimeout(0.2)
        with pytest.raises(TimeoutError):
            side.sendall(much * 8)  # nobody reads it
    client, taken = bench.pair(server)
    senders = [threading.Thread(target=side.sendall, args=(much,)) for side in (client, taken)]
    for sender in senders:
        sender.start()

    found = await asyncio.gather(*(asyncio.to_thread(exactly, side, len(much)) for side in (client, taken)))
    assert [response == much for response in found] == [True, True]
    for sender in senders:
        sender.join()
    idle = _processor_s(bench.pid)
    await asyncio.sleep(0.5)
    assert _processor_s(bench.pid) - idle < 0.1, "stalled connections wake nobody"


@pytest.mark.timed
async def test_a_backend_that_refuses_or_is_silent_is_skipped(bench: Bench) -> None:
    server = bench.server("127.0.0.2")
    silent = bench.server("127.0.0.3", backlog=0)
    fill = bench.stack.enter_context(socket.create_connection(silent.getsockname()))
    await bench.serve("127.0.0.4", far=("127.0.0.2",))
    client, _ = await asyncio.to_thread(bench.pair, server)
    await bench.serve("127.0.0.3", far=("127.0.0.2",))
    begun = time.monotonic()
    await asyncio.to_thread(bench.pair, server)
    assert 1 < time.monotonic() - begun < 4
    await bench.serve()
    with pytest.raises(ConnectionResetError):
        bench.client().recv(1)
    client.sendall(b"open connections stay")
    fill.close()


async def test_a_killed_proxy_is_noticed_and_connections_wait_for_the_next(bench: Bench) -> None:
    server = bench.server("127.0.0.2")
    await bench.serve("127.0.0.2")
    client, _ = bench.pair(server)
    os.kill(bench.pid, signal.SIGKILL)
    async with asyncio.timeout(DEADLINE_S):
        await bench.ended.wait()
    assert client.recv(1) == b""
    waiting = bench.client()
    await bench.serve("127.0.0.2")
    taken = bench.stack.enter_context(server.accept()[0])
    assert taken.recv(99) == header(waiting.getsockname(), waiting.getpeername())


async def test_a_proxy_that_died_without_a_daemon_is_cleaned_up(bench: Bench) -> None:
    bench.server("127.0.0.2")
    await bench.serve("127.0.0.2")
    pid = bench.pid
    await bench.relays.close()
    os.kill(pid, signal.SIGKILL)
    await asyncio.to_thread(until, lambda: not _lives(pid), what="its end")
    bench.relays = ProxyClient(bench.directory, bench.ended.set)
    assert await bench.relays.find() == {}
    assert list(bench.directory.iterdir()) == []


async def test_a_modified_nftables_table_is_noticed(bench: Bench) -> None:
    server = bench.server("127.0.0.2")
    await bench.serve("127.0.0.2")
    (link,) = bench.relays._links.values()
    link.ask({"do": "serve", "port": bench.port, "entry": Entry(bench.to, ("127.0.0.9",))})
    assert await bench.serve("127.0.0.2") == 0, "it is believed to know"
    wanted, listeners = {bench.port: Entry(bench.to, ("127.0.0.2",))}, {bench.port: bench.listener}
    assert [await bench.relays.serve(wanted, listeners, HERE, all_of_it=True) for _ in range(2)] == [1, 0]
    bench.pair(server)


async def test_the_proxy_reports_a_request_that_it_does_not_understand(bench: Bench) -> None:
    server = bench.server("127.0.0.2")
    await bench.serve("127.0.0.2")
    client, taken = bench.pair(server)
    (link,) = bench.relays._links.values()
    with pytest.raises(program.Internal, match="dance: unknown"):
        await bench.relays._exchange(link, lambda: link.ask({"do": "dance"}))
    client.sendall(b"unharmed")
    assert exactly(taken, 8) == b"unharmed"


async def test_the_next_daemon_adopts_the_proxy_or_lets_it_exit(bench: Bench, monkeypatch: pytest.MonkeyPatch) -> None:
    server = bench.server("127.0.0.2")
    await bench.serve("127.0.0.2")
    client, taken = bench.pair(server)
    first = bench.pid
    for same in (True, False):
        await bench.relays.close()
        bench.listener.close()
        other, other_taken = bench.pair(server)  # without a daemon
        other.close()
        assert other_taken.recv(1) == b""
        other_taken.close()
        if not same:
            monkeypatch.setattr(program, "version", lambda: "newer")
        bench.relays = ProxyClient(bench.directory, bench.ended.set)
        found = await bench.relays.find()
        bench.listener = bench.stack.enter_context(found[bench.port])
        assert bench.pid == first
        assert await bench.serve("127.0.0.2") == (0 if same else 1)
        await bench.relays.keep_only({bench.port}, {bench.port})
    assert len(bench.relays._links) == 2
    bench.pair(server)
    client.sendall(b"still here")
    assert taken.recv(99) == b"still here"
    bench.ended.clear()
    client.close()
    taken.close()
    async with asyncio.timeout(DEADLINE_S):
        await bench.ended.wait()
    assert bench.pid != first


async def test_a_proxy_without_file_descriptors_waits_and_does_not_spin(bench: Bench) -> None:
    server = bench.server("127.0.0.2")
    await bench.serve("127.0.0.2")
    bench.pair(server)
    used = len(os.listdir(f"/proc/{bench.pid}/fd"))
    before = resource.prlimit(bench.pid, resource.RLIMIT_NOFILE)
    resource.prlimit(bench.pid, resource.RLIMIT_NOFILE, (used, before[1]))
    waiting = bench.client()
    busy = _processor_s(bench.pid)
    await asyncio.sleep(1)
    assert _processor_s(bench.pid) - busy < 0.2
    resource.prlimit(bench.pid, resource.RLIMIT_NOFILE, before)
    taken = bench.stack.enter_context(server.accept()[0])
    assert taken.recv(99) == header(waiting.getsockname(), waiting.getpeername())


async def test_a_silent_proxy_is_killed_and_replaced(bench: Bench, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(program, "RESPONSE_S", 0.3)
    bench.server("127.0.0.2")
    await bench.serve("127.0.0.2")
    stopped = bench.pid
    os.kill(stopped, signal.SIGSTOP)
    for _ in range(2):
        with pytest.raises(program.Internal, match="timed out"):
            await (bench.relays.find() if not bench.relays.serving else bench.serve("127.0.0.3"))
    await asyncio.to_thread(until, lambda: not _lives(stopped), what="its end")
    await bench.relays.find()
    assert await bench.serve("127.0.0.2") == 1


def exactly(side: socket.socket, count: int) -> bytes:
    """So many bytes, or fewer if its words end."""
    found = bytearray()
    while len(found) < count and (data := side.recv(count - len(found))):
        found += data
    return bytes(found)


def _lives(pid: int) -> bool:
    try:
        return Path(f"/proc/{pid}/stat").read_text().rpartition(")")[2].split()[0] != "Z"
    except OSError:
        return False


def _processor_s(pid: int) -> float:
    fields = Path(f"/proc/{pid}/stat").read_text().rpartition(")")[2].split()
    return (int(fields[11]) + int(fields[12])) / os.sysconf("SC_CLK_TCK")
