"""Traffic avoids dead hosts and hosts that shut down, and does not depend on a node's daemon."""

import signal
import subprocess
import sys
import time
from collections.abc import Iterator
from contextlib import ExitStack
from typing import Any

import pytest

from lab import swarm
from lab.lab import Lab, running
from lab.state import Distance, alive
from tests.e2e.conftest import RUN
from tests.e2e.network_load import PYTHON_MOUNTS, Load, app
from tests.e2e.networks import addresses, backends, client, get, overlay, resolve, vip, wait_backends, web
from tests.support.swarm_cli import cli, containers, node_is, wait_running
from tests.support.waiting import until

pytestmark = pytest.mark.heartbeat("5s")

NODES = ("m1", "w1", "w2")
SLEEPER = ("busybox", "sh", "-c", "trap 'exit 0' TERM; sleep 1d & wait")


@pytest.fixture(scope="module")
def _three() -> Iterator[Lab]:
    with running(f"{RUN}-failover", managers=1, workers=2) as lab:
        swarm.form(lab)
        yield lab


@pytest.fixture
def lab(_three: Lab) -> Iterator[Lab]:
    """A swarm with the overlay `net`."""
    with overlay(_three):
        yield _three
        for host in _three.state().hosts.values():
            if not (alive(host.init) and alive(host.daemon)):
                _three.start(host.name)
        swarm.wait_ready(_three, len(NODES))


def start_client(lab: Lab, host: str, name: str = "cli") -> tuple[str, int]:
    """A task on the network: its container and its process id."""
    cli(lab).ok(
        "service", "create", "--name", name, "--network", "net", f"--constraint=node.hostname=={host}", *SLEEPER
    )
    wait_running(lab, name, 1)
    container = client(lab, host, name)
    return container, cli(lab, host).inspect(container)["State"]["Pid"]


def peers(lab: Lab, host: str) -> dict[str, dict[str, Any]]:
    names = {host.address: host.name for host in lab.state().hosts.values()}
    return {names[peer["Addr"]]: peer for peer in cli(lab, host).http("GET", "/debug/node").value["Peers"]}


def wait_state(lab: Lab, host: str, peer: str, state: str) -> None:
    until(lambda: peers(lab, host).get(peer, {}).get("State") == state, what=f"{peer} to be {state}")


def start_site(lab: Lab) -> tuple[str, int]:
    """A task of `app` on each worker with port 8080, and a client on the manager."""
    app(lab, "app", "--network", "net", "-p", "8080:80", "--constraint", "node.role==worker", replicas=2)
    container, pid = start_client(lab, "m1")
    wait_backends(lab, "m1", container, "app")
    for worker in ("w1", "w2"):
        wait_state(lab, "m1", worker, "responds")
    return container, pid


def loads(stack: ExitStack, lab: Lab, host: str, pid: int, *names: str, port: int = 0) -> list[Load]:
    found = [Load(lab, host, *((name, 80) for name in names), rate=30, inside=pid)]
    if port:
        found.append(Load(lab, host, (lab.host(host).address, port), rate=30))
    return [stack.enter_context(load) for load in found]


@pytest.mark.heartbeat("1m")
@pytest.mark.timed
def test_a_dead_host_leaves_dns_vip_and_mesh_before_the_managers_notice(lab: Lab) -> None:
    container, pid = start_site(lab)
    address = vip(lab, "app")
    with ExitStack() as stack:
        started = loads(stack, lab, "m1", pid, "app", port=8080)
        # The lab ends a host's processes before its link, and in between its kernel would refuse connections.
        assert lab.run("w2", "ip", "link", "set", "eth0", "down").returncode == 0
        lab.power_off("w2")
        until(lambda: len(backends(lab, "m1", container, address)) == 1, timeout_s=20, what="one backend")
        assert resolve(lab, "m1", container, "tasks.app") == backends(lab, "m1", container, address)
        assert node_is(lab, "w2", "Ready")()
        until(lambda: not lab.run("m1", "sh", "-c", "ss -Htn state syn-sent").stdout, timeout_s=20, what="connections")
        for load in started:
            result = load.result()
            assert result["good"]
            assert not [line for line in result["bad"] if "not connected" in line], "a SYN is sent to another task"
    doctor = lab.run("m1", sys.executable, "-m", "cli", "doctor").stdout
    assert f"the node at {lab.host('w2').address} has stopped responding" in doctor
    survivor = backends(lab, "m1", container, address)
    lab.partition(["m1"], ["w1"])
    try:
        wait_state(lab, "m1", "w1", "silent")
        until(lambda: backends(lab, "m1", container, address) > survivor, timeout_s=10, what="all backends to return")
    finally:
        lab.heal()


@pytest.mark.heartbeat("1s")
def test_a_node_without_its_daemon_keeps_its_traffic_and_its_names(lab: Lab) -> None:
    app(lab, "db", "--network", "net", "-p", "8080:80", "--constraint", "node.hostname==w1", replicas=1)
    (_, near), (container, far) = start_client(lab, "w1", "near"), start_client(lab, "m1")
    wait_backends(lab, "m1", container, "db")
    wait_state(lab, "m1", "w1", "responds")
    before = containers(lab, "db", ("w1",))
    with ExitStack() as stack:
        started = [*loads(stack, lab, "w1", near, "db"), *loads(stack, lab, "m1", far, "db", "tasks.db", port=8080)]
        lab.kill("w1")
        until(node_is(lab, "w1", "Down"), what="w1 to be down")
        late, late_pid = start_client(lab, "w2", "late")
        until(lambda: bool(get(lab, "w2", late, "http://db/")), what="a new task to reach the node")
        started += loads(stack, lab, "w2", late_pid, "db")
        lab.start("w1")
        until(node_is(lab, "w1", "Ready"), what="w1 to be ready")
        wait_running(lab, "db", 1)
        until(lambda: helpers(lab, "w1") == ["names", "standby"], what="one process of each kind")
        for load in started:
            load.clean(at_least=10)
    assert containers(lab, "db", ("w1",)) == before
    listing = 'for ns in /run/shoal/overlay/*; do nsenter --net="$ns" ip -d link show vxlan0; done'
    until(
        lambda: lab.run("w1", "sh", "-c", listing).stdout.count(" nolearning ") == 2,
        what="learning to end",
    )


def helpers(lab: Lab, host: str) -> list[str]:
    """The DNS processes and the standby processes of overlays."""
    lines = lab.run(host, "sh", "-c", "for each in /proc/[0-9]*; do tr '\\0' ' ' <$each/cmdline; echo; done").stdout
    kinds = {"names": "dns.process", "standby": "overlay/learning.py"}
    return sorted(kind for line in lines.splitlines() for kind, word in kinds.items() if word in line)


def test_an_orderly_shutdown_fails_no_request(lab: Lab) -> None:
    container, pid = start_site(lab)
    with ExitStack() as stack:
        started = loads(stack, lab, "m1", pid, "app", "tasks.app", port=8080)
        lab.shut_down("w2")
        lab.start("w2")
        wait_state(lab, "m1", "w2", "responds")
        wait_running(lab, "app", 2)
        wait_backends(lab, "m1", container, "app")
        for load in started:
            load.clean(at_least=50)


def test_slow_links_and_a_paused_daemon_cause_no_false_alarm(lab: Lab) -> None:
    lab.apart([["m1"], ["w1"], ["w2"]], Distance(round_trip_ms=300, jitter_ms=30, loss_percent=1))
    try:
        start_site(lab)
        before = {host: lab.log(host).stat().st_size for host in NODES}
        for host in NODES:
            lab.kill(host, signal.SIGSTOP)
            time.sleep(4)
            lab.kill(host, signal.SIGCONT)
        time.sleep(45)  # the time for which nothing may happen
        for host in NODES:
            assert b"does not respond to probes" not in lab.log(host).read_bytes()[before[host] :]
        assert {peer["PathMtu"] for host in NODES for peer in peers(lab, host).values()} == {1500}
    finally:
        lab.apart([])


def test_stop_delay_keeps_a_task_running_after_it_has_left_discovery(lab: Lab) -> None:
    refused = cli(lab).run("service", "create", "--label", "shoal.stop-delay=20", "busybox")
    assert "(example: 20s)" in refused.err
    web(lab, "web", "--network", "net", "--constraint", "node.hostname==w1", replicas=2)
    container, _ = start_client(lab, "m1")
    both = set(addresses(lab, "web").values())
    cli(lab).ok("service", "update", "--label-add", "shoal.stop-delay=4s", "web")
    began = time.monotonic()
    cli(lab).ok("service", "scale", "web=1")
    wait_backends(lab, "m1", container, "web")
    (leaving,) = both - set(addresses(lab, "web").values())
    until(lambda: not get(lab, "m1", container, f"http://{leaving}/cgi-bin/who"), what="it to stop")
    assert time.monotonic() - began > 4


def test_tasks_find_each_other_by_host_name_before_they_are_healthy(lab: Lab) -> None:
    finds_both = "nslookup -type=a member1 | grep -q 'Address: 10' && nslookup -type=a member2 | grep -q 'Address: 10'"
    body = {
        "Name": "cluster",
        "Mode": {"Replicated": {"Replicas": 2}},
        "TaskTemplate": {
            "Networks": [{"Target": "net"}],
            "Placement": {"MaxReplicas": 1},
            "ContainerSpec": {
                "Image": SLEEPER[0],
                "Args": SLEEPER[1:],
                "Hostname": "member{{.Task.Slot}}",
                "Healthcheck": {"Test": ["CMD-SHELL", finds_both], "Interval": 300_000_000, "Retries": 1000},
            },
        },
    }
    assert cli(lab).http("POST", "/v1.44/services/create", body).status == 201
    wait_running(lab, "cluster", 2)


SENDER = """
import socket, sys
sender = socket.socket(socket.AF_INET, socket.SOCK_DGRAM)
sender.settimeout(0.1)
waiting = set(sys.argv[1:])
for turn in range(400):
    for address in waiting:
        sender.sendto(b"line", (address, 5140))
    if not turn:
        print("sending", flush=True)
    try:
        waiting.discard(sender.recvfrom(99)[1][0])
    except OSError:
        pass
    if not waiting:
        break
print("no response from", sorted(waiting))
"""
ECHO = "import socket; s=socket.socket(2, 2); s.bind(('', 514))\nwhile 1: s.sendto(*s.recvfrom(99))"


def test_a_steady_udp_sender_reaches_a_newly_published_port(lab: Lab) -> None:
    argv = lab.command("m1", [sys.executable, "-I", "-c", SENDER, lab.host("w1").address, lab.host("w2").address])
    with subprocess.Popen(argv, stdout=subprocess.PIPE, text=True, env=lab.environment()) as sender:
        assert sender.stdout is not None
        assert sender.stdout.readline() == "sending\n"
        placed = ("-p", "5140:514/udp", "--constraint", "node.hostname==w1", "--stop-grace-period", "0s")
        cli(lab).ok("service", "create", "--name", "log", *placed, *PYTHON_MOUNTS, "busybox", "python3", "-c", ECHO)
        assert sender.stdout.read() == "no response from []\n"


def test_clients_inside_the_subnet_of_an_overlay_get_responses(lab: Lab) -> None:
    ports = [
        {"TargetPort": 80, "PublishedPort": 8080},
        {"TargetPort": 80, "PublishedPort": 8081, "PublishMode": "host"},
    ]
    web(lab, "web", "--network", "net", "--constraint", "node.hostname==w1", replicas=1)
    found = cli(lab).http("GET", "/v1.44/services/web").value
    spec = found["Spec"] | {"EndpointSpec": {"Ports": ports}}
    assert cli(lab).http("POST", f"/v1.44/services/web/update?version={found['Version']['Index']}", spec).status == 200
    sources = [
        cli(lab).ok("network", "inspect", "-f", "{{(index .IPAM.Config 0).Subnet}}", name).rpartition(".")[0] + ".200"
        for name in ("net", "ingress")
    ]
    outside = lab.host("registry").address
    for source in sources:
        assert lab.run("registry", "ip", "addr", "add", f"{source}/32", "dev", "lo").returncode == 0
        for host in ("w1", "w2"):
            assert lab.run(host, "ip", "route", "add", source, "via", outside).returncode == 0

    def seen_as(source: str, host: str, port: int) -> str:
        script = (
            "import http.client, sys\n"
            "client = http.client.HTTPConnection(sys.argv[2], int(sys.argv[3]), 2, (sys.argv[1], 0))\n"
            "client.request('GET', '/cgi-bin/who')\nprint(client.getresponse().read().decode())"
        )
        return lab.run("registry", sys.executable, "-I", "-c", script, source, lab.host(host).address, str(port)).stdout

    until(lambda: outside in seen_as(outside, "w1", 8081), what="the new task")
    until(lambda: bool(seen_as(outside, "w2", 8080)), what="the mesh")
    for source in sources:
        assert [bool(seen_as(source, *target)) for target in (("w1", 8080), ("w1", 8081), ("w2", 8080))] == [True] * 3
    assert outside in seen_as(outside, "w1", 8080), "other clients keep their address"


def test_overlays_follow_the_path_mtu() -> None:
    """The switch drops large packets without an ICMP error, and TCP between the hosts has a clamped MSS."""
    with running(f"{RUN}-mtu", managers=1, workers=1) as lab:
        assert lab.run("switch", "ip", "link", "set", "w1", "mtu", "1400").returncode == 0
        for host in ("m1", "w1"):
            route = ("ip", "route", "change", "10.99.0.0/24", "dev", "eth0", "advmss", "1360")
            assert lab.run(host, *route).returncode == 0
        swarm.form(lab)
        cli(lab).ok("network", "create", "-d", "overlay", "net")
        web(lab, "web", "--network", "net", "--constraint", "node.hostname==w1", replicas=1)
        container, _ = start_client(lab, "m1")
        server = client(lab, "w1", "web")
        cli(lab, "w1").ok("exec", server, "dd", "if=/dev/zero", "of=/www/large", "bs=1000", "count=1000")

        def mtus() -> set[str]:
            places = (("m1", container), ("w1", server))
            return {cli(lab, host).ok("exec", place, "cat", "/sys/class/net/eth0/mtu") for host, place in places}

        until(lambda: mtus() == {"1350"}, what="the MTU of the running containers to change")
        (address,) = addresses(lab, "web").values()
        cli(lab).ok("exec", container, "ping", "-c", "1", "-W", "5", "-s", "1400", address)
        assert len(get(lab, "m1", container, "http://web/large")) == 1_000_000
        doctor = lab.run("m1", sys.executable, "-m", "cli", "doctor").stdout
        assert f"path MTU 1400 to {lab.host('w1').address}" in doctor


def test_a_rebooted_node_ignores_probes_until_the_managers_know_of_its_ended_tasks(lab: Lab) -> None:
    def ignores() -> set[str]:
        show = "for n in /run/shoal/overlay/*; do nsenter --net=$n cat /proc/sys/net/ipv4/icmp_echo_ignore_all; done"
        return set(lab.run("w1", "sh", "-c", show).stdout.split())

    cli(lab).ok("service", "create", "--name=web", "--mode=global", "--network=net", "-p", "8080:80", *SLEEPER)
    wait_running(lab, "web", len(NODES))
    until(lambda: len(resolve(lab, "w1", client(lab, "w1", "web"), "tasks.web")) == len(NODES), what="w1's state")
    lab.stop("m1")
    lab.shut_down("w1")
    lab.start("w1")
    assert until(lambda: ignores() or None, what="the ingress network") == {"1"}
    lab.start("m1")
    until(lambda: ignores() == {"0"}, what="w1 to answer probes")
    wait_state(lab, "w2", "w1", "responds")
