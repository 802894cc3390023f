"""Overlays on a real kernel, in a network namespace of the test's own."""

from __future__ import annotations

import contextlib
import json
import os
import socket
import subprocess
from collections.abc import Iterator
from pathlib import Path
from typing import Any

import pytest
from msgspec.structs import replace
from pyroute2 import IPRoute

from api.types.dataplane import Overlay, OverlayPool
from worker.engine.networks.kernel.linkplans import EndpointPlan
from worker.engine.networks.kernel.links import Links, make_sandbox
from worker.engine.networks.kernel.rtnl import RouteSocket
from worker.engine.networks.overlay import vxlan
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

    assert netns.in_new(body) == b"first"


def test_the_bridge_of_an_overlay_learns_nothing_of_other_hosts(paths: tuple[Path, Path]) -> None:
    def body() -> list[dict[str, Any]]:
        vxlan.ensure(paths[0], OVERLAY)
        found: list[dict[str, Any]] = netns.call(paths[0], lambda: bridge("-d", "link", "show", "dev", vxlan.VXLAN))
        return found

    (port,) = netns.in_new(body)
    assert port["learning"] is False


def test_a_network_can_go_and_come_back_at_once(paths: tuple[Path, Path]) -> None:
    def body() -> int:
        made = 0
        for _ in range(20):
            made += vxlan.ensure(paths[0], OVERLAY)
            vxlan.remove(paths[0])
        return made

    assert netns.in_new(body) == 20


POOL6 = OverlayPool(subnet="fd00:77::/64", gateway="fd00:77::1")
NODES = ("10.99.0.11", "10.99.0.12")
PLACES = (("10.77.0.5", "fd00:77::a4d:5"), ("10.77.0.6", "fd00:77::a4d:6"))


def test_containers_of_two_hosts_reach_each_other_by_ipv6(tmp_path: Path) -> None:
    """The hosts have IPv4 alone, and no question for an address leaves them: each responses for the other's
    container."""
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
            route.up(index)

    def stand_up(number: int) -> None:
        """One host's share: its container, and where the other's is."""
        other = 1 - number
        netns.call(hosts[number], lambda: vxlan.ensure(overlays[number], replace(OVERLAY, pool6=POOL6)))
        peers = dict.fromkeys(PLACES[other], NODES[other])
        vxlan.change(overlays[number], peers, frozenset())
        assert not vxlan.differences(overlays[number], peers)
        make_sandbox(containers[number])
        address, address6 = PLACES[number]
        plan = EndpointPlan(
            "svtest", vxlan.BRIDGE, "eth0", vxlan.mac(address), address, 24, gateway="", within=overlays[number],
            address6=address6, prefix_len6=64,
        )  # fmt: skip
        links = Links()
        try:
            links.add_endpoint(plan, containers[number])
        finally:
            links.close()

    def talk() -> tuple[bytes, str]:
        """From the first host's container to the second's, and back."""
        sockets = [netns.call(path, lambda: socket.socket(socket.AF_INET6, socket.SOCK_DGRAM)) for path in containers]
        with sockets[0] as client, sockets[1] as server:
            server.bind((PLACES[1][1], 4000))
            for each in sockets:
                each.settimeout(0.1)
            for _ in range(30):  # a kernel under load takes a moment until it takes packets for a new address
                client.sendto(b"ping", (PLACES[1][1], 4000))
                with contextlib.suppress(TimeoutError):
                    said, sender = server.recvfrom(100)
                    server.sendto(said + b" pong", sender)
                    return client.recv(100), sender[0]
        raise TimeoutError("nothing came")

    try:
        for host in hosts:
            make_sandbox(host)
        netns.call(hosts[0], underlay)
        for number in (0, 1):
            netns.call(hosts[number], lambda node=NODES[number]: connect(node))
            stand_up(number)
        assert talk() == (b"ping pong", PLACES[0][1])
        four = {PLACES[1][0]: NODES[1]}
        found = vxlan.differences(overlays[0], four)
        assert (found.missing, found.surplus) == ({}, {PLACES[1][1]})
        vxlan.change(overlays[0], found.missing, found.surplus)
        assert not vxlan.differences(overlays[0], four), "the way to its IPv4 address stayed"
    finally:
        for path in (*containers, *overlays, *hosts):
            netns.remove(path)
