"""A node's link, peers and rules on the kernel's WireGuard: `script/vm`. tests/e2e has swarms, with wireguard-go."""

import contextlib
import os
import socket
import subprocess
from ipaddress import IPv4Interface

import pytest

from api.types.wireguard import LINK, PORT, Phase, WireGuardPeer, WireGuardPlan
from lab.paths import WIREGUARD_TOOLS, program, tool_environment
from worker.engine.networks.kernel.links import index_of
from worker.engine.networks.wireguard import config, link
from worker.engine.syscalls import netns

pytestmark = pytest.mark.timeout(600)
TEXT = b"content-of-the-site".ljust(1300, b".")
ALL_PROTOCOLS = 3


class Host:
    """10.0.0.N on the link between the hosts, 198.18.0.N in the tunnel, and 10.1.0.N on an overlay."""

    def __init__(self, number, directory):
        self.number, self.path = number, directory / f"net{number}"
        netns.create(self.path)
        self.private_key, self.public_key = link.load_or_create_keys(directory / f"key{number}")

    def call(self, work, *arguments):
        return netns.call(self.path, lambda: work(*arguments))

    def ip(self, *lines):
        self.call(lambda: subprocess.run(["ip", "-batch", "-"], input="\n".join(lines), text=True, check=True))

    def apply(self, *others):
        peers = [
            WireGuardPeer(public_key=other.public_key, endpoint=f"10.0.0.{n}", addresses=[f"198.18.0.{n}"])
            for other in others
            for n in [other.number]
        ]
        address = f"198.18.0.{self.number}/16"
        plan = WireGuardPlan(phase=Phase.ENFORCED, address=address, port=PORT, data_port=4789, peers=peers)
        nft = {"input": config.render_rules(plan, 7946), "text": True, "check": True, "env": tool_environment()}
        self.call(lambda: subprocess.run([program("nft"), "-f", "-"], **nft))
        self.call(link.ensure, IPv4Interface(address), link.MTU_MAX, "test")
        settings = config.render_settings(plan, self.private_key, behind_nat=False)
        self.call(lambda: link.run_wg("syncconf", LINK, link.STDIN, text=settings))

    def overlay(self, remote):
        self.ip(
            f"link add overlay address 02:00:00:00:00:0{self.number} type vxlan id 7 dstport 4789 remote {remote}",
            f"address add 10.1.0.{self.number}/24 dev overlay",
            "link set overlay mtu 1370 up",
            f"neighbor add 10.1.0.{3 - self.number} lladdr 02:00:00:00:00:0{3 - self.number} dev overlay",
        )


@pytest.fixture
def hosts(tmp_path, monkeypatch):
    if subprocess.run(["unshare", "--net", "ip", "link", "add", "wg0", "type", "wireguard"]).returncode:
        pytest.skip("the kernel has no WireGuard")
    monkeypatch.setenv("PATH", f"{WIREGUARD_TOOLS}:{os.environ['PATH']}")
    one, two = both = Host(1, tmp_path), Host(2, tmp_path)
    one.ip(f"link add eth0 type veth peer name eth0 netns {two.path}")
    for host in both:
        host.ip(f"address add 10.0.0.{host.number}/24 dev eth0", "link set eth0 up", "link set lo up")
    yield both
    for host in both:
        netns.remove(host.path)


def send(one, two, wait_s):
    """Returns whether a datagram arrives over the overlay, and the packets that the hosts' link has carried."""
    with (
        one.call(socket.socket, socket.AF_INET, socket.SOCK_DGRAM) as sender,
        two.call(socket.socket, socket.AF_INET, socket.SOCK_DGRAM) as receiver,
        two.call(socket.socket, socket.AF_PACKET, socket.SOCK_RAW | socket.SOCK_NONBLOCK) as sniffer,
    ):
        sniffer.bind(("eth0", ALL_PROTOCOLS))
        receiver.bind(("10.1.0.2", 9000))
        receiver.settimeout(wait_s)
        sender.sendto(TEXT, ("10.1.0.2", 9000))
        arrived, packets = False, b""
        with contextlib.suppress(TimeoutError):
            arrived = receiver.recv(2000) == TEXT
        with contextlib.suppress(BlockingIOError):
            while True:
                packets += sniffer.recv(65536)
    return arrived, packets


def test_the_overlay_is_encrypted_until_a_peer_is_removed(hosts):
    one, two = hosts
    for own, other in (hosts, (two, one), hosts):  # the second time, the link exists
        own.apply(other)
    one.overlay("198.18.0.2")
    two.overlay("198.18.0.1")
    arrived, packets = send(one, two, 60)
    assert arrived is True
    assert len(packets) > len(TEXT)
    assert TEXT[:19] not in packets
    two.apply()
    arrived, packets = send(one, two, 3)
    assert arrived is False
    assert len(packets) > len(TEXT)
    two.call(link.remove)
    assert two.call(index_of, LINK) is None


def test_plain_vxlan_is_neither_accepted_nor_sent(hosts):
    one, two = hosts
    one.overlay("10.0.0.2")
    two.overlay("10.0.0.1")
    arrived, packets = send(one, two, 60)
    assert arrived is True
    assert TEXT in packets
    two.apply(one)
    arrived, packets = send(one, two, 3)
    assert arrived is False
    assert TEXT in packets
    one.apply(two)
    assert TEXT not in send(one, two, 3)[1]
