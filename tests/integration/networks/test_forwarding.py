"""Whether the host is a router for its neighbours, in a network namespace of the test's own (see test_networks.py)."""

import asyncio
import contextlib
import socket
import subprocess
from collections.abc import AsyncIterator, Iterator
from functools import partial
from pathlib import Path

import pytest
from pyroute2 import IPRoute

from api.types.endpoint import EndpointSettings, PortBinding
from api.types.network import IPAM, IPAMConfig, NetworkCreate
from cli.host import cleanup
from daemon.config.settings import Config
from tests.integration.networking import alone, ask, ask_from, controller, echo, request, wire
from tests.support.host_rules import nft
from tests.support.waiting import DEADLINE_S, eventually
from worker.engine.networks.config import NetworkConfig
from worker.engine.networks.controller import NetworkController
from worker.engine.networks.firewall.foreign import uplinks_without_forwarding
from worker.engine.networks.kernel.nft import list_names_here
from worker.engine.networks.kernel.sysctls import write_sysctl
from worker.engine.networks.model import OPTION_ICC
from worker.engine.networks.overlay import dataplane
from worker.engine.syscalls import netns

pytestmark = pytest.mark.root

PORT = 7000
BEHIND = ("10.77.0.2", "fd00:77::2")
"""A host on a network behind this one."""
OPEN = NetworkConfig(ip_forward_no_drop=True)
FORWARD = """
add table ip filter
add chain ip filter FORWARD { type filter hook forward priority 0; policy drop; }
add rule ip filter FORWARD iifname "wire0" accept
add rule ip filter FORWARD oifname "wire0" accept
"""
"""As somebody leaves it who decides with iptables on what is forwarded."""


@pytest.fixture
def places(tmp_path: Path) -> Iterator[tuple[Path, Path]]:
    """Namespaces for a neighbour and for the host behind."""
    yield tmp_path / "outside", tmp_path / "behind"
    for path in (*(tmp_path / "run/netns").glob("*"), tmp_path / "outside", tmp_path / "behind"):
        netns.remove(path)


@contextlib.asynccontextmanager
async def surroundings(places: tuple[Path, Path], forwarding: str) -> AsyncIterator[None]:
    """Two networks with this host between them. The host behind serves."""
    outside, behind = places
    write_sysctl("ipv4/ip_forward", forwarding)
    write_sysctl("ipv6/conf/all/forwarding", forwarding)
    write_sysctl("ipv6/conf/default/accept_dad", "0")  # addresses can be used at once
    await asyncio.to_thread(wire, outside)
    await asyncio.to_thread(wire, behind, "back0", 77)
    with netns.call(behind, lambda: socket.create_server(("", PORT), family=socket.AF_INET6, dualstack_ipv6=True)):
        yield


def onto_bridge() -> None:
    """Put the host behind on a bridge, as a program for virtual machines does."""
    with IPRoute() as ip:
        ip.link("add", ifname="virbr9", kind="bridge")
        bridge, port = socket.if_nametoindex("virbr9"), socket.if_nametoindex("back0")
        ip.flush_addr(index=port)
        ip.link("set", index=port, master=bridge)
        ip.addr("add", index=bridge, address="10.77.0.1", prefixlen=24)
        ip.link("set", index=bridge, state="up")


def reached(source: Path, addresses: tuple[str, ...] = BEHIND, port: int = PORT) -> list[bool]:
    """Which addresses answer somebody in the namespace `source`."""

    def answers(address: str) -> bool:
        try:
            socket.create_connection((address, port), timeout=0.4).close()
        except OSError:
            return False
        return True

    return netns.call(source, lambda: [answers(address) for address in addresses])


def pinged(source: Path, addresses: tuple[str, ...]) -> list[bool]:
    """Which addresses answer a ping from the namespace `source`."""
    ping = ["nsenter", f"--net={source}", "busybox", "ping", "-c1", "-W2"]
    return [not subprocess.run([*ping, address], capture_output=True, check=False).returncode for address in addresses]


async def with_ipv6(networks: NetworkController) -> None:
    await networks.create(
        NetworkCreate(name="six", enable_ipv6=True, ipam=IPAM(config=[IPAMConfig(subnet="fd00:6::/64")]))
    )


def test_the_host_does_not_route_for_neighbors_if_the_engine_enabled_forwarding(
    tmp_path: Path, places: tuple[Path, Path]
) -> None:
    outside, _ = places

    async def body() -> None:
        async with surroundings(places, "0"):
            async with controller(tmp_path) as networks:
                await with_ipv6(networks)
                web = await networks.attach(
                    request(tmp_path, "web", "six", ports={"80/tcp": [PortBinding(host_port="8080")]})
                )
                assert web.netns is not None
                assert reached(outside) == [False, False]
                assert reached(web.netns) == [True, True]
                with echo(web, 80, family=socket.AF_INET6):
                    for host in ("10.99.0.1", "fd00:99::1"):
                        told = await asyncio.to_thread(netns.call, outside, lambda host=host: ask(host, 8080))
                        assert told.endswith("hello")
                await networks.detach(("web" * 64)[:64])
                await networks.remove("six")
                assert reached(outside) == [False, False]
            nft("flush ruleset")
            async with controller(tmp_path):
                assert reached(outside) == [False, False]
            async with controller(tmp_path, config=OPEN):
                assert reached(outside) == [True, True]

    alone(body)


def test_a_host_that_forwarded_before_keeps_forwarding(tmp_path: Path, places: tuple[Path, Path]) -> None:
    """Whoever turned forwarding on in an earlier boot."""
    for family in ("ip", "ip6"):
        (tmp_path / "run").mkdir(exist_ok=True)
        (tmp_path / f"run/forwarding.{family}").write_text("an-earlier-boot 4026531840")

    async def body() -> None:
        async with surroundings(places, "1"), controller(tmp_path) as networks:
            await with_ipv6(networks)
            assert reached(places[0]) == [True, True]

    alone(body)


def test_forwarding_of_other_programs_keeps_working(tmp_path: Path, places: tuple[Path, Path]) -> None:
    """The host behind is a virtual machine on another program's bridge. Then somebody decides by iptables."""
    outside, behind = places

    async def body() -> None:
        async with surroundings(places, "0"), controller(tmp_path) as networks:
            await networks.reconcile([])
            await asyncio.to_thread(onto_bridge)
            with netns.call(outside, lambda: socket.create_server(("", PORT))):
                assert reached(behind, ("10.99.0.2",)) == [True]
            assert reached(outside, BEHIND[:1]) == [False]
            nft(
                "add table ip nat\n"
                "add chain ip nat PREROUTING { type nat hook prerouting priority -100; }\n"
                f"add rule ip nat PREROUTING iifname wire0 tcp dport 9000 dnat to {BEHIND[0]}:{PORT}"
            )
            assert reached(outside, ("10.99.0.1",), 9000) == [True]
            nft(FORWARD)
            async with asyncio.timeout(DEADLINE_S):
                while await asyncio.to_thread(reached, outside, BEHIND[:1]) != [True]:
                    await asyncio.sleep(0.02)

    alone(body)


def test_other_hosts_reach_only_unprotected_networks(tmp_path: Path, places: tuple[Path, Path]) -> None:
    outside, _ = places
    modes = {f"com.docker.network.bridge.gateway_mode_ipv{family}": "nat-unprotected" for family in (4, 6)}

    async def body() -> None:
        async with surroundings(places, "0"), controller(tmp_path) as networks:
            for number, options in enumerate(({}, modes)):
                pools = [IPAMConfig(subnet=f"10.60.{number}.0/24"), IPAMConfig(subnet=f"fd00:60:{number}::/64")]
                name = f"n{number}"
                await networks.create(
                    NetworkCreate(name=name, enable_ipv6=True, ipam=IPAM(config=pools), options=dict(options))
                )
                web = await networks.attach(request(tmp_path, name, name))
                place = web.endpoints[name]
                with echo(web, 81, family=socket.AF_INET6):
                    found = await asyncio.to_thread(reached, outside, (place.ip_address, place.global_ipv6_address), 81)
                assert found == [bool(options)] * 2
            other = await networks.attach(request(tmp_path, "o", "n0"))
            assert other.netns is not None
            assert reached(other.netns, ("10.60.1.2",), 81) == [False]

    alone(body)


def seen_as(family: socket.AddressFamily, container: Path, outside: Path, neighbour: str) -> str:
    """The address with which a container's connection comes to the neighbour."""
    with (
        netns.call(outside, lambda: socket.create_server(("", PORT), family=family)) as server,
        netns.call(container, lambda: socket.create_connection((neighbour, PORT), timeout=DEADLINE_S)),
    ):
        client, peer = server.accept()
        client.close()
        return str(peer[0])


def six_with(name: str, options: dict[str, str]) -> NetworkCreate:
    pools = [IPAMConfig(subnet="10.60.0.0/24"), IPAMConfig(subnet="fd00:60::/64")]
    return NetworkCreate(name=name, enable_ipv6=True, ipam=IPAM(config=pools), options=options)


def test_a_routed_network_has_published_ports_at_its_own_addresses(tmp_path: Path, places: tuple[Path, Path]) -> None:
    outside, _ = places
    own, host = ("10.60.0.2", "fd00:60::2"), ("10.99.0.1", "fd00:99::1")
    modes = {f"com.docker.network.bridge.gateway_mode_ipv{family}": "routed" for family in (4, 6)}
    ports = {"80/tcp": [PortBinding(host_port="8080")], "81/tcp": [PortBinding(host_ip="::")]}
    web_id = ("web" * 64)[:64]

    async def body() -> None:
        async with surroundings(places, "0"):
            async with controller(tmp_path) as networks:
                await networks.create(six_with("routed", modes))
                web = await networks.attach(request(tmp_path, "web", "routed", ports=ports))
                assert web.ports["80/tcp"] == [PortBinding(host_ip=every, host_port="") for every in ("0.0.0.0", "::")]
                # No port of the host is taken, so another container may ask for the same.
                await networks.attach(request(tmp_path, "two", "routed", ports=ports))
            nft("flush ruleset")
            async with controller(tmp_path) as networks:
                await networks.reconcile([web_id, ("two" * 64)[:64]])
                assert web.netns is not None
                with contextlib.ExitStack() as servers:
                    for port in (80, 81, 82):
                        servers.enter_context(echo(web, port, family=socket.AF_INET6))
                    found = [await asyncio.to_thread(reached, outside, own, port) for port in (80, 81, 82)]
                    assert found == [[True, True], [False, True], [False, False]]
                    assert await asyncio.to_thread(reached, outside, host, 8080) == [False, False]
                    other = await networks.attach(request(tmp_path, "other"))
                    assert (await ask_from(other, own[0], 80)).endswith("hello")
                assert await asyncio.to_thread(pinged, outside, own) == [True, True]
                assert seen_as(socket.AF_INET, web.netns, outside, "10.99.0.2") == own[0]
                assert seen_as(socket.AF_INET6, web.netns, outside, "fd00:99::2") == own[1]
                await networks.disconnect(web_id, "routed")
                await networks.connect(web_id, "routed", EndpointSettings())
                again = await networks.sandbox_of(web_id)
                assert again is not None
                with echo(again, 80):
                    address = again.endpoints["routed"].ip_address
                    assert await asyncio.to_thread(reached, outside, (address,), 80) == [True]

    alone(body)


def test_a_network_may_be_routed_in_one_family(tmp_path: Path, places: tuple[Path, Path]) -> None:
    outside, _ = places

    async def body() -> None:
        async with surroundings(places, "0"), controller(tmp_path) as networks:
            await networks.create(six_with("half", {"com.docker.network.bridge.gateway_mode_ipv6": "routed"}))
            web = await networks.attach(
                request(tmp_path, "web", "half", ports={"80/tcp": [PortBinding(host_port="8080")]})
            )
            with echo(web, 80, family=socket.AF_INET6):
                assert await asyncio.to_thread(reached, outside, ("10.99.0.1", "fd00:99::1"), 8080) == [True, False]
                assert await asyncio.to_thread(reached, outside, ("10.60.0.2", "fd00:60::2"), 80) == [False, True]
            assert await asyncio.to_thread(pinged, outside, ("10.60.0.2", "fd00:60::2")) == [False, True]

    alone(body)


def test_packets_leave_with_the_chosen_ipv6_address(tmp_path: Path, places: tuple[Path, Path]) -> None:
    async def body() -> None:
        async with surroundings(places, "0"), controller(tmp_path) as networks:
            await networks.create(six_with("chosen", {"com.docker.network.host_ipv6": "fd00:77::1"}))
            web = await networks.attach(request(tmp_path, "web", "chosen"))
            assert web.netns is not None
            assert seen_as(socket.AF_INET6, web.netns, places[0], "fd00:99::2") == "fd00:77::1"

    alone(body)


@pytest.mark.parametrize("before", ["0", "1"])
def test_reset_settings_are_restored_and_only_a_router_routes_afterwards(
    before: str, tmp_path: Path, places: tuple[Path, Path], monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(dataplane, "CHECK_S", 10 * DEADLINE_S)  # only the kernel's event can cause the repair

    async def body() -> None:
        async with surroundings(places, before), controller(tmp_path) as networks:
            await networks.reconcile([])
            await with_ipv6(networks)
            await networks.create(NetworkCreate(name="apart", options={OPTION_ICC: "false"}))
            web = await networks.attach(request(tmp_path, "web", "six"))
            assert not networks.restored_settings
            for count, path in enumerate(("ipv4/ip_forward", "ipv6/conf/all/forwarding"), 1):
                write_sysctl(path, "0")
                await eventually(lambda count=count: len(networks.restored_settings) == count)
            await eventually(lambda: reached(web.netns) == [True, True])
            await eventually(lambda: reached(places[0]) == [before == "1"] * 2)

            write_sysctl("bridge/bridge-nf-call-iptables", "0")
            report = await networks.check_data_plane()
            assert report.repairs == ("kernel settings: net.bridge.bridge-nf-call-iptables",)

            subprocess.run(["ip", "route", "add", "192.0.2.0/24", "via", BEHIND[0]], check=True)
            assert uplinks_without_forwarding() == []
            for link in ("shoal0", "back0"):
                write_sysctl(f"ipv4/conf/{link}/forwarding", "0")
            assert (await networks.check_data_plane()).repairs == ("kernel settings: net.ipv4.conf.shoal0.forwarding",)
            assert uplinks_without_forwarding() == ["back0"]
            assert (await networks.check_data_plane()).repairs == ()

    alone(body)


@pytest.mark.parametrize(("address", "header_bytes"), [("10.77.0.2", 40), ("fd00:77::2", 60)])
def test_a_container_receives_large_responses_over_an_uplink_with_a_low_mtu(
    tmp_path: Path, places: tuple[Path, Path], address: str, header_bytes: int
) -> None:
    """Only the host's end of the link has the low MTU, so larger packets are dropped without an ICMP error."""
    _, behind = places

    def lower_mtu() -> None:
        with IPRoute() as ip:
            ip.link("set", index=socket.if_nametoindex("back0"), mtu=1450)

    def download(container: Path) -> None:
        listen = partial(socket.create_server, ("", PORT + 1), family=socket.AF_INET6, dualstack_ipv6=True)
        with (
            netns.call(behind, listen) as server,
            netns.call(container, lambda: socket.create_connection((address, PORT + 1), DEADLINE_S)) as client,
            server.accept()[0] as accepted,
        ):
            assert accepted.getsockopt(socket.IPPROTO_TCP, socket.TCP_MAXSEG) <= 1450 - header_bytes
            accepted.sendall(bytes(20_000))
            accepted.close()
            with client.makefile("rb") as stream:
                assert len(stream.read()) == 20_000

    async def body() -> None:
        async with surroundings(places, "0"), controller(tmp_path) as networks:
            await asyncio.to_thread(lower_mtu)
            await with_ipv6(networks)
            web = await networks.attach(request(tmp_path, "web", "six"))
            await asyncio.to_thread(download, web.netns)
            await networks.detach(("web" * 64)[:64])

    alone(body)


@pytest.mark.parametrize("forwarding", ["0", "1"])
def test_an_uninstallation_leaves_the_host_a_router_only_if_it_was_one(
    tmp_path: Path, places: tuple[Path, Path], forwarding: str
) -> None:
    async def body() -> None:
        async with surroundings(places, forwarding):
            async with controller(tmp_path) as networks:
                await with_ipv6(networks)
            cleanup._remove_tables(Config(data_root=tmp_path / "data", exec_root=tmp_path / "run"), deciding=())
            assert len(list_names_here()) == (forwarding == "0")
            assert await asyncio.to_thread(reached, places[0]) == [forwarding == "1"] * 2

    alone(body)
