"""Connections and datagrams from IPv6 addresses of the host to containers without such an address."""

import asyncio
import os
import signal
import socket
import time
from collections.abc import Iterator
from pathlib import Path

import pytest
from msgspec.structs import replace

from api.errors import NotSupported
from api.types.endpoint import PortBinding
from tests.integration.networking import alone, ask_from, ask_here, controller, echo, relays, request, wire
from tests.support.waiting import DEADLINE_S
from worker.engine.networks.config import NetworkConfig
from worker.engine.networks.ports import proxy
from worker.engine.syscalls import netns

pytestmark = pytest.mark.root
PORTS = {"80/tcp": [PortBinding(host_port="8080")]}
WEB = ("web" * 64)[:64]


@pytest.fixture(autouse=True)
def _namespaces(tmp_path: Path) -> Iterator[None]:
    """Let go of the namespaces of containers that a test leaves running."""
    yield
    for path in (tmp_path / "run/netns").glob("*"):
        netns.remove(path)


async def until_none() -> None:
    end = time.monotonic() + DEADLINE_S
    while relays():
        assert time.monotonic() < end
        await asyncio.sleep(0.01)


@pytest.mark.promise("containers.create.body.HostConfig.PortBindings")
def test_a_published_port_answers_on_ipv6_addresses_of_the_host(tmp_path: Path) -> None:
    async def body() -> None:
        async with controller(tmp_path) as networks:
            await asyncio.to_thread(wire, tmp_path / "run/netns/outside")
            ports = {**PORTS, "53/udp": [PortBinding(host_port="5353")], "81/tcp": [PortBinding("::1", "8081")]}
            web = await networks.attach(request(tmp_path, "web", ports=ports))
            assert [binding.host_ip for binding in web.ports["80/tcp"] or ()] == ["0.0.0.0", "::"]
            assert [binding.host_ip for binding in web.ports["81/tcp"] or ()] == ["::1"]
            assert [binding.host_ip for binding in web.ports["53/udp"] or ()] == ["0.0.0.0", "::"]
            with echo(web, 80), echo(web, 81), echo(web, 53, socket.SOCK_DGRAM):
                for address in ("127.0.0.1", "::1", "fd00:99::1"):
                    assert (await ask_here(address, 8080)).endswith("hello")
                    assert (await ask_here(address, 5353, socket.SOCK_DGRAM)).endswith("hello")
                assert (await ask_here("::1", 8081)).endswith("hello")
                outside = replace(web, netns=tmp_path / "run/netns/outside")
                assert (await ask_from(outside, "fd00:99::1", 8080)).endswith("hello")
            with pytest.raises(ConnectionError):  # nobody listens in the container any more
                await ask_here("::1", 8080)
            await networks.detach(WEB)
            with socket.create_server(("::", 8080), family=socket.AF_INET6):
                pass
        await until_none()

    alone(body)


def test_the_ports_outlive_the_daemon_and_a_killed_proxy(tmp_path: Path) -> None:
    async def answers() -> None:
        assert (await ask_here("::1", 8080)).endswith("hello")
        assert (await ask_here("::1", 5353, socket.SOCK_DGRAM)).endswith("hello")

    async def body() -> None:
        async with controller(tmp_path) as networks:
            ports = {**PORTS, "53/udp": [PortBinding(host_port="5353")]}
            web = await networks.attach(request(tmp_path, "web", ports=ports))
            await networks.attach(request(tmp_path, "gone", ports={"80/tcp": [PortBinding(host_port="8081")]}))
            with echo(web, 80), echo(web, 53, socket.SOCK_DGRAM):
                await answers()
        with echo(web, 80), echo(web, 53, socket.SOCK_DGRAM):
            await answers()
            (before,) = relays()
            async with controller(tmp_path) as networks:
                await networks.reconcile([WEB])
                await answers()
                with socket.create_server(("::", 8081), family=socket.AF_INET6):
                    pass
                assert relays() == [before]
                os.kill(before, signal.SIGKILL)
                await answers()
                await networks.detach(WEB)
            await until_none()

    alone(body)


def test_an_idle_proxy_ends(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(proxy, "IDLE_S", 0.1)

    async def body() -> None:
        async with controller(tmp_path) as networks:
            web = await networks.attach(request(tmp_path, "web", ports=PORTS))
            with echo(web, 80):
                assert (await ask_here("::1", 8080)).endswith("hello")
            await networks.detach(WEB)
            await until_none()

    alone(body)


def test_without_the_proxy_ports_are_published_on_ipv4_alone(tmp_path: Path) -> None:
    async def body() -> None:
        async with controller(tmp_path, config=NetworkConfig(userland_proxy=False)) as networks:
            web = await networks.attach(request(tmp_path, "web", ports=PORTS))
            assert web.ports["80/tcp"] == [PortBinding("0.0.0.0", "8080")]
            with pytest.raises(ConnectionRefusedError):
                await ask_here("::1", 8080)
            with pytest.raises(NotSupported, match="needs a network with IPv6"):
                await networks.attach(request(tmp_path, "six", ports={"80/tcp": [PortBinding("::", "8081")]}))
        assert relays() == []

    alone(body)


def test_where_ipv6_is_off_ports_are_published_on_ipv4_alone(tmp_path: Path) -> None:
    async def body() -> None:
        Path("/proc/sys/net/ipv6/conf/all/disable_ipv6").write_text("1")
        async with controller(tmp_path) as networks:
            web = await networks.attach(request(tmp_path, "web", ports=PORTS))
            assert web.ports["80/tcp"] == [PortBinding("0.0.0.0", "8080")]

    alone(body)
