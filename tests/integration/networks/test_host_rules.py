"""Rules of the host that others change: ours come back, and firewalls that refuse by default let containers through.

In a network namespace of the test's own (see test_networks.py)."""

import asyncio
import os
import socket
import subprocess
from collections.abc import Iterator
from pathlib import Path

import pytest

from api.types.endpoint import PortBinding
from api.types.network import IPAM, IPAMConfig, NetworkCreate
from lab.paths import TOOLS, tool_environment
from tests.integration.networking import alone, ask, controller, echo, request, wire
from tests.support.host_rules import listed, nft
from worker.engine.networks.controller import NetworkController
from worker.engine.networks.firewall.foreignrules import OWN
from worker.engine.networks.firewall.watch import RuleWatcher
from worker.engine.networks.kernel.nft import apply_here
from worker.engine.networks.model import OPTION_ICC, OPTION_MASQUERADE, OPTION_SOURCE
from worker.engine.syscalls import netns

pytestmark = pytest.mark.root

BACK_S = 1.0
"""From a disturbance until all is right again."""
REFUSING = """
add table ip filter
add chain ip filter FORWARD { type filter hook forward priority 0; policy drop; }
add table ip6 filter
add chain ip6 filter FORWARD { type filter hook forward priority 0; policy accept; }
add rule ip6 filter FORWARD ct state established accept
add rule ip6 filter FORWARD counter reject
"""
"""As iptables and ip6tables leave it."""
FIREWALLD = """
table inet firewalld {
  chain filter_FWD_public { reject with icmpx admin-prohibited; }
  chain filter_FORWARD { type filter hook forward priority 10; policy accept;
    ct state { established, related } accept
    goto filter_FWD_public
  }
}
"""
"""In short, what firewalld makes of a host whose links are all in the zone `public`."""


@pytest.fixture(autouse=True)
def _namespaces(tmp_path: Path) -> Iterator[None]:
    """Let go of the namespaces that a test leaves."""
    yield
    for path in (*(tmp_path / "run/netns").glob("*"), *tmp_path.glob("outside")):
        netns.remove(path)


async def right_again(networks: NetworkController, before: str) -> None:
    """Raises TimeoutError."""
    async with asyncio.timeout(BACK_S):
        while await asyncio.to_thread(listed) != before:
            await asyncio.sleep(0.02)


@pytest.mark.timed
@pytest.mark.parametrize(
    "disturbance",
    [
        "flush chain {0} forward",
        "flush chain {0} guard",
        "flush table {0}",
        "flush ruleset",
        "delete element {0} tcp_any {{ 8080 }}",
        "flush map {0} tcp_any",
        "delete table {0}",
        "delete table ip6 {1}",
        "flush chain ip6 {1} forward",
    ],
)
def test_deleted_firewall_rules_are_restored_within_a_second(tmp_path: Path, disturbance: str) -> None:
    async def body() -> None:
        async with controller(tmp_path) as networks:
            await networks.reconcile([])
            six = IPAM(config=[IPAMConfig(subnet="fd00:6::/64")])
            await networks.create(NetworkCreate(name="six", enable_ipv6=True, ipam=six))
            await networks.attach(request(tmp_path, "web", "six", ports={"80/tcp": [PortBinding(host_port="8080")]}))
            before = await asyncio.to_thread(listed)
            table = next(line.split()[2] for line in before.splitlines() if line.startswith("table ip shoal_"))
            # These calls block the event loop on purpose. Otherwise the repair can come before the listing.
            nft(disturbance.format(f"ip {table}", table))
            assert listed() != before
            await right_again(networks, before)

    alone(body)


@pytest.mark.timed
def test_own_changes_start_no_check(tmp_path: Path) -> None:
    """A check reads all rules and links, and each stopped container deletes elements."""

    async def body() -> None:
        heard, noticed = asyncio.Queue(), []
        watcher = RuleWatcher(lambda: noticed.append(True), lambda change: heard.put_nowait(change) or change.deleted)
        watcher.open()
        try:
            for apply, expected in ((apply_here, []), (nft, [True])):
                await asyncio.to_thread(apply, "add table ip shoal_x")
                await asyncio.to_thread(apply, "delete table ip shoal_x")
                assert (await asyncio.wait_for(heard.get(), BACK_S)).deleted
                assert noticed == expected
        finally:
            watcher.close()

    alone(body)


def test_a_rule_that_somebody_puts_into_our_tables_is_found_by_the_check(tmp_path: Path) -> None:
    async def body() -> None:
        async with controller(tmp_path) as networks:
            await networks.reconcile([])
            before = await asyncio.to_thread(listed)
            table = next(line.split()[2] for line in before.splitlines() if line.startswith("table ip shoal_"))
            await asyncio.to_thread(nft, f"insert rule ip {table} forward accept")
            report = await networks.check_data_plane()
            assert report.repairs == ("rules of the host: ip forward",)
            assert await asyncio.to_thread(listed) == before
            assert (await networks.check_data_plane()).repairs == ()

    alone(body)


@pytest.mark.timed
@pytest.mark.skipif(not (TOOLS / "bin").exists(), reason="iptables is not unpacked: script/bootstrap --test")
def test_the_older_iptables_lets_containers_through(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    """Its tables are not among those of nftables, and nobody is told when they change."""
    for name, value in (tool_environment() | {"PATH": f"{TOOLS}/root/usr/sbin:{os.environ['PATH']}"}).items():
        monkeypatch.setenv(name, value)

    def iptables(*words: str) -> str:
        return subprocess.run(["iptables-legacy", *words], check=True, capture_output=True, text=True).stdout

    async def body() -> None:
        await asyncio.to_thread(wire, outside := tmp_path / "outside")
        await asyncio.to_thread(iptables, "-P", "FORWARD", "DROP")
        await asyncio.to_thread(iptables, "-A", "FORWARD", "-i", "other0", "-j", "ACCEPT")
        async with controller(tmp_path) as networks:
            await networks.reconcile([])
            ports = {"80/tcp": [PortBinding(host_port="8080")]}
            web = await networks.attach(request(tmp_path, "web", ports=ports))
            with echo(web, 80):
                for disturbance in ((), ("-F",), ("-A", "FORWARD", "-j", "REJECT"), ("-I", "FORWARD", "-j", "DROP")):
                    if disturbance:
                        await asyncio.to_thread(iptables, *disturbance)
                    async with asyncio.timeout(BACK_S):
                        while not lets_through(await asyncio.to_thread(iptables, "-S", "FORWARD")):
                            await asyncio.sleep(0.02)
                    told = await asyncio.to_thread(netns.call, outside, lambda: ask("10.99.0.1", 8080))
                    assert told.endswith("hello")
            rules = await asyncio.to_thread(iptables, "-S")
            assert rules.count("-o shoal0 -j ACCEPT") == rules.count("-i shoal0 -j ACCEPT") == 1
            assert rules.count(f"-A FORWARD -j {OWN}") == 1

    alone(body)


def lets_through(listing: str) -> bool:
    """Whether our chain is called before everything is refused."""
    lines = listing.splitlines()
    ours = [number for number, line in enumerate(lines) if line.startswith(f"-A FORWARD -j {OWN}")]
    refusals = [
        number for number, line in enumerate(lines) if line.startswith(("-A FORWARD -j DROP", "-A FORWARD -j REJ"))
    ]
    return bool(ours) and all(ours[0] < number for number in refusals)


@pytest.mark.timed
@pytest.mark.parametrize("rules", [REFUSING, FIREWALLD], ids=["iptables", "firewalld"])
@pytest.mark.parametrize("first", [True, False], ids=["there before us", "started later"])
def test_firewalls_that_refuse_by_default_let_containers_through(tmp_path: Path, rules: str, first: bool) -> None:
    async def body() -> None:
        await asyncio.to_thread(wire, outside := tmp_path / "outside")
        if first:
            await asyncio.to_thread(nft, rules)
        async with controller(tmp_path) as networks:
            await networks.reconcile([])
            six = IPAM(config=[IPAMConfig(subnet="fd00:6::/64")])
            await networks.create(NetworkCreate(name="six", enable_ipv6=True, ipam=six))
            ports = {"80/tcp": [PortBinding(host_port="8080")]}
            web = await networks.attach(request(tmp_path, "web", "six", ports=ports))
            if not first:
                await asyncio.to_thread(nft, rules)
                async with asyncio.timeout(BACK_S):
                    while (await asyncio.to_thread(listed)).count(f"chain {OWN}") < rules.count("FORWARD {"):
                        await asyncio.sleep(0.02)
            with echo(web, 80, family=socket.AF_INET6):
                for host in ("10.99.0.1", "fd00:99::1"):
                    told = await asyncio.to_thread(netns.call, outside, lambda host=host: ask(host, 8080))
                    assert told.endswith("hello")
            server = await asyncio.to_thread(netns.call, outside, lambda: socket.create_server(("", 7000)))
            with server:
                assert web.netns is not None
                await asyncio.to_thread(
                    netns.call, web.netns, lambda: socket.create_connection(("10.99.0.2", 7000), 3).close()
                )

    alone(body)


def test_rules_are_right_while_networks_come_and_go(tmp_path: Path) -> None:
    async def body() -> None:
        async with controller(tmp_path) as networks:
            await networks.reconcile([])
            before = await asyncio.to_thread(listed)
            six = IPAM(config=[IPAMConfig(subnet="fd00:6::/64")])
            bodies = [
                NetworkCreate(name="plain"),
                NetworkCreate(name="internal", internal=True),
                NetworkCreate(name="six", enable_ipv6=True, ipam=six),
                NetworkCreate(name="own address", options={OPTION_SOURCE: "192.0.2.7"}),
                NetworkCreate(name="apart", options={OPTION_ICC: "false", OPTION_MASQUERADE: "false"}),
            ]
            for network_body in bodies:
                await networks.create(network_body)
                assert (await networks.check_data_plane()).repairs == (), network_body.name
            for network_body in reversed(bodies):
                await networks.remove(network_body.name)
                assert (await networks.check_data_plane()).repairs == (), network_body.name
            # The table of IPv6 stays: it closes the way between the neighbours, for forwarding stays on.
            assert (await asyncio.to_thread(listed)).startswith(before)

    alone(body)
