"""IPv6 networks on the real kernel, in a network namespace of the test's own (see test_networks.py)."""

import asyncio
import socket
from collections.abc import Iterator
from pathlib import Path

import dns.message
import dns.query
import dns.reversename
import pytest
from msgspec.structs import replace

from api.errors import Conflict, NotSupported
from api.types.endpoint import EndpointIPAMConfig, EndpointSettings, PortBinding
from api.types.network import IPAM, IPAMConfig, NetworkCreate
from tests.integration.networking import alone, ask_from, ask_here, controller, echo, everywhere, links, request, wire
from tests.support.waiting import DEADLINE_S
from worker.engine.interfaces import Sandbox
from worker.engine.networks.kernel.nft import Context
from worker.engine.networks.ports.allocator import PortInUse
from worker.engine.syscalls import netns

pytestmark = pytest.mark.root


@pytest.fixture(autouse=True)
def _namespaces(tmp_path: Path) -> Iterator[None]:
    """Let go of the namespaces of containers that a test leaves running."""
    yield
    for path in (tmp_path / "run/netns").glob("*"):
        netns.remove(path)


def six(name: str = "six", subnet: str = "fd00:6::/64", **more: object) -> NetworkCreate:
    ipam = IPAM(config=[IPAMConfig(subnet=subnet)])
    return NetworkCreate(name=name, enable_ipv6=True, ipam=ipam, **more)  # type: ignore[arg-type]


def address6(sandbox: Sandbox, network: str = "six") -> str:
    return sandbox.endpoints[network].global_ipv6_address


def tables() -> set[str]:
    """Families that have an nftables table here."""
    context = Context()
    try:
        return {line.split()[1] for line in context.run("list tables").splitlines()}
    finally:
        context.free()


def setting(path: str) -> str:
    """Of the calling thread's network namespace."""
    return (Path("/proc/sys/net") / path).read_text().strip()


@pytest.mark.promise("networks.create.b9", "networks.create.body.EnableIPv6")
def test_containers_reach_each_other_and_the_host_and_nothing_is_left(tmp_path: Path) -> None:
    async def body() -> None:
        async with controller(tmp_path) as networks:
            assert setting("ipv6/conf/all/forwarding") == "0"
            await networks.create(six())
            assert setting("ipv6/conf/all/forwarding") == "1"
            one = await networks.attach(request(tmp_path, "one", "six"))
            two = await networks.attach(request(tmp_path, "two", "six"))
            end = one.endpoints["six"]
            assert (end.global_ipv6_address, end.global_ipv6_prefix_len, end.ipv6_gateway) == (
                "fd00:6::2",
                64,
                "fd00:6::1",
            )
            assert end.ip_address
            assert end.mac_address.startswith("02:42:")
            assert one.hosts.read_text().endswith("172.18.0.2\tone\nfd00:6::2\tone\n")
            shown = networks.inspect("six")
            assert shown.enable_ipv6
            assert [config.subnet for config in shown.ipam.config or ()] == ["172.18.0.0/16", "fd00:6::/64"]
            assert {container.ipv6_address for container in shown.containers.values()} == {
                "fd00:6::2/64",
                "fd00:6::3/64",
            }
            with echo(two, 80, family=socket.AF_INET6):
                assert await ask_from(one, address6(two), 80) == "fd00:6::2 hello"
                assert await ask_here(address6(two), 80) == "fd00:6::1 hello"
            with socket.create_server(("fd00:6::1", 7000), family=socket.AF_INET6):
                assert one.netns is not None
                call = socket.create_connection
                await asyncio.to_thread(netns.call, one.netns, lambda: call(("fd00:6::1", 7000), 3).close())
            for name in ("one", "two"):
                await networks.detach((name * 64)[:64])
            await networks.remove("six")
        assert links() == {"lo", "shoal0"}
        assert tables() == {"ip", "ip6"}  # the host is still no router for others

    alone(body)


def test_networks_without_ipv6_have_none_of_it(tmp_path: Path) -> None:
    async def body() -> None:
        async with controller(tmp_path) as networks:
            await networks.create(NetworkCreate(name="four"))
            one = await networks.attach(request(tmp_path, "one", "four"))
            assert one.netns is not None
            assert netns.call(one.netns, lambda: setting("ipv6/conf/eth0/disable_ipv6")) == "1"
            assert tables() == {"ip"}
            assert setting("ipv6/conf/all/forwarding") == "0"
            assert setting(f"ipv6/conf/{next(link for link in links() if link.startswith('br-'))}/accept_ra") == "0"

    alone(body)


@pytest.mark.promise(
    "containers.create.body.NetworkingConfig.EndpointsConfig.<network>.IPAMConfig.IPv6Address",
    "containers.create.body.NetworkingConfig.EndpointsConfig.<network>.IPAMConfig.LinkLocalIPs",
    "containers.create.b66",
)
def test_static_ipv6_addresses(tmp_path: Path) -> None:
    async def body() -> None:
        async with controller(tmp_path) as networks:
            await networks.create(six(subnet="fd00:6::/64"))
            wish = EndpointIPAMConfig(ipv6_address="fd00:6::99", link_local_ips=["169.254.34.68", "fe80::77"])
            web = await networks.attach(
                request(tmp_path, "web", "six", endpoints={"six": EndpointSettings(ipam_config=wish, aliases=["www"])})
            )
            assert address6(web) == "fd00:6::99"
            assert web.endpoints["six"].ipam_config == wish
            friend = await networks.attach(request(tmp_path, "friend", "six"))
            with echo(web, 80), echo(web, 81, family=socket.AF_INET6):
                assert (await ask_from(friend, "fd00:6::99", 81)).endswith("hello")
                assert (await ask_from(friend, "fe80::77%eth0", 81)).endswith("hello")
                assert web.netns is not None
                assert "hello" in await ask_from(web, "169.254.34.68", 80)
            with pytest.raises(Conflict, match="Address already in use"):
                await networks.attach(
                    request(tmp_path, "rival", "six", endpoints={"six": EndpointSettings(ipam_config=wish)})
                )
            rival = await networks.attach(request(tmp_path, "rival", "six"))
            assert rival.endpoints["six"].ip_address == "172.18.0.4"

    alone(body)


def test_names_have_both_kinds_of_addresses(tmp_path: Path) -> None:
    async def body() -> None:
        async with controller(tmp_path) as networks:
            await networks.create(six())
            await networks.create(NetworkCreate(name="four"))
            web = await networks.attach(request(tmp_path, "web", "six"))
            await networks.attach(request(tmp_path, "old", "four"))
            await networks.connect(("web" * 64)[:64], "four", EndpointSettings())

            def ask(name: str, kind: str) -> list[str]:
                answer = dns.query.udp(dns.message.make_query(name, kind), "127.0.0.11", timeout=DEADLINE_S)
                return [item.to_text() for rrset in answer.answer for item in rrset]

            async def answers(name: str, kind: str) -> list[str]:
                assert web.netns is not None
                return await asyncio.to_thread(netns.call, web.netns, lambda: ask(name, kind))

            assert await answers("web", "AAAA") == ["fd00:6::2"]
            assert await answers("web", "A") == ["172.18.0.2"]
            assert await answers("old", "AAAA") == []
            assert await answers("old", "A") == ["172.19.0.2"]
            assert await answers(dns.reversename.from_address("fd00:6::2").to_text(), "PTR") == ["web.six."]

    alone(body)


def test_published_ports_answer_on_ipv4_and_ipv6(tmp_path: Path) -> None:
    async def body() -> None:
        async with controller(tmp_path) as networks:
            await networks.create(six())
            await networks.create(six("other", "fd00:7::/64"))
            ports = {
                "80/tcp": [PortBinding(host_port="8080")],
                "81/tcp": [PortBinding(host_ip="fd00:6::1", host_port="8081")],
                "53/udp": [PortBinding()],
            }
            web = await networks.attach(request(tmp_path, "web", "six", ports=ports))
            other = await networks.attach(request(tmp_path, "other", "other"))
            assert web.ports["80/tcp"] == everywhere("8080")
            assert web.ports["81/tcp"] == [PortBinding(host_ip="fd00:6::1", host_port="8081")]
            udp = web.ports["53/udp"] or []
            assert [binding.host_ip for binding in udp] == ["0.0.0.0", "::"]
            assert udp[0].host_port == udp[1].host_port
            v6 = socket.AF_INET6
            with echo(web, 80, family=v6), echo(web, 81, family=v6), echo(web, 53, socket.SOCK_DGRAM, v6):
                assert (await ask_here("fd00:6::1", 8080)).endswith("hello")
                assert (await ask_here("fd00:7::1", 8080)).endswith("hello")
                assert (await ask_here("127.0.0.1", 8080)).endswith("hello")
                assert (await ask_here("fd00:6::1", 8081)).endswith("hello")
                assert (await ask_here("fd00:6::1", int(udp[1].host_port), socket.SOCK_DGRAM)).endswith("hello")
                assert (await ask_from(other, "fd00:7::1", 8080)).endswith("hello")
                assert (await ask_from(web, "fd00:6::1", 8080)).endswith("hello")
                assert (await ask_here("::1", 8080)).endswith("hello")
                assert (await ask_here("::1", int(udp[1].host_port), socket.SOCK_DGRAM)).endswith("hello")
            with socket.socket(socket.AF_INET6) as program:
                program.setsockopt(socket.IPPROTO_IPV6, socket.IPV6_V6ONLY, 1)
                program.bind(("::", 8082))
                program.listen()
                with pytest.raises(PortInUse, match="address already in use"):
                    await networks.attach(
                        request(tmp_path, "late", "six", ports={"80/tcp": [PortBinding(host_port="8082")]})
                    )
            await networks.detach(("web" * 64)[:64])
            with pytest.raises(ConnectionRefusedError):
                await ask_here("fd00:6::1", 8080)

    alone(body)


def test_ipv6_networks_are_isolated(tmp_path: Path) -> None:
    async def body() -> None:
        async with controller(tmp_path) as networks:
            await networks.create(six())
            await networks.create(six("other", "fd00:7::/64"))
            await networks.create(six("inner", "fd00:8::/64", internal=True))
            await networks.create(six("mute", "fd00:9::/64", options={"com.docker.network.bridge.enable_icc": "false"}))
            web = await networks.attach(request(tmp_path, "web", "six"))
            other = await networks.attach(request(tmp_path, "other", "other"))
            inner = await networks.attach(request(tmp_path, "inner", "inner"))
            mute = [await networks.attach(request(tmp_path, name, "mute")) for name in ("mute1", "mute2")]
            assert inner.endpoints["inner"].ipv6_gateway == ""
            with echo(web, 80, family=socket.AF_INET6), echo(mute[0], 80, family=socket.AF_INET6):
                with pytest.raises(TimeoutError):
                    await ask_from(other, address6(web), 80, timeout=0.5)
                with pytest.raises(OSError, match="unreachable"):
                    await ask_from(inner, address6(web), 80, timeout=0.5)
                with pytest.raises(TimeoutError):
                    await ask_from(mute[1], address6(mute[0], "mute"), 80, timeout=0.5)
                assert (await ask_here(address6(mute[0], "mute"), 80)).endswith("hello")

    alone(body)


@pytest.mark.promise("networks.connect.body.EndpointConfig.IPAMConfig.IPv6Address")
def test_connect_and_disconnect_a_running_container(tmp_path: Path) -> None:
    async def body() -> None:
        async with controller(tmp_path) as networks:
            await networks.create(six())
            await networks.create(six("other", "fd00:7::/64"))
            web = await networks.attach(request(tmp_path, "web"))
            friend = await networks.attach(request(tmp_path, "friend", "six"))
            far = await networks.attach(
                request(tmp_path, "far", "other", ports={"80/tcp": [PortBinding(host_port="8080")]})
            )
            web_id = ("web" * 64)[:64]
            static = EndpointSettings(ipam_config=EndpointIPAMConfig(ipv6_address="fd00:6::99"))
            joined = await networks.connect(web_id, "six", static)
            assert (joined.global_ipv6_address, joined.ipv6_gateway) == ("fd00:6::99", "fd00:6::1")
            await networks.connect(web_id, "other", EndpointSettings())
            assert "fd00:6::99\tweb" in web.hosts.read_text()
            v6 = socket.AF_INET6
            with echo(web, 80, family=v6), echo(far, 80, family=v6):
                assert await ask_from(friend, "fd00:6::99", 80) == "fd00:6::2 hello"
                await networks.disconnect(web_id, "six")  # and with it the default route
                assert "fd00:6::99" not in web.hosts.read_text()
                assert (await ask_from(web, "fd00:6::1", 8080)).endswith("hello")
                with pytest.raises(TimeoutError):
                    await ask_from(friend, "fd00:7::3", 80, timeout=0.5)
            again = await networks.attach(request(tmp_path, "again", "six", endpoints={"six": static}))
            assert address6(again) == "fd00:6::99"

    alone(body)


def test_ipv6_survives_a_daemon_restart(tmp_path: Path) -> None:
    async def body() -> None:
        ports = {"80/tcp": [PortBinding(host_port="8080")]}
        async with controller(tmp_path) as networks:
            await networks.create(six())
            web = await networks.attach(request(tmp_path, "web", "six", ports=ports))
            await networks.attach(request(tmp_path, "gone", "six"))
        async with controller(tmp_path) as networks:
            await networks.reconcile([("web" * 64)[:64]])
            assert await networks.sandbox_of(("web" * 64)[:64]) == web
            with echo(web, 80, family=socket.AF_INET6):
                assert (await ask_here("fd00:6::1", 8080)).endswith("hello")
            fresh = await networks.attach(request(tmp_path, "fresh", "six"))
            assert address6(fresh) == "fd00:6::3"
            for name in ("web", "fresh"):
                await networks.detach((name * 64)[:64])
            await networks.remove("six")
            assert tables() == {"ip", "ip6"}

    alone(body)


def test_inbound_ipv6_needs_a_published_port_and_outbound_is_masqueraded(tmp_path: Path) -> None:
    async def body() -> None:
        outside = tmp_path / "run/netns/outside"
        async with controller(tmp_path) as networks:
            await networks.create(six())
            await networks.create(
                six("plain", "fd00:7::/64", options={"com.docker.network.bridge.enable_ip_masquerade": "false"})
            )
            ports = {"80/tcp": [PortBinding(host_port="8080")]}
            web = await networks.attach(request(tmp_path, "web", "six", ports=ports))
            plain = await networks.attach(request(tmp_path, "plain", "plain"))
            await asyncio.to_thread(wire, outside)
            there = replace(web, netns=outside)
            with echo(there, 80, family=socket.AF_INET6):
                assert await ask_from(web, "fd00:99::2", 80) == "fd00:99::1 hello"
                assert await ask_from(plain, "fd00:99::2", 80) == "fd00:7::2 hello"
            with echo(web, 80, family=socket.AF_INET6):
                assert await ask_from(there, "fd00:99::1", 8080) == "fd00:99::2 hello"
                with pytest.raises(TimeoutError):
                    await ask_from(there, address6(web), 80, timeout=0.5)

    alone(body)


def test_the_host_accepts_router_advertisements_but_not_from_containers(tmp_path: Path) -> None:
    async def body() -> None:
        async with controller(tmp_path) as networks:
            await asyncio.to_thread(wire, tmp_path / "run/netns/outside")
            assert setting("ipv6/conf/wire0/accept_ra") == "1"
            await networks.create(six())
            assert setting("ipv6/conf/wire0/accept_ra") == "2"
            bridges = [link for link in links() if link.startswith(("br-", "shoal"))]
            assert [setting(f"ipv6/conf/{link}/accept_ra") for link in bridges] == ["0", "0"]

    alone(body)


def test_macvlan_has_ipv6_on_its_parent_link(tmp_path: Path) -> None:
    async def body() -> None:
        outside = tmp_path / "run/netns/outside"
        async with controller(tmp_path) as networks:
            await asyncio.to_thread(wire, outside)
            await networks.create(six("wired", "fd00:99::/64", driver="macvlan", options={"parent": "wire0"}))
            await networks.create(six("lone", "fd00:98::/64", driver="macvlan"))
            static = EndpointSettings(ipam_config=EndpointIPAMConfig(ipv6_address="fd00:99::77"))
            web = await networks.attach(request(tmp_path, "web", "wired", endpoints={"wired": static}))
            assert web.endpoints["wired"].ipv6_gateway == "fd00:99::1"
            with echo(replace(web, netns=outside), 80, family=socket.AF_INET6):
                assert await ask_from(web, "fd00:99::2", 80) == "fd00:99::77 hello"
            one = await networks.attach(request(tmp_path, "one", "lone"))
            two = await networks.attach(request(tmp_path, "two", "lone"))
            assert one.endpoints["lone"].ipv6_gateway == ""
            with echo(one, 80, family=socket.AF_INET6):
                assert await ask_from(two, address6(one, "lone"), 80) == f"{address6(two, 'lone')} hello"
            assert tables() == {"ip"}

    alone(body)


def test_where_ipv6_is_off_there_is_no_such_network(tmp_path: Path) -> None:
    async def body() -> None:
        Path("/proc/sys/net/ipv6/conf/all/disable_ipv6").write_text("1")
        async with controller(tmp_path) as networks:
            with pytest.raises(NotSupported, match="IPv6 is switched off on this host"):
                await networks.create(six())
            assert [network.name for network in networks.list({"type": ["custom"]})] == []
            await networks.create(NetworkCreate(name="four"))

    alone(body)
