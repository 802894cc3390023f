"""Published ports: what can be asked for, and who holds what."""

import asyncio
import socket

import pytest

from api.errors import InvalidArgument, NotSupported
from api.types.endpoint import PortBinding
from tests.ports import free_port
from worker.engine.networks.firewall.rules import ANY
from worker.engine.networks.ports.allocator import (
    EPHEMERAL,
    HostPorts,
    PortInUse,
    PortRequest,
    parse_host_ports,
    parse_port,
    port_requests,
)


def test_requests_in_order_of_ports() -> None:
    found = port_requests(
        {"80/tcp": [PortBinding(host_port="8080"), PortBinding(host_ip="127.0.0.1", host_port="9000-9002")], "22": []},
        ["53/udp", "80/tcp"],
        publish_all=True,
    )
    assert found == [
        PortRequest("udp", 53, ANY, range(0)),
        PortRequest("tcp", 80, ANY, range(8080, 8081)),
        PortRequest("tcp", 80, "127.0.0.1", range(9000, 9003)),
    ]


def test_exposed_ports_alone_are_not_published() -> None:
    assert port_requests({}, ["80/tcp"], publish_all=False) == []


@pytest.mark.parametrize("text", ["", "0", "x", "70000/tcp", "80/icmp", "80/tcp/x", "-1"])
def test_invalid_container_ports_are_refused(text: str) -> None:
    with pytest.raises(InvalidArgument, match="invalid port specification"):
        parse_port(text)


@pytest.mark.parametrize("text", ["x", "70000", "9-8", "1-2-3", "80/tcp"])
def test_invalid_host_ports_are_refused(text: str) -> None:
    with pytest.raises(InvalidArgument, match="invalid port specification"):
        parse_host_ports(text)


def test_invalid_addresses_are_refused() -> None:
    with pytest.raises(InvalidArgument, match="invalid IP address"):
        port_requests({"80/tcp": [PortBinding(host_ip="localhost")]}, [], publish_all=False)
    with pytest.raises(NotSupported, match="IPv6"):
        port_requests({"80/tcp": [PortBinding(host_ip="::1")]}, [], publish_all=False)


@pytest.fixture
def ports() -> HostPorts:
    return HostPorts()


def test_a_port_is_held_until_given_back(ports: HostPorts) -> None:
    port = free_port()
    wish = PortRequest("tcp", 80, "127.0.0.1", range(port, port + 1))
    assert ports.reserve(wish) == port
    with pytest.raises(PortInUse, match=f"Bind for 127.0.0.1:{port} failed: port is already allocated"):
        ports.reserve(wish)
    with pytest.raises(PortInUse, match="already allocated"):
        ports.reserve(PortRequest("tcp", 80, ANY, range(port, port + 1)))
    with pytest.raises(OSError, match="in use"), socket.create_server(("127.0.0.1", port)):
        pass
    ports.release_port("tcp", "127.0.0.1", port)
    ports.release_port("tcp", "127.0.0.1", port)
    assert ports.reserve(wish) == port
    ports.close()


def test_a_port_of_another_program_is_refused(ports: HostPorts) -> None:
    with socket.create_server(("127.0.0.1", 0)) as server:
        port = server.getsockname()[1]
        with pytest.raises(PortInUse, match="address already in use"):
            ports.reserve(PortRequest("tcp", 80, "127.0.0.1", range(port, port + 1)))
    ports.close()


def test_a_range_takes_its_first_free_port_and_protocols_are_apart(ports: HostPorts) -> None:
    port = free_port()
    wish = PortRequest("tcp", 80, "127.0.0.1", range(port, min(port + 50, 65535)))
    first, second = ports.reserve(wish), ports.reserve(wish)
    assert first < second
    assert ports.reserve(PortRequest("udp", 80, "127.0.0.1", range(first, first + 1))) == first
    ports.close()


def test_ephemeral_ports_are_allocated_in_order_without_immediate_reuse(ports: HostPorts) -> None:
    """In order, also when one was given back: whoever still calls the last container finds nobody, not another."""
    wish = PortRequest("udp", 53, "127.0.0.1", range(0))
    got = [ports.reserve(wish) for _ in range(20)]
    assert got == sorted(set(got))
    assert all(port in EPHEMERAL for port in got)
    ports.release_port("udp", "127.0.0.1", got[-1])
    assert ports.reserve(wish) > got[-1]
    ports.close()


async def test_connections_are_reset_until_a_proxy_gets_the_socket(ports: HostPorts) -> None:
    port = ports.reserve(PortRequest("tcp", 80, "127.0.0.1", range(0)))
    reader, writer = await asyncio.open_connection("127.0.0.1", port)
    ports.reset_connections("127.0.0.1", port)
    with pytest.raises(ConnectionResetError):
        await asyncio.wait_for(reader.read(), 10)
    writer.close()

    listener = ports.lend_socket("tcp", "127.0.0.1", port)
    _, writer = await asyncio.open_connection("127.0.0.1", port)
    listener.accept()[0].close()
    writer.close()
    ports.close()
