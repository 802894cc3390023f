"""Overlays on a real kernel, in a network namespace of the test's own."""

import contextlib
import json
import os
import select
import socket
import subprocess
from collections.abc import Iterator
from pathlib import Path
from typing import Any

import pytest
from msgspec.structs import replace
from pyroute2 import IPRoute

from api.types.dataplane import Overlay, OverlayChange, OverlayPool, OverlayService, OverlayTask
from base.offload import Pool
from tests.support.waiting import DEADLINE_S
from worker.engine.networks.kernel.linkplans import EndpointPlan
from worker.engine.networks.kernel.links import Links, make_sandbox
from worker.engine.networks.kernel.rtnl import RouteSocket
from worker.engine.networks.overlay import vxlan
from worker.engine.networks.overlay.isolation import BridgeFilters
from worker.engine.networks.overlay.state import OverlayState
from worker.engine.networks.probes import packets, sockets
from worker.engine.networks.probes.ring import WATCHED, Notice
from worker.engine.syscalls import netns

pytestmark = pytest.mark.root

ADDRESS, MAC = "10.77.0.5", "02:42:0a:4d:00:05"
OVERLAY = Overlay(
    id="net", name="net", vni=300, local="10.99.0.11", pools=[OverlayPool(subnet="10.77.0.0/24", gateway="10.77.0.1")]
)


@pytest.fixture
def paths(tmp_path: Path) -> Iterator[tuple[Path, Path]]:
    """Where the overlay's and a container's namespace go."""
    yield tmp_path / "overlay", tmp_path / "container"
    for path in (tmp_path / "overlay", tmp_path / "container"):
        netns.remove(path)


def bridge(*words: str) -> Any:
    done = subprocess.run(["bridge", "-j", *words], capture_output=True, text=True, check=True)
    return json.loads(done.stdout or "[]")


def test_a_container_is_found_at_once_at_an_address_that_another_host_had(paths: tuple[Path, Path]) -> None:
    """The bridge has seen frames from there come in by the VXLAN link, and the container has said nothing yet."""
    overlay, container = paths

    def before() -> None:
        bridge("fdb", "add", MAC, "dev", vxlan.VXLAN, "master", "dynamic")
        subprocess.run(
            ["ip", "neigh", "replace", ADDRESS, "lladdr", MAC, "dev", vxlan.BRIDGE, "nud", "permanent"], check=True
        )

    def body() -> bytes:
        vxlan.ensure(overlay, OVERLAY)
        netns.call(overlay, before)
        make_sandbox(container)
        links = Links()
        try:
            plan = EndpointPlan("svtest", vxlan.BRIDGE, "eth0", MAC, ADDRESS, 24, gateway="", within=overlay)
            links.add_endpoint(plan, container)
        finally:
            links.close()
        with netns.call(container, lambda: socket.socket(socket.AF_INET, socket.SOCK_DGRAM)) as server:
            server.bind((ADDRESS, 4000))
            server.settimeout(3)
            with netns.call(overlay, lambda: socket.socket(socket.AF_INET, socket.SOCK_DGRAM)) as client:
                client.sendto(b"first", (ADDRESS, 4000))
            return server.recv(100)

    assert netns.run_in_new_namespace(body) == b"first"


def test_the_bridge_of_an_overlay_learns_nothing_of_other_hosts(paths: tuple[Path, Path]) -> None:
    def body() -> list[dict[str, Any]]:
        vxlan.ensure(paths[0], OVERLAY)
        found: list[dict[str, Any]] = netns.call(paths[0], lambda: bridge("-d", "link", "show", "dev", vxlan.VXLAN))
        return found

    (port,) = netns.run_in_new_namespace(body)
    assert port["learning"] is False


def test_a_network_can_go_and_come_back_at_once(paths: tuple[Path, Path]) -> None:
    def body() -> int:
        made = 0
        for _ in range(20):
            made += vxlan.ensure(paths[0], OVERLAY)
            vxlan.remove(paths[0])
        return made

    assert netns.run_in_new_namespace(body) == 20


POOL6 = OverlayPool(subnet="fd00:77::/64", gateway="fd00:77::1")
NODES = ("10.99.0.11", "10.99.0.12")
PLACES = (("10.77.0.5", "fd00:77::a4d:5"), ("10.77.0.6", "fd00:77::a4d:6"))


@pytest.fixture
def two_hosts(tmp_path: Path) -> Iterator[tuple[list[Path], list[Path]]]:
    """The namespaces of an overlay on two hosts, and of a container on each."""
    hosts, overlays, containers = ([tmp_path / f"{kind}{number}" for number in (0, 1)] for kind in ("h", "o", "c"))

    def underlay() -> None:
        descriptor = os.open(hosts[1], os.O_RDONLY | os.O_CLOEXEC)
        with IPRoute() as ip:
            ip.link("add", ifname="wire", kind="veth", peer={"ifname": "wire", "net_ns_fd": descriptor})
        os.close(descriptor)

    def connect(node: str) -> None:
        index = socket.if_nametoindex("wire")
        with RouteSocket() as route:
            route.add_address(index, node, 24)
            route.set_up(index)

    def stand_up(number: int) -> None:
        """One host's share: its container, and where the other's is."""
        other = 1 - number
        netns.call(hosts[number], lambda: vxlan.ensure(overlays[number], replace(OVERLAY, pool6=POOL6)))
        peers = dict.fromkeys(PLACES[other], NODES[other])
        vxlan.change(overlays[number], peers, frozenset())
        assert not vxlan.find_differences(overlays[number], peers)
        make_sandbox(containers[number])
        address, address6 = PLACES[number]
        plan = EndpointPlan(
            "svtest", vxlan.BRIDGE, "eth0", vxlan.mac_for_address(address), address, 24,
            gateway="", within=overlays[number],
            address6=address6, prefix_len6=64,
        )  # fmt: skip
        links = Links()
        try:
            links.add_endpoint(plan, containers[number])
        finally:
            links.close()

    try:
        for host in hosts:
            make_sandbox(host)
        netns.call(hosts[0], underlay)
        for number in (0, 1):
            netns.call(hosts[number], lambda node=NODES[number]: connect(node))
            stand_up(number)
        yield overlays, containers
    finally:
        for path in (*containers, *overlays, *hosts):
            netns.remove(path)


def test_containers_of_two_hosts_reach_each_other_by_ipv6(two_hosts: tuple[list[Path], list[Path]]) -> None:
    """The hosts have IPv4 alone, and no question for an address leaves them: each responses for the other's
    container."""
    overlays, containers = two_hosts

    def talk() -> tuple[bytes, str]:
        """From the first host's container to the second's, and back."""
        sockets = [netns.call(path, lambda: socket.socket(socket.AF_INET6, socket.SOCK_DGRAM)) for path in containers]
        with sockets[0] as client, sockets[1] as server:
            server.bind((PLACES[1][1], 4000))
            for sock in sockets:
                sock.settimeout(0.1)
            for _ in range(30):  # a kernel under load takes a moment until it takes packets for a new address
                client.sendto(b"ping", (PLACES[1][1], 4000))
                with contextlib.suppress(TimeoutError):
                    said, sender = server.recvfrom(100)
                    server.sendto(said + b" pong", sender)
                    return client.recv(100), sender[0]
        raise TimeoutError("nothing came")

    assert talk() == (b"ping pong", PLACES[0][1])
    four = {PLACES[1][0]: NODES[1]}
    found = vxlan.find_differences(overlays[0], four)
    assert (found.missing, found.surplus) == ({}, {PLACES[1][1]})
    vxlan.change(overlays[0], found.missing, found.surplus)
    assert not vxlan.find_differences(overlays[0], four), "the way to its IPv4 address stayed"


@pytest.mark.parametrize(("version", "family"), [(0, socket.AF_INET), (1, socket.AF_INET6)])
async def test_a_node_with_stale_state_opens_no_connection_to_a_reused_address(
    two_hosts: tuple[list[Path], list[Path]], version: int, family: socket.AddressFamily
) -> None:
    overlays, containers = two_hosts
    state, pool = OverlayState(), Pool("test", 1)
    filters = BridgeFilters(state, pool, overlays[0].parent, list)
    network = replace(OVERLAY, id=overlays[0].name, pool6=POOL6)
    theirs = OverlayTask(id="t", name="t", address=PLACES[1][0], address6=PLACES[1][1], node=NODES[1])
    service = OverlayService(network_id=network.id, id="s", name="s", tasks=[theirs])

    def arrives(source: int, kind: socket.SocketKind, timeout_s: float = DEADLINE_S) -> bool:
        ends = (containers[source], containers[1 - source])
        client, server = (netns.call(path, lambda: socket.socket(family, kind)) for path in ends)
        with client, server:
            server.bind(("", 0))
            if kind == socket.SOCK_STREAM:
                server.listen()
            client.setblocking(False)
            client.connect_ex((PLACES[1 - source][version], server.getsockname()[1]))
            if kind == socket.SOCK_DGRAM:
                client.send(b"x")
            return bool(select.select([server], [], [], timeout_s)[0])

    try:
        for stale in ({NODES[1]: ["10.77.0.9"]}, {NODES[1]: [PLACES[0][0]]}, {}):
            update = [replace(network, stale_addresses=stale)]
            state.apply(OverlayChange(index=1, update=update, update_services=[service]))
            await filters.write(network.id)
            reused = PLACES[0][0] in stale.get(NODES[1], ())
            assert arrives(0, socket.SOCK_STREAM)
            for kind in (socket.SOCK_STREAM, socket.SOCK_DGRAM):
                assert arrives(1, kind, 0.3 if reused else DEADLINE_S) != reused
    finally:
        pool.close()


def test_a_notice_of_the_probes_reaches_the_other_node(paths: tuple[Path, Path]) -> None:
    """With IPv6 addresses, which make the longest notice."""
    address, gateway = "fd00" + ":ffff" * 7, OVERLAY.pools[0].gateway
    notice = Notice(address, (address,) * WATCHED, alarm=True)

    def body() -> list[object]:
        subprocess.run(["ip", "link", "set", "lo", "up"], check=True)
        subprocess.run(["ip", "addr", "add", OVERLAY.local, "dev", "lo"], check=True)
        vxlan.ensure(paths[0], OVERLAY)
        with sockets.open_receiver(paths[0], gateway) as receiver, sockets.open_sender(ipv6=False) as sender:
            packet = packets.encode_notice(OVERLAY.vni, ADDRESS, gateway, packets.BROADCAST, notice)
            sender.sendto(packet, (OVERLAY.local, vxlan.PORT))
            select.select([receiver], [], [], 30)
            return list(sockets.read_replies(receiver))

    assert netns.run_in_new_namespace(body) == [notice]
