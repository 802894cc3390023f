"""Single partial failures, each with the operation that makes it harmful."""

import subprocess
import sys
import time
from collections.abc import Iterator
from contextlib import closing

import pytest

from lab import swarm
from lab.lab import Lab, running
from tests.e2e.conftest import RUN
from tests.e2e.network_faults import (
    CONTROL,
    VXLAN,
    Client,
    block_traffic,
    create_named,
    drop_packets,
    frozen,
    peer_state,
    replace_tasks,
    restart_daemon,
    running_tasks,
)
from tests.e2e.network_load import app
from tests.e2e.networks import addresses, check, remove_services, wait_updated
from tests.failures import promised
from tests.support.swarm_cli import cli, node_is, wait_running
from tests.support.waiting import until

pytestmark = pytest.mark.heartbeat("2s")
SHOP = {"shop": 8080}
ON_WORKERS = ("--mode", "global", "--constraint", "node.role==worker", "-p", "8080:80")


@pytest.fixture(scope="module")
def _three() -> Iterator[Lab]:
    with running(f"{RUN}-partial", managers=1, workers=2) as lab:
        swarm.form(lab)
        yield lab


@pytest.fixture
def lab(_three: Lab) -> Iterator[Lab]:
    """A swarm with the overlay `net`, which has 13 addresses."""
    cli(_three).ok("network", "create", "-d", "overlay", "--subnet", "10.7.0.0/28", "net")
    yield _three
    swarm.wait_ready(_three, 3)
    remove_services(_three)
    until(lambda: cli(_three).run("network", "rm", "net").code == 0, what="net to be unused")


def on(host: str) -> tuple[str, str]:
    return "--constraint", f"node.hostname=={host}"


def wait_peer(lab: Lab, host: str, peer: str, *states: str) -> None:
    until(lambda: peer_state(lab, host, peer) in states, what=f"{peer} to be {states} for {host}")


def doctor(lab: Lab, host: str) -> str:
    return lab.run(host, sys.executable, "-m", "cli", "doctor").stdout


def test_a_node_without_managers_never_reaches_the_next_owner_of_an_address(lab: Lab) -> None:
    create_named(lab, "shop", "-p", "8080:80", "--replicas", "6", *on("w2"))
    wait_running(lab, "shop", 6)
    earlier = set(addresses(lab, "shop").values())
    with closing(Client(lab, "w1", "stale", SHOP)) as stale:
        stale.assert_recovers("shop", time.monotonic())
        with block_traffic(lab, "w1", CONTROL):
            cli(lab).ok("service", "rm", "shop")
            until(lambda: len(cli(lab).http("GET", "/v1.44/tasks").value) <= 2, what="shop to be gone")
            restart_daemon(lab, "m1")
            create_named(lab, "admin", "-p", "8081:80", "--replicas", "3", *on("w2"))
            wait_running(lab, "admin", 3)
            stale.wait_asked("shop", 3)
            stale.assert_right_services()
            assert earlier.isdisjoint(addresses(lab, "admin").values()), "other addresses are free"
            cli(lab).ok("service", "scale", "admin=10")
            wait_running(lab, "admin", 10)
            stale.wait_asked("shop", 3)
            stale.assert_right_services()
        until(node_is(lab, "w1", "Ready"), what="w1 to return")
        fetch = "for each; do busybox timeout 2 busybox wget -q -O - http://$each/; done"
        argv = ("nsenter", "-t", str(stale.pid), "-n", "sh", "-c", fetch, "sh", *addresses(lab, "admin").values())
        until(lambda: lab.run("w1", *argv).stdout.split() == ["admin"] * 10, what="w1 to reach admin")


def test_an_unreachable_node_stays_out_after_an_update_and_a_daemon_restart(lab: Lab) -> None:
    create_named(lab, "shop", *ON_WORKERS)
    wait_running(lab, "shop", 2)
    with closing(Client(lab, "m1", "client", SHOP)) as client:
        wait_peer(lab, "m1", "w2", "responds")
        with block_traffic(lab, "w2", VXLAN):
            wait_peer(lab, "m1", "w2", "silent")
            replace_tasks(lab, "shop")
            wait_updated(lab, "shop")
            client.assert_recovers("shop", time.monotonic())
            began_s = time.monotonic()
            restart_daemon(lab, "m1")
            client.wait_asked("shop", 20)
            assert not [response for response in client.responses if response.began_s > began_s and not response.body]
            assert f"{lab.host('w2').address} has stopped responding" in doctor(lab, "m1")


def test_a_node_without_managers_responds_to_new_clients(lab: Lab) -> None:
    create_named(lab, "shop", "-p", "8080:80", *on("w2"))
    wait_running(lab, "shop", 1)
    with block_traffic(lab, "w2", CONTROL):
        until(node_is(lab, "w2", "Down"), what="w2 to be down")
        with closing(Client(lab, "w1", "late", SHOP)) as late:
            late.assert_recovers("shop", time.monotonic())
    until(node_is(lab, "w2", "Ready"), what="w2 to return")
    listing = 'for ns in /run/shoal/overlay/*; do nsenter --net="$ns" ip -d link show vxlan0; done'
    until(lambda: lab.run("w2", "sh", "-c", listing).stdout.count(" nolearning ") == 2, what="its tables")
    assert check(lab, "w2")["Repairs"] == []


def test_a_hung_host_loses_its_share_of_a_global_service(lab: Lab) -> None:
    create_named(lab, "shop", *ON_WORKERS)
    wait_running(lab, "shop", 2)
    with closing(Client(lab, "m1", "client", SHOP)) as client, frozen(lab, "w2"):
        until(node_is(lab, "w2", "Down"), what="w2 to be down")
        client.assert_recovers("shop", time.monotonic())


POOL = """
import socket, sys
pool = [socket.create_connection((address, int(port)), 5) for address, port in zip(sys.argv[1::2], sys.argv[2::2])]
for each in pool:
    each.sendall(b"GET / HTTP/1.1\\r\\n\\r\\n")
    each.recv(999)
print("connected", flush=True)
for each in pool:
    each.settimeout(45)
    try: print(each.recv(999))
    except OSError as error: print(type(error).__name__)
"""


def test_idle_connections_to_a_dead_task_end_when_it_is_replaced(lab: Lab) -> None:
    app(lab, "db", "--network", "net", "--constraint", "node.role==worker", replicas=1)
    (host,) = wait_running(lab, "db", 1)
    (address,) = addresses(lab, "db").values()
    service_vip = cli(lab).ok("service", "inspect", "-f", "{{(index .Endpoint.VirtualIPs 0).Addr}}", "db")
    with closing(Client(lab, "m1", "client", {})) as client:
        wait_peer(lab, "m1", host, "responds")
        argv = ["nsenter", "-t", str(client.pid), "-n", sys.executable, "-I", "-c", POOL]
        command = lab.command("m1", [*argv, service_vip.partition("/")[0], "80", address, "80"])
        with subprocess.Popen(command, stdout=subprocess.PIPE, text=True, env=lab.environment()) as pool:
            assert pool.stdout is not None
            assert pool.stdout.readline() == "connected\n"
            lab.partition([host], [other for other in ("m1", "w1", "w2") if other != host])
            try:
                wait_peer(lab, "m1", host, "silent")
                assert pool.poll() is None, "a short partition breaks no connection"
                assert pool.stdout.read().split() == ["ConnectionAbortedError"] * 2
            finally:
                lab.heal()


def test_an_ended_task_does_not_keep_its_address_on_its_host(lab: Lab) -> None:
    """An open descriptor keeps its namespace alive, as do sockets that wait for an unreachable peer."""
    create_named(lab, "old", *on("w1"))
    wait_running(lab, "old", 1)
    (task,), (address,) = running_tasks(lab, "old"), addresses(lab, "old").values()
    enter = ("nsenter", "-t", str(task["Status"]["ContainerStatus"]["PID"]), "-n", "sh", "-c", "echo; exec cat")
    argv = lab.command("w1", enter)
    with (
        closing(Client(lab, "w1", "client", SHOP)) as client,
        subprocess.Popen(argv, stdin=subprocess.PIPE, stdout=subprocess.PIPE, env=lab.environment()) as holder,
    ):
        assert holder.stdout is not None
        assert holder.stdout.readline() == b"\n"
        cli(lab).ok("service", "rm", "old")
        create_named(lab, "shop", "-p", "8080:80", "--replicas", "11", *on("w2"))
        wait_running(lab, "shop", 11)
        assert address in addresses(lab, "shop").values()
        fetch = ("nsenter", "-t", str(client.pid), "-n", "busybox", "timeout", "1", "busybox", "wget", "-qO-", address)
        until(lambda: lab.run("w1", *fetch).stdout == "shop\n", what="the address to lead to its new task")


def test_a_lost_address_of_the_gateway_bridge_is_repaired(lab: Lab) -> None:
    create_named(lab, "shop", "-p", "8080:80", *on("w1"))
    wait_running(lab, "shop", 1)
    fetch = ("busybox", "timeout", "1", "busybox", "wget", "-q", "-O", "-", f"http://{lab.host('w1').address}:8080/")
    until(lambda: lab.run("m1", *fetch).stdout == "shop\n", what="the port")
    subnet = cli(lab, "w1").ok("network", "inspect", "-f", "{{(index .IPAM.Config 0).Subnet}}", "docker_gwbridge")
    _, bridge, _, address, *_ = lab.run("w1", "ip", "-o", "address", "show", "to", subnet).stdout.split()
    assert lab.run("w1", "ip", "address", "del", address, "dev", bridge).returncode == 0
    until(lambda: lab.run("m1", *fetch).stdout == "shop\n", what="the port to work again")


SEND_AS = """
import socket, sys
with socket.socket(socket.AF_INET, socket.SOCK_DGRAM) as sender:
    sender.setsockopt(socket.SOL_IP, socket.IP_TRANSPARENT, 1)
    sender.bind((sys.argv[1], 0))
    sender.sendto(b"x", (sys.argv[2], 9))
"""


def test_a_container_sends_only_from_its_own_address_on_the_ingress_network(lab: Lab) -> None:
    """The receiver is the node's ingress sandbox, because tasks cannot reach each other there from any address."""
    create_named(lab, "shop", "-p", "8080:80", "--replicas", "2", *on("w1"))
    wait_running(lab, "shop", 2)
    (sender, own), (_, other) = (
        (str(task["Status"]["ContainerStatus"]["PID"]), attachment["Addresses"][0].partition("/")[0])
        for task in running_tasks(lab, "shop")
        for attachment in task["NetworksAttachments"]
        if attachment["Network"]["Spec"]["Name"] == "ingress"
    )
    containers = cli(lab, "w1").http("GET", "/v1.24/networks/ingress").value["Containers"]
    target = containers["ingress-sbox"]["IPv4Address"].partition("/")[0]
    entrances = (
        ("nsenter", f"--net={path}") for path in lab.run("w1", "sh", "-c", "ls /run/shoal/netns/*").stdout.split()
    )
    (enter,) = (
        words for words in entrances if lab.run("w1", *words, "ip", "-o", "address", "show", "to", target).stdout
    )

    def arrived() -> int:
        lines = lab.run("w1", *enter, "cat", "/proc/net/snmp").stdout.splitlines()
        names, values = (line.split() for line in lines if line.startswith("Udp:"))
        return int(values[names.index("NoPorts")])

    before = arrived()
    for source in (own, other, own):
        done = lab.run("w1", "nsenter", "-t", sender, "-n", sys.executable, "-I", "-c", SEND_AS, source, target)
        assert done.returncode == 0, done.stderr
    until(lambda: arrived() >= before + 2, what="the datagrams")
    assert arrived() == before + 2


def test_the_managers_report_a_broken_path_between_workers(lab: Lab) -> None:
    create_named(lab, "shop", *ON_WORKERS)
    wait_running(lab, "shop", 2)
    lab.partition(["w1"], ["w2"])
    try:
        until(lambda: "Node w2 is unreachable" in doctor(lab, "m1"), what="the problem")
    finally:
        lab.heal()
    until(lambda: "is unreachable" not in doctor(lab, "m1"), what="the problem to end")


def test_a_lower_path_mtu_is_found_within_30_seconds(lab: Lab) -> None:
    create_named(lab, "shop", *ON_WORKERS)
    wait_running(lab, "shop", 2)
    container = cli(lab, "w1").ok("ps", "-q")

    def measured() -> bool:
        peers = [
            peer for host in ("m1", "w1", "w2") for peer in cli(lab, host).http("GET", "/debug/node").value["Peers"]
        ]
        return {peer["PathMtu"] for peer in peers} == {1500}

    def mtu() -> str:
        return cli(lab, "w1").ok("exec", container, "cat", "/sys/class/net/eth0/mtu")

    until(measured, what="the first measurement")
    with drop_packets(lab, "w2", f"{VXLAN} meta length > 1300", hooks=("input",)), promised(30):
        until(lambda: mtu() == "1250", what="a lower MTU")
