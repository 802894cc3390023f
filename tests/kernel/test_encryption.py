"""Encrypted overlays between two hosts, seen from the wire between them. For kernels with ESP: `script/vm`."""

import json
import os
import socket
import struct
import subprocess
import sys
from collections.abc import Iterator
from functools import partial
from pathlib import Path
from typing import Any

import pytest

from api.types.network import OPTION_VXLAN_IDS
from lab import swarm
from lab.lab import Lab, running
from lab.wait import until
from tests.e2e.client import Docker
from tests.e2e.network_load import Load
from tests.e2e.networks import addresses, check
from tests.support.swarm_cli import wait_running
from worker.engine.networks.kernel.xfrm import PORT as ENCRYPTED_PORT
from worker.engine.networks.overlay.esp import probe
from worker.engine.networks.overlay.vxlan import PORT, mac_for_address
from worker.engine.syscalls.modules import need_bridge_filter

pytestmark = pytest.mark.timeout(1200)
SLOW_S = 400
"""For what takes two seconds on a machine of its own."""
MARKER = "GET / HTTP/1.1"
"""What clients say."""
SERVER = "mkdir /www; echo hello > /www/index.html; trap 'exit 0' TERM; httpd -f -p 80 -h /www & wait"
CLIENT = "trap 'exit 0' TERM; sleep 1d & wait"
ASK = """
import sys, urllib.request as u
for _ in range(3):
    print(u.build_opener(u.ProxyHandler({})).open(sys.argv[1], timeout=20).read().decode().strip())
"""
WIRE = str(Path(__file__).with_name("wire.py"))


@pytest.fixture(scope="module")
def lab() -> Iterator[Lab]:
    if lack := probe():
        pytest.skip(lack)
    need_bridge_filter()  # a lab's hosts have no modules to load
    assert Path("/proc/sys/net/bridge").exists()
    with running(
        f"{os.environ.get('SHOAL_TEST_RUN', f't{os.getpid()}')}-esp", workers=1, registry=False, timeout_s=SLOW_S
    ) as made:
        swarm.form(made, timeout_s=SLOW_S)
        docker = Docker(made.socket("m1"))
        docker.ok("swarm", "update", "--dispatcher-heartbeat", "120s")  # a daemon's restart takes long here
        docker.ok("network", "create", "-d", "overlay", "--opt", "encrypted", "secret")
        docker.ok("network", "create", "-d", "overlay", "plain")
        networks = ("--network", "secret", "--network", "plain")
        for name, node, command in (("web", "w1", SERVER), ("cli", "m1", CLIENT)):
            what = ("--name", name, "--constraint", f"node.hostname=={node}", "busybox", "sh", "-c", command)
            docker.ok("service", "create", *networks, *what, timeout_s=SLOW_S)
        for name in ("web", "cli"):
            wait_running(made, name, 1, timeout_s=SLOW_S)
        yield made


def address(lab: Lab, service: str, network: str) -> str:
    (found,) = addresses(lab, service, network).values()
    return found


def vni_of(lab: Lab, network: str) -> int:
    (shown,) = json.loads(Docker(lab.socket("m1")).ok("network", "inspect", network))
    return int(shown["Options"][OPTION_VXLAN_IDS])


def inside(lab: Lab, host: str) -> int:
    """The process of the host's one container."""
    docker = Docker(lab.socket(host))
    return int(docker.inspect(docker.ok("ps", "-q"))["State"]["Pid"])


class Wire:
    """What passes between the hosts (or, with `within`, a process's namespace on a host) while the block lasts."""

    def __init__(self, lab: Lab, marker: str = MARKER, host: str = "switch", within: int = 0) -> None:
        hosts = [] if within else [host.address for host in lab.state().hosts.values()]
        enter = ["nsenter", "-t", str(within), "-n"] if within else []
        command = lab.command(host, [*enter, sys.executable, "-I", WIRE, marker, *hosts])
        self._process = subprocess.Popen(command, stdin=subprocess.PIPE, stdout=subprocess.PIPE, text=True)
        self.seen: dict[str, Any] = {}

    def __enter__(self) -> Wire:
        assert self._process.stdout is not None
        assert self._process.stdout.readline() == "ready\n"
        return self

    def __exit__(self, *_: object) -> None:
        self.seen = json.loads(self._process.communicate(timeout=60)[0])


def ask(lab: Lab, network: str) -> None:
    """Some connections from the task on m1 to the one on w1."""
    url = f"http://{address(lab, 'web', network)}/"
    enter = ("nsenter", "-t", str(inside(lab, "m1")), "-n")
    done = lab.run("m1", *enter, sys.executable, "-I", "-c", ASK, url, timeout_s=120)
    assert done.stdout.split() == ["hello"] * 3, done.stderr


def test_packets_between_nodes_are_encrypted(lab: Lab) -> None:
    with Wire(lab) as wire:
        ask(lab, "plain")
    assert wire.seen["clear"], "what travels in clear is seen"
    assert PORT in wire.seen["ports"]
    assert vni_of(lab, "plain") in wire.seen["vnis"]
    with Wire(lab) as wire:
        ask(lab, "secret")
    assert wire.seen["clear"] == 0
    assert wire.seen["protocols"].get("50", 0) > 20
    assert ENCRYPTED_PORT not in wire.seen["ports"]
    assert vni_of(lab, "secret") not in wire.seen["vnis"]  # the nodes probe each other on the plain network
    for host in ("m1", "w1"):
        assert check(lab, host)["Failures"] == []


def test_a_change_of_keys_and_a_restart_lose_no_request(lab: Lab) -> None:
    server = inside(lab, "w1")
    with (
        Wire(lab) as wire,
        Load(lab, "m1", (address(lab, "web", "secret"), 80), rate=4, inside=inside(lab, "m1")) as load,
    ):
        wait_for_requests(lab, server)
        for _ in range(2):
            for host in ("m1", "w1"):
                rekey(lab, host)
                wait_for_requests(lab, server)
        lab.kill("w1")
        lab.start("w1", timeout_s=SLOW_S)
        rekey(lab, "w1")
        wait_for_requests(lab, server)
        load.clean(20)
    assert wire.seen["clear"] == 0
    assert {sender: len(keys) for sender, keys in wire.seen["keys"].items()} == {"10.99.0.11": 3, "10.99.0.101": 4}


def wait_for_requests(lab: Lab, server: int) -> None:
    """Until the process `server` on w1 has accepted more connections, so that the current keys have been used."""

    def accepted() -> int:
        lines = lab.run("w1", "cat", f"/proc/{server}/net/snmp").stdout.splitlines()
        names, values = (line.split() for line in lines if line.startswith("Tcp:"))
        return int(values[names.index("PassiveOpens")])

    before = accepted()
    until(lambda: accepted() >= before + 4, timeout_s=SLOW_S, what="requests to reach the server")


def rekey(lab: Lab, host: str) -> None:
    """As soon as the others know the next key."""
    docker = Docker(lab.socket(host))
    until(
        lambda: docker.http("POST", "/debug/network-rekey").status == 200,
        timeout_s=60,
        what=f"{host} to change its key",
    )


def test_clear_packets_of_an_encrypted_network_are_dropped(lab: Lab) -> None:
    """Sent by another machine of the underlay, as they would be by a node; the plain network takes them."""
    target = inside(lab, "w1")
    for network, port, taken in (("plain", PORT, True), ("secret", PORT, False), ("secret", ENCRYPTED_PORT, False)):
        marker = f"injected {network} {port}"
        packet = vxlan(vni_of(lab, network), address(lab, "web", network), marker)
        with Wire(lab, marker, "w1", target) as wire:
            send = "import socket, sys; s = socket.socket(socket.AF_INET, socket.SOCK_DGRAM); "
            send += "s.sendto(bytes.fromhex(sys.argv[1]), ('10.99.0.101', int(sys.argv[2])))"
            done = lab.run("switch", sys.executable, "-I", "-c", send, packet.hex(), str(port))
            assert done.returncode == 0, done.stderr
        assert bool(wire.seen["clear"]) == taken, marker


def vxlan(vni: int, target: str, payload: str) -> bytes:
    """A VXLAN packet with a UDP datagram for a task."""
    data = struct.pack("!HHHH", 9, 9, 8 + len(payload), 0) + payload.encode()
    header = struct.pack("!BBHHHBBH4s4s", 0x45, 0, 20 + len(data), 0, 0, 64, 17, 0, bytes(4), socket.inet_aton(target))
    ethernet = bytes.fromhex(mac_for_address(target).replace(":", "")) + bytes.fromhex("020000000001") + b"\x08\0"
    return struct.pack("!II", 0x08000000, vni << 8) + ethernet + header + data


def test_flushed_keys_come_back_and_nothing_leaves_in_clear(lab: Lab) -> None:
    with Wire(lab) as wire:
        for what in ("state", "policy"):
            assert lab.run("m1", "ip", "xfrm", what, "flush").returncode == 0
            until(lambda: check(lab, "m1")["Repairs"] == [], timeout_s=60, what="everything to be right again")
            ask(lab, "secret")
    assert wire.seen["clear"] == 0


def test_no_encryption_state_is_left_after_removal(lab: Lab) -> None:
    Docker(lab.socket("m1")).ok("service", "rm", "web", "cli")

    def gone(host: str) -> bool:
        check(lab, host)
        return not any(lab.run(host, "ip", "xfrm", what).stdout for what in ("state", "policy"))

    for host in ("m1", "w1"):
        until(partial(gone, host), timeout_s=60, what=f"all keys to be gone from {host}", interval_s=1)
