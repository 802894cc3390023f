"""The default bridge of engines that share a host, that have none, or that take it along.

In a network namespace of the test's own (see test_networks.py)."""

import asyncio
import subprocess
from collections.abc import Iterator
from pathlib import Path

import msgspec
import pytest

from api.errors import InvalidArgument
from api.types.endpoint import EndpointSettings, PortBinding
from api.types.network import NetworkCreate
from tests.integration.networking import alone, ask_from, controller, echo, links, request, sole_address
from tests.integration.shoald import running
from tests.support.host_rules import listed, nft
from worker.engine.networks.config import NetworkConfig
from worker.engine.syscalls import netns

pytestmark = pytest.mark.root

ALONG = NetworkConfig(remove_bridge=True)


@pytest.fixture(autouse=True)
def _namespaces(tmp_path: Path) -> Iterator[None]:
    """Let go of the namespaces of containers that a test leaves running."""
    yield
    for path in tmp_path.glob("**/run/netns/*"):
        netns.remove(path)


def root(tmp_path: Path, name: str) -> Path:
    (tmp_path / name).mkdir(exist_ok=True)
    return tmp_path / name


def test_two_engines_on_one_host_do_not_disturb_each_other(tmp_path: Path) -> None:
    async def body() -> None:
        first, second = root(tmp_path, "first"), root(tmp_path, "second")
        async with controller(first) as one:
            web, asking = await one.attach(request(first, "web")), await one.attach(request(first, "asking"))
            with echo(web, 80):
                async with controller(second) as other:
                    await other.create(NetworkCreate(name="own"))
                    await one.create(NetworkCreate(name="own"))
                    theirs = await other.attach(request(second, "theirs"))
                    shown = [engine.inspect(name).ipam.config for engine in (one, other) for name in ("bridge", "own")]
                    assert len({config[0].subnet for config in shown if config}) == 4
                    assert (await ask_from(asking, sole_address(web), 80)).endswith("hello")
                    with pytest.raises(TimeoutError):
                        await ask_from(theirs, sole_address(web), 80, timeout=0.5)
                async with controller(second, config=msgspec.structs.replace(ALONG, mtu=1400)) as other:
                    await other.reconcile([])
                assert (await ask_from(asking, sole_address(web), 80)).endswith("hello")
            assert {name for name in links() if name.startswith("shoal")} == {"shoal0"}

    alone(body)


def test_forty_engines_remove_their_bridges_and_leave_nothing(tmp_path: Path) -> None:
    async def body() -> None:
        await asyncio.to_thread(nft, "add table ip filter")
        await asyncio.to_thread(
            nft, "add chain ip filter FORWARD { type filter hook forward priority 0; policy drop; }"
        )
        before = await asyncio.to_thread(listed)
        for number in range(40):
            async with controller(root(tmp_path, str(number)), config=ALONG) as networks:
                assert await asyncio.to_thread(listed) != before
                assert networks.inspect("bridge").ipam.config
        assert links() == {"lo"}
        assert await asyncio.to_thread(listed) == before

    alone(body)


def test_a_bridge_with_containers_on_it_stays_and_is_the_same_afterwards(tmp_path: Path) -> None:
    async def body() -> None:
        async with controller(tmp_path, config=ALONG) as networks:
            web = await networks.attach(request(tmp_path, "web"))
            before = networks.inspect("bridge")
        assert "shoal0" in links()
        async with controller(tmp_path, config=ALONG) as networks:
            await networks.reconcile([("web" * 64)[:64]])
            assert await networks.sandbox_of(("web" * 64)[:64]) == web
            await networks.detach(("web" * 64)[:64])
        assert links() == {"lo"}
        async with controller(tmp_path, config=ALONG) as networks:
            after = networks.inspect("bridge")
            assert (after.id, after.ipam) == (before.id, before.ipam)

    alone(body)


def test_an_engine_picks_the_next_bridge_name_if_another_took_its_own(tmp_path: Path) -> None:
    async def body() -> None:
        first, second = root(tmp_path, "first"), root(tmp_path, "second")
        async with controller(first, config=ALONG):
            pass
        async with controller(second) as other:
            await other.attach(request(second, "web"))
            async with controller(first, config=ALONG):
                assert {"shoal0", "shoal1"} <= links()
            assert "shoal0" in links()

    alone(body)


def test_without_a_default_bridge_containers_are_alone_until_they_join_a_network(tmp_path: Path) -> None:
    async def body() -> None:
        async with controller(tmp_path):
            assert "shoal0" in links()
        async with controller(tmp_path, config=NetworkConfig(bridge="none")) as networks:
            assert links() == {"lo"}
            assert [network.name for network in networks.list({})] == ["host", "none"]
            ports = {"80/tcp": [PortBinding(host_port="8080")]}
            web = await networks.attach(request(tmp_path, "web", ports=ports))
            assert web.netns is not None
            assert netns.call(web.netns, links) == {"lo"}
            assert web.endpoints == {"bridge": EndpointSettings()}
            assert web.ports == {}
            await networks.create(NetworkCreate(name="own"))
            await networks.connect(("web" * 64)[:64], "own", EndpointSettings())
            assert netns.call(web.netns, links) == {"lo", "eth0"}
            both = request(tmp_path, "both", endpoints={"own": EndpointSettings()})
            assert set((await networks.attach(both)).endpoints) == {"bridge", "own"}
        async with controller(tmp_path) as networks:
            assert networks.inspect("bridge").ipam.config

    alone(body)


def test_a_daemon_without_a_default_bridge_and_with_servers_of_its_own() -> None:
    with running("-b", "none", "--dns", "192.0.2.53", "--dns-search", "own.test", "--remove-bridge") as api:
        assert [network["Name"] for network in api.ok("GET", "/networks")] == ["host", "none"]
        web = api.run("web", host={"PortBindings": {"80/tcp": [{"HostPort": "8080"}]}})
        settings = api.inspect(web)["NetworkSettings"]
        assert (settings["Ports"], settings["IPAddress"], list(settings["Networks"])) == ({}, "", ["bridge"])
        assert "eth0" not in api.exec(web, "ip", "link")[1]
        api.ok("POST", f"/containers/{web}/restart", t=0)
        api.ok("POST", "/networks/create", {"Name": "own"})
        api.ok("POST", "/networks/own/connect", {"Container": web})
        api.ok("POST", f"/containers/{web}/restart", t=0)
        assert "eth0" in api.exec(web, "ip", "link")[1]
        for mode in ("host", "default"):
            text = api.output("cat", "/etc/resolv.conf", host={"NetworkMode": mode})
            assert "nameserver 192.0.2.53\n" in text
            assert "search own.test\n" in text


def test_the_hosts_gateway_is_that_of_the_default_bridge_on_every_network(tmp_path: Path) -> None:
    """Services of the host listen there, and firewalls let that address in."""

    async def body() -> None:
        async with controller(tmp_path, config=NetworkConfig(bip="10.77.0.1/16")) as networks:
            await networks.create(NetworkCreate(name="own"))
            made = await networks.attach(request(tmp_path, "web", mode="own", extra_hosts=["host:host-gateway"]))
            assert made.endpoints["own"].gateway != "10.77.0.1"
            assert "10.77.0.1\thost\n" in made.hosts.read_text()

    alone(body)


def test_containers_use_another_host_as_their_gateway(tmp_path: Path) -> None:
    six = {"bip": "10.77.0.1/16", "fixed_cidr_v6": "fd00:77::/64"}
    config = NetworkConfig(**six, default_gateway="10.77.0.2", default_gateway_v6="fd00:77::9")

    async def body() -> None:
        async with controller(tmp_path, config=NetworkConfig(**six)):
            pass
        async with controller(tmp_path, config=config) as networks:
            made = await networks.attach(request(tmp_path, "web", extra_hosts=["host:host-gateway"]))
            endpoint = made.endpoints["bridge"]
            assert (endpoint.gateway, endpoint.ipv6_gateway) == ("10.77.0.2", "fd00:77::9")
            assert endpoint.ip_address == "10.77.0.3", "the gateway's address is nobody else's"
            assert "10.77.0.1\thost\n" in made.hosts.read_text()
            assert made.netns is not None
            routes = await asyncio.to_thread(netns.call, made.netns, Path("/proc/thread-self/net/route").read_text)
            assert "02004D0A" in routes, "10.77.0.2, as the kernel writes it"

    alone(body)


@pytest.mark.parametrize(
    ("settings", "words"),
    [
        ({"default_gateway": "10.78.0.1"}, "default-gateway: 10.78.0.1 can't be"),
        ({"default_gateway": "10.77.0.1"}, "default-gateway: 10.77.0.1 can't be"),
        ({"fixed_cidr_v6": "fd00:77::/64", "default_gateway_v6": "fd00:78::1"}, "default-gateway-v6: fd00:78::1 can't"),
    ],
)
def test_a_gateway_outside_the_bridges_subnet(tmp_path: Path, settings: dict[str, str], words: str) -> None:
    async def body() -> None:
        with pytest.raises(InvalidArgument, match=words):
            async with controller(tmp_path, config=NetworkConfig(bip="10.77.0.1/16", **settings)):
                pass

    alone(body)


def test_ipv6_without_a_subnet_and_with_an_address(tmp_path: Path) -> None:
    async def body() -> None:
        async def address(config: NetworkConfig) -> str:
            async with controller(tmp_path, config=config) as networks:
                made = await networks.attach(request(tmp_path, "web", extra_hosts=["host:host-gateway"]))
                bridge = made.endpoints["bridge"]
                for gateway in filter(None, (bridge.gateway, bridge.ipv6_gateway)):
                    assert f"{gateway}\thost\n" in made.hosts.read_text()
                await networks.detach(("web" * 64)[:64])
                return bridge.global_ipv6_address

        chosen = await address(NetworkConfig(ipv6=True))
        assert chosen.startswith("fd")
        assert await address(NetworkConfig(ipv6=True)) == chosen, "the subnet stays"
        given = {"bip6": "fd00:77::9/64", "fixed_cidr_v6": "fd00:77::1:0/112"}
        assert (await address(NetworkConfig(**given))).startswith("fd00:77::1:")
        assert await address(NetworkConfig()) == ""

    alone(body)


def test_the_subnet_of_the_users_bridge_or_of_fixed_cidr(tmp_path: Path) -> None:
    async def body() -> None:
        async def subnet(**settings: str) -> tuple[str, str]:
            async with controller(tmp_path, config=NetworkConfig(**settings)) as networks:
                (config,) = networks.inspect("bridge").ipam.config or ()
                return config.subnet, config.gateway

        assert await subnet(fixed_cidr="192.168.50.0/24") == ("192.168.50.0/24", "192.168.50.1")
        for words in ("link add br9 type bridge", "addr add 192.169.1.7/24 dev br9"):
            subprocess.check_call(["ip", *words.split()])
        for _ in range(2):
            assert await subnet(bridge="br9") == ("192.169.1.0/24", "192.169.1.7")
        shown = subprocess.check_output(["ip", "-4", "-o", "addr", "show", "dev", "br9"], text=True)
        assert len(shown.splitlines()) == 1, "the bridge keeps its address, and gets no second"

    alone(body)


def test_the_bridge_of_dockerd_keeps_its_ipv6_address_in_a_wider_range(tmp_path: Path) -> None:
    config = NetworkConfig(bridge="docker0", owns_bridge=True, fixed_cidr_v6="fd00:1::/56")

    async def body() -> None:
        for words in ("link add docker0 type bridge", "addr add fd00:1::99/64 dev docker0"):
            subprocess.check_call(["ip", *words.split()])
        for _ in range(2):
            async with controller(tmp_path, config=config) as networks:
                _, pool = networks.inspect("bridge").ipam.config or ()
                assert (pool.subnet, pool.gateway) == ("fd00:1::/56", "fd00:1::99")
                assert networks.pending_settings() == []
                shown = subprocess.check_output(["ip", "-6", "-o", "addr", "show", "scope", "global"], text=True)
                assert [line.split()[3] for line in shown.splitlines()] == ["fd00:1::99/56"]

    alone(body)


@pytest.mark.parametrize(
    "later", [NetworkConfig(), NetworkConfig(bridge="none"), NetworkConfig(bridge="br0", mtu=1400)]
)
def test_the_bridge_of_an_administrator_is_never_removed(tmp_path: Path, later: NetworkConfig) -> None:
    def ip(*words: str) -> str:
        return subprocess.run(["ip", *words], check=True, capture_output=True, text=True).stdout

    async def body() -> None:
        ip("link", "add", "br0", "type", "bridge")
        ip("address", "add", "192.168.50.2/24", "dev", "br0")
        ip("link", "set", "br0", "up")
        ip("route", "add", "default", "via", "192.168.50.1")
        for config in (NetworkConfig(bridge="br0"), later, NetworkConfig(bridge="br0", remove_bridge=True)):
            async with controller(tmp_path, config=config):
                pass
            assert "default via 192.168.50.1 dev br0" in ip("route")

    alone(body)
