"""Who may reach a node's containers, and responses of other nodes that are cut off or malformed."""

import asyncio
from types import SimpleNamespace
from typing import Any

import pytest
from aiohttp.test_utils import make_mocked_request

from api.client.exchange import Exchange
from api.errors import Forbidden, InvalidArgument, Unavailable
from api.rpc.server import Subject
from api.rpc.swarm_methods import MANAGER, WORKER
from api.server.access.identity import Identity, Role, lower_role
from api.server.requestkeys import IDENTITY
from api.types.access import ROLE_HEADER
from base.supervise import run_alongside
from daemon.features.containers.api import SwarmWideApi
from daemon.features.containers.forward import role_headers

CHUNKED = b"HTTP/1.1 200 OK\r\nTransfer-Encoding: chunked\r\n\r\n"


@pytest.mark.parametrize(("node_id", "role"), [("w1", WORKER), ("demoted", MANAGER), ("m1", WORKER)])
async def test_only_a_current_manager_is_served(node_id: str, role: str) -> None:
    handlers: dict[str, Any] = {}
    member: Any = SimpleNamespace(
        peers=SimpleNamespace(serve=handlers.__setitem__), remote_managers=lambda: [("m1", "10.0.0.1:2377")]
    )
    containers: Any = SimpleNamespace(execs=None)
    async with run_alongside(SwarmWideApi(containers, None).run(member)):
        await asyncio.sleep(0)
        assert len(handlers) == 2
        for handler in handlers.values():
            with pytest.raises(Forbidden, match=f"node {node_id} is not a manager"):
                await handler(SimpleNamespace(peer=Subject(node_id, role, "swarm")))


class Stream:
    def __init__(self, response: bytes, size: int = 1000) -> None:
        self._pieces = iter([response[at : at + size] for at in range(0, len(response), size)])
        self.sent = b""

    async def read(self) -> bytes:
        return next(self._pieces, b"")

    async def write(self, data: bytes) -> None:
        self.sent += data


async def body_of(response: bytes, size: int) -> bytes:
    exchange = Exchange(Stream(response, size))
    await exchange.request("GET", "/", {})
    await exchange.read_head()
    return await exchange.body()


async def test_output_that_arrives_with_the_head_of_an_upgrade_is_kept() -> None:
    exchange = Exchange(Stream(b"HTTP/1.1 101 UPGRADED\r\nConnection: Upgrade\r\nUpgrade: tcp\r\n\r\noutput"))
    await exchange.request("POST", "/", {"Connection": "Upgrade", "Upgrade": "tcp"})
    await exchange.read_head()
    assert (exchange.status, exchange.after_head) == (101, b"output")


async def test_a_clients_text_adds_no_line_to_the_request() -> None:
    stream = Stream(b"")
    await Exchange(stream).request("GET", "/a%2Fb?path=gr\u00fc\udcff \r\n", {})
    assert stream.sent.startswith(b"GET /a%2Fb?path=gr%C3%BC%FF%20%0D%0A HTTP/1.1\r\n")
    with pytest.raises(InvalidArgument):
        await Exchange(stream).request("GET", "/", {"Content-Type": "a\r\nb: c"})


@pytest.mark.parametrize("size", [1, 7, 1000])
async def test_a_body_is_the_same_however_it_arrives(size: int) -> None:
    assert await body_of(CHUNKED + b"3\r\na\r\n\r\nA\r\n0123456789\r\n0\r\n\r\n", size) == b"a\r\n0123456789"
    assert await body_of(b"HTTP/1.1 404 Not Found\r\ncontent-length: 2\r\n\r\n{}", size) == b"{}"


@pytest.mark.parametrize(
    "response",
    [
        b"",
        b"hello\r\n\r\n",
        CHUNKED + b"3\r\nabc\r\n",
        CHUNKED + b"-1\r\n",
        b"HTTP/1.1 200 OK\r\nContent-Length: 3\r\n\r\nab",
    ],
)
async def test_a_broken_response_is_an_error(response: bytes) -> None:
    with pytest.raises(Unavailable, match=r"cut off|malformed"):
        await body_of(response, 1000)


@pytest.mark.parametrize(
    ("own", "named", "result"),
    [
        (Role.ADMIN, None, Role.ADMIN),
        (Role.ADMIN, "reader", Role.READER),
        (Role.ADMIN, "of-a-later-release", Role.NONE),
        (Role.READER, "admin", Role.READER),
        (Role.NONE, "reader", Role.NONE),
    ],
)
def test_the_header_only_lowers_a_role(own: Role, named: str | None, result: Role) -> None:
    assert lower_role(Identity("ann", "unix", own), named).role is result


@pytest.mark.parametrize(("role", "header"), [(Role.ADMIN, None), (Role.READER, "reader")])
def test_a_forwarded_request_names_a_reader(role: Role, header: str | None) -> None:
    request = make_mocked_request("GET", "/containers/a/logs")
    request[IDENTITY] = Identity("ann", "unix", role)
    assert role_headers(request).get(ROLE_HEADER) == header
