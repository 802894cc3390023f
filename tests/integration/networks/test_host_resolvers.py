"""Containers' name servers while the host's change, and where only the host reaches them.

In a network namespace of the test's own (see test_networks.py)."""

import asyncio
from collections.abc import Iterator
from pathlib import Path

import dns.message
import dns.rcode
import pytest
from pyroute2 import IPRoute

from api.types.network import NetworkCreate
from tests.integration.networking import alone, controller, request
from tests.support.network_controller import Upstream, addresses, resolve
from tests.support.waiting import DEADLINE_S
from worker.engine.networks.config import NetworkConfig
from worker.engine.syscalls import netns

pytestmark = pytest.mark.root

_NODAD = 2
"""IFA_F_NODAD: the address can be used at once."""


@pytest.fixture(autouse=True)
def _namespaces(tmp_path: Path) -> Iterator[None]:
    """Let go of the namespaces of containers that a test leaves running."""
    yield
    for path in (tmp_path / "run/netns").glob("*"):
        netns.remove(path)


async def until_in(file: Path, text: str) -> None:
    async with asyncio.timeout(DEADLINE_S):
        while text not in file.read_text():
            await asyncio.sleep(0.02)


def test_containers_follow_when_the_host_joins_another_network(tmp_path: Path) -> None:
    """Those that run, on either kind of network; also to what changed while no daemon was there."""
    config = NetworkConfig(resolv_conf=tmp_path / "resolv.conf", resolved_conf=tmp_path / "resolved.conf")
    names = [(name * 64)[:64] for name in ("plain", "named", "edited")]

    async def body() -> None:
        loop = asyncio.get_running_loop()
        config.resolv_conf.write_text("nameserver 192.0.2.1\nsearch home.test\n")
        upstream, _ = await loop.create_datagram_endpoint(Upstream, local_addr=("127.0.0.1", 53))
        async with controller(tmp_path, config=config) as networks:
            await networks.reconcile([])
            await networks.create(NetworkCreate(name="blue"))
            plain = await networks.attach(request(tmp_path, "plain"))
            named = await networks.attach(request(tmp_path, "named", mode="blue"))
            edited = await networks.attach(request(tmp_path, "edited"))
            assert plain.resolv_conf.read_text() == "search home.test\nnameserver 192.0.2.1\n"
            edited.resolv_conf.write_text("nameserver 192.0.2.99\n")
            config.resolv_conf.write_text("nameserver 127.0.0.1\nnameserver 192.0.2.2\nsearch office.test\n")
            assert await addresses(named, "example.test") == {"192.0.2.7"}  # at once
            await until_in(plain.resolv_conf, "nameserver 192.0.2.2")
            await until_in(named.resolv_conf, "search office.test")
        config.resolv_conf.write_text("nameserver 192.0.2.3\n")
        async with controller(tmp_path, config=config) as networks:
            await networks.reconcile(names)
            await until_in(plain.resolv_conf, "nameserver 192.0.2.3")
            assert edited.resolv_conf.read_text() == "nameserver 192.0.2.99\n"
            for name in names:
                await networks.detach(name)
        upstream.close()
        await asyncio.sleep(0)

    alone(body)


def test_servers_that_only_the_host_reaches_serve_the_default_bridge(tmp_path: Path) -> None:
    """On its loopback, or on a link of its own as routers announce themselves. Containers there have no names."""
    config = NetworkConfig(resolv_conf=tmp_path / "resolv.conf", resolved_conf=tmp_path / "resolved.conf")

    def a_link() -> None:
        with IPRoute() as ip:
            ip.link("add", ifname="up0", kind="veth", peer={"ifname": "up1"})
            for name in ("up0", "up1"):
                ip.link("set", index=ip.link_lookup(ifname=name)[0], state="up")
            (index,) = ip.link_lookup(ifname="up0")
            ip.addr("add", index=index, address="fe80::53", prefixlen=64, flags=_NODAD)

    async def body() -> None:
        loop = asyncio.get_running_loop()
        await asyncio.to_thread(a_link)
        for server in ("127.0.0.1", "fe80::53%up0"):
            upstream, _ = await loop.create_datagram_endpoint(Upstream, local_addr=(server, 53))
            config.resolv_conf.write_text(f"nameserver {server}\n")
            async with controller(tmp_path, config=config) as networks:
                one = await networks.attach(request(tmp_path, "one"))
                two = await networks.attach(request(tmp_path, "two"))
                assert await addresses(one, "example.test") == {"192.0.2.7"}
                assert (await resolve(one, "two")).rcode() == dns.rcode.NXDOMAIN
                assert "127.0.0.11" in two.resolv_conf.read_text()
                for name in ("one", "two"):
                    await networks.detach((name * 64)[:64])
            upstream.close()
            await asyncio.sleep(0)

    alone(body)


def test_an_upstream_without_an_answer_is_skipped(tmp_path: Path) -> None:
    class Refusing(Upstream):
        def datagram_received(self, data: bytes, addr: object) -> None:
            response = dns.message.make_response(dns.message.from_wire(data))
            response.set_rcode(dns.rcode.REFUSED)
            self.transport.sendto(response.to_wire(), addr)  # type: ignore[attr-defined]

    async def body() -> None:
        loop = asyncio.get_running_loop()
        first, _ = await loop.create_datagram_endpoint(Refusing, local_addr=("127.0.0.1", 53))
        second, _ = await loop.create_datagram_endpoint(Upstream, local_addr=("127.0.0.2", 53))
        async with controller(tmp_path) as networks:
            await networks.create(NetworkCreate(name="blue"))
            one = await networks.attach(request(tmp_path, "one", mode="blue", dns=["127.0.0.1", "127.0.0.2"]))
            two = await networks.attach(request(tmp_path, "two", mode="blue", dns=["127.0.0.1"]))
            assert await addresses(one, "example.test") == {"192.0.2.7"}
            assert (await resolve(two, "example.test")).rcode() == dns.rcode.REFUSED
            for name in ("one", "two"):
                await networks.detach((name * 64)[:64])
        first.close()
        second.close()
        await asyncio.sleep(0)

    alone(body)
