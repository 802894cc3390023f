"""`Client.read_ahead`, with the daemon's HTTP server."""

import asyncio
import http.client
import socket
from functools import partial
from types import SimpleNamespace

import pytest

from api.client import pipeline
from api.client.client import Client
from api.client.target import Target
from api.errors import NotFound, Unavailable
from api.server.app import App
from api.server.http import Route, reply


@pytest.fixture
async def daemon(tmp_path):
    """Each response has the request's name and number. Some names have an effect. `cut` says how many of the last bytes
    of each packet arrive separately."""
    state = SimpleNamespace(seen=[], cut=0)

    async def respond(request):
        name = request.match_info["name"]
        await request.read()
        state.seen.append(name)
        if name in ("missing", "leaderless"):
            raise (NotFound if name == "missing" else Unavailable)(name)
        if name == "breaks" and state.seen.count(name) == 1:
            request.transport.close()
        return reply(request, f"{name} {len(state.seen)}")

    class Cutting(asyncio.Protocol):
        def connection_made(self, transport):
            self.inner = app.protocol_factory()()
            self.inner.connection_made(transport)
            self.connection_lost = self.inner.connection_lost

        def data_received(self, data):
            at = len(data) - state.cut
            for piece in filter(None, (data[:at], data[at:])):
                self.inner.data_received(piece)

    app = App([Route(method, "/read/{name}", respond) for method in ("GET", "POST")], server_name="test")
    app.add_listener(await asyncio.get_running_loop().create_unix_server(Cutting, tmp_path / "s"))
    with Client(Target(f"unix://{tmp_path}/s"), timeout_s=10) as client:
        state.client = client
        state.read = lambda name: client.get(f"/read/{name}", str)
        state.ahead = lambda *names: client.read_ahead(partial(state.read, name) for name in names)
        yield state
    await app.close()


async def test_each_request_gets_its_own_response_or_error_once(daemon):
    def run():
        with daemon.ahead("a", "missing", "b"):
            assert daemon.seen == ["a", "missing", "b"]
            assert daemon.read("b") == "b 3"
            with pytest.raises(NotFound):
                daemon.read("missing")
            assert [daemon.read("a"), daemon.read("a")] == ["a 1", "a 4"]

    await asyncio.to_thread(run)


async def test_no_response_outlives_another_request_or_the_block(daemon):
    def run():
        with daemon.ahead("a", "b"):
            daemon.client.post("/read/change", str)
            assert daemon.read("a") == "a 4"
        with daemon.ahead("a", "b"):
            pass
        assert daemon.read("b") == "b 7"

    await asyncio.to_thread(run)


async def test_a_function_with_its_own_reads_adds_them_all(daemon):
    def read_two():
        with daemon.ahead("a", "b"):
            return daemon.read("a"), daemon.read("b")

    def run():
        with daemon.client.read_ahead([read_two, partial(daemon.read, "c")]):
            assert (*read_two(), daemon.read("c")) == ("a 1", "b 2", "c 3")

    await asyncio.to_thread(run)


@pytest.mark.parametrize(("count", "size"), [(100, 10), (10, pipeline.BYTES_MAX // 3), (3, pipeline.BYTES_MAX * 5)])
async def test_many_and_large_requests(daemon, count, size):
    def run():
        reads = [partial(daemon.client.post, f"/read/{number}", str, "x" * size) for number in range(count)]
        with daemon.client.read_ahead(reads):
            assert [read() for read in reads] == [f"{number} {number + 1}" for number in range(count)]

    await asyncio.to_thread(run)


@pytest.mark.parametrize("cut", range(1, 6))
async def test_a_packet_may_end_anywhere_in_the_last_request(daemon, cut):
    daemon.cut = cut

    def run():
        with daemon.ahead("a", "b"):
            assert [daemon.read("a"), daemon.read("b"), daemon.read("c")] == ["a 1", "b 2", "c 3"]

    await asyncio.to_thread(run)


@pytest.mark.parametrize("name", ["breaks", "leaderless"])
async def test_the_reads_behind_a_failure_are_made_again(daemon, name):
    def run():
        with daemon.ahead("a", name, "b"):
            assert daemon.read("a") == "a 1"
            daemon.read("b")
            assert daemon.seen[-1] == "b"

    await asyncio.to_thread(run)


@pytest.mark.parametrize("name", ["breaks", "leaderless"])
async def test_the_first_request_is_never_repeated(daemon, name):
    def run():
        with daemon.ahead(name, "a"), pytest.raises(Unavailable):
            daemon.read(name)
        assert daemon.seen.count(name) == 1

    await asyncio.to_thread(run)


def test_a_response_that_never_arrives_is_closed():
    """Otherwise the garbage collector may close its stream first, and Python 3.13 and later print that error."""
    connection = http.client.HTTPConnection("shoald")
    connection.sock, silent = socket.socketpair()
    connection.sock.settimeout(0.01)
    with connection.sock, silent, pytest.raises(TimeoutError) as raised:
        list(pipeline.exchange(connection, [pipeline.Request("GET", "/", None, {})]))
    (response,) = (entry.locals["response"] for entry in raised.traceback if entry.name == "exchange")
    assert response.closed
