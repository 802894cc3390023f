"""A node takes WireGuard's subnet only if that cuts its host off from no network. tests/e2e has the kernel's part."""

import contextlib
import socket
import struct
from ipaddress import IPv4Network
from types import SimpleNamespace
from unittest.mock import AsyncMock

import msgspec
import pytest
from msgspec.structs import replace

from api.rules.wording.descriptions import hide_quotation
from api.types.wireguard import LINK, Phase, WireGuardPeer, WireGuardPlan
from tests.support.waiting import eventually
from worker.engine.networks.wireguard import link, node, peers

PLAN = WireGuardPlan(
    phase=Phase.ENFORCED, version="ENFORCED", address="10.0.128.5/17", data_port=4789, checks_routes=True
)
KEY = "A" * 43 + "="
PRIVATE_ROUTE = ("eth1", "10.0.0.0/16")


class Host:
    """The kernel of a host whose addresses are all /32, and its daemon's data root."""

    def __init__(self, directory, monkeypatch):
        self.directory, self.rules, self.address = directory, "", None
        self.set_routes()
        monkeypatch.setattr(link, "ROUTES", directory / "route")
        monkeypatch.setattr(link, "RouteSocket", lambda: contextlib.nullcontext(SimpleNamespace(addresses=list)))
        monkeypatch.setattr(link, "connections_into", lambda subnet: [])
        monkeypatch.setattr(link, "run_wg", lambda *words, text="": KEY)
        monkeypatch.setattr(link, "ensure", lambda address, mtu, owner: setattr(self, "address", str(address)))
        monkeypatch.setattr(link, "remove", lambda: setattr(self, "address", None))
        monkeypatch.setattr(node, "Nft", lambda: SimpleNamespace(run=self.nft, close=AsyncMock()))

    async def nft(self, text):
        if not text.startswith("list"):
            self.rules = text
        return self.rules

    def set_routes(self, *routes):
        def word(address):
            return f"{struct.unpack('<I', socket.inet_aton(str(address)))[0]:08X}"

        networks = [(name, IPv4Network(text)) for name, text in routes]
        lines = [f"{name} {word(net.network_address)} 0 1 0 0 0 {word(net.netmask)}" for name, net in networks]
        (self.directory / "route").write_text("\n".join(["Iface", *lines]))

    @contextlib.asynccontextmanager
    async def booted(self):
        self.rules, self.address = "", None
        wireguard = node.WireGuard(self.directory, AsyncMock(), 7946)
        try:
            await wireguard.start_up()
            yield wireguard
        finally:
            await wireguard.close()

    @property
    def has_taken_subnet(self):
        assert "udp dport { 4789, 4799 } drop" in self.rules
        assert ("ip daddr 10.0.128.0/17 drop" in self.rules) == (self.address is not None)
        return self.address is not None


@pytest.fixture
def host(tmp_path, monkeypatch):
    return Host(tmp_path, monkeypatch)


@pytest.mark.parametrize("phase", [Phase.PREPARED, Phase.USED, Phase.ENFORCED])
@pytest.mark.parametrize("network", ["10.0.0.0/8", "10.0.0.0/16", "10.0.128.0/17"])
async def test_a_subnet_behind_a_route_is_refused_in_every_phase(host, phase, network):
    host.set_routes(("eth1", network))
    async with host.booted() as wireguard:
        await wireguard.apply(replace(PLAN, phase=phase))
        assert network in wireguard.report.error
        assert hide_quotation(wireguard.report.error) == wireguard.report.error
    assert host.address is None
    assert "ip daddr" not in host.rules


@pytest.mark.parametrize(
    "route",
    [
        ("eth0", "0.0.0.0/0"),
        ("tun0", "0.0.0.0/1"),
        ("tun0", "128.0.0.0/1"),
        ("tun0", "8.0.0.0/5"),
        ("*", "10.0.0.0/8"),
        (LINK, "10.0.128.0/17"),
        ("eth1", "10.0.0.0/17"),
    ],
)
async def test_routes_that_lead_to_no_neighbors_in_the_subnet(host, route):
    host.set_routes(route)
    async with host.booted() as wireguard:
        await wireguard.apply(PLAN)
        assert host.has_taken_subnet


async def test_a_swarm_whose_subnet_is_from_release_0_3_1_can_add_hosts(host):
    host.set_routes(PRIVATE_ROUTE)
    async with host.booted() as wireguard:
        await wireguard.apply(replace(PLAN, checks_routes=False))
        assert host.has_taken_subnet


async def test_a_refused_plan_stays_refused_after_a_boot_whose_routes_come_late(host):
    host.set_routes(PRIVATE_ROUTE)
    async with host.booted() as wireguard:
        await wireguard.apply(PLAN)
        assert not host.has_taken_subnet
    host.set_routes()
    async with host.booted() as wireguard:
        assert not host.has_taken_subnet
        host.set_routes(PRIVATE_ROUTE)
        await wireguard.apply(PLAN)
        assert not host.has_taken_subnet
    host.set_routes()
    async with host.booted() as wireguard:
        await wireguard.apply(PLAN)
        assert host.has_taken_subnet


async def test_a_subnet_that_has_worked_keeps_working_until_the_host_gets_another(host):
    # As release 0.3.1 leaves them.
    (host.directory / "wireguard.plan").write_bytes(msgspec.json.encode(PLAN))
    (host.directory / "wireguard.key").write_text(f"{KEY}\n")
    host.set_routes(PRIVATE_ROUTE, ("eth2", "172.16.0.0/12"))
    async with host.booted() as wireguard:
        assert host.has_taken_subnet
        # shoal wireguard off turns it on again if the overlays fail without it.
        await wireguard.apply(WireGuardPlan())
        await wireguard.apply(replace(PLAN, phase=Phase.PREPARED, version="PREPARED"))
        assert (wireguard.report.error, host.address) == ("", PLAN.address)
        await wireguard.apply(replace(PLAN, address="172.20.0.5/16"))
        assert "172.16.0.0/12" in wireguard.report.error
    async with host.booted() as wireguard:
        assert host.address is None
        assert "ip daddr" not in host.rules


async def test_a_subnet_that_has_worked_keeps_working_after_the_removal_of_a_damaged_plan(host):
    async with host.booted() as wireguard:
        await wireguard.apply(PLAN)
    host.set_routes(PRIVATE_ROUTE)
    (host.directory / "wireguard.plan").unlink()
    async with host.booted() as wireguard:
        await wireguard.apply(PLAN)
        assert host.has_taken_subnet


async def test_the_endpoint_of_a_peer_behind_nat_outlasts_a_power_loss(host, monkeypatch):
    endpoints, commands = {}, []
    monkeypatch.setattr(link, "read_endpoints", endpoints.copy)
    monkeypatch.setattr(link, "mtu_towards", lambda addresses: 1420)
    monkeypatch.setattr(peers, "is_reachable", AsyncMock(return_value=True))
    monkeypatch.setattr(link, "run_wg", lambda *words, text="": commands.append(words) or KEY)
    async with host.booted() as wireguard:
        await wireguard.apply(replace(PLAN, peers=[WireGuardPeer(public_key=KEY, addresses=["10.0.128.6"])]))
        endpoints[KEY] = "192.0.2.7:40000"
        wireguard.check_now()
        await eventually((host.directory / "wireguard.endpoints").exists)
        endpoints.clear()
    async with host.booted():
        assert ("set", LINK, "peer", KEY, "endpoint", "192.0.2.7:40000") in commands
