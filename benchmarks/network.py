"""Swarm networks: throughput between hosts and through published ports, updates, name look-ups, and memory.

Throughput between hosts is compared with a plain VXLAN link between the same two lab hosts, and published ports with a
plain nft rule. The two sides of a comparison take turns, so other work on the machine affects both alike. Aims: 0.9 of
the plain link and of the plain rule; 10 ms to update one service among a thousand; 300 ms until every node knows a new
task (median); 1 ms to answer a name (p99).
"""

import os
import statistics
import subprocess
import sys
import time
from functools import partial

from benchmarks import network_paths
from benchmarks.results import keep, summary
from lab import swarm
from lab.lab import Lab, running
from lab.wait import until
from worker.engine.networks.kernel import nftelements
from worker.engine.networks.kernel.nft import apply_here
from worker.engine.networks.overlay import loadbalancer
from worker.engine.syscalls import netns

SERVICES, BACKENDS = 1_000, 3
BYTES = 512 << 20
PORT = 7_000
SERVER = (
    "import socket,sys\ns=socket.create_server((sys.argv[1],int(sys.argv[2])))\nprint('up',flush=True)\n"
    "while 1:\n c,_=s.accept()\n while c.recv(1<<20): pass\n c.close()"
)
CLIENT = (
    "import socket,sys,time\nn=int(sys.argv[3]); b=bytes(1<<20)\n"
    "c=socket.create_connection((sys.argv[1],int(sys.argv[2])))\n"
    "t=time.monotonic()\nfor _ in range(n>>20): c.sendall(b)\nc.shutdown(1); c.recv(1)\n"
    "print(n/(time.monotonic()-t)/1e6)"
)
PLAIN = ("10.250.0.1", "10.250.0.2")
SLEEPER = ("busybox", "sh", "-c", "trap 'exit 0' TERM; sleep 1d & wait")


def run(*, turns: int, reach: int) -> None:
    """Measure, print, keep."""
    update = one_among_many(turns * 5)
    memory = network_paths.memory(SERVICES, BACKENDS)
    with running(f"bench{os.getpid()}", managers=3, workers=2) as lab:
        swarm.form(lab)
        lab.docker("m1", "network", "create", "-d", "overlay", "bench")
        lab.docker("m1", "service", "create", "--name", "ask", "--network", "bench", "--mode", "global", *SLEEPER)
        clients = {host: until(partial(client, lab, host), timeout_s=30, what=host) for host in lab.state().hosts}
        throughput = two_hosts(lab, clients, turns)
        ports = network_paths.published(lab, turns)
        asked = network_paths.names(lab, clients["w1"], "ask")
        soon = [seconds_to_every_table(lab, clients, number) for number in range(reach)]
    metrics: dict[str, object] = {
        "update_of_one": update,
        "megabytes_per_s": throughput,
        "published": ports,
        "name": asked,
        "memory_mb": memory,
        "in_every_table": summary(soon),
    }
    print(f"one service among {SERVICES} x {BACKENDS}: {update['median_ms']} ms (aim 10)")
    print(f"between hosts: overlay {throughput['overlay']:.0f} MB/s, plain VXLAN {throughput['plain']:.0f} MB/s, "
          f"{throughput['overlay'] / throughput['plain']:.2f} (aim 0.9)")  # fmt: skip
    for way in ("mesh", "gate"):
        part = ports[way]["megabytes_per_s"] / ports["plain"]["megabytes_per_s"]
        print(f"published, by the {way}: {ports[way]}, plain rule: {ports['plain']}, {part:.2f} (aim 0.9 for the mesh)")
    print(f"a name, in the container: {asked} (aim: p99 1 ms)")
    print(f"megabytes for {SERVICES} x {BACKENDS}, published: {memory}")
    print(f"from RUNNING to every table of five nodes: {summary(soon)['median_ms']} ms (aim 300)")
    print(f"kept in {keep('network', metrics)}")


def one_among_many(times: int) -> dict[str, float]:
    """Time of the nft transaction that changes one service's backends in a container's namespace."""
    address = [f"10.200.{number // 250}.{number % 250}" for number in range(SERVICES)]
    before: dict[str, tuple[str, ...]] = {vip: tuple(f"10.201.0.{last}" for last in range(BACKENDS)) for vip in address}

    def work() -> list[float]:
        apply_here(loadbalancer.whole_client(before))
        connection = nftelements.connect()
        taken: list[float] = []
        now: dict[str, tuple[str, ...]] = {address[0]: before[address[0]]}
        for turn in range(times):
            after: dict[str, tuple[str, ...]] = {address[0]: (f"10.202.0.{turn % 250}", "10.201.0.1")}
            begun = time.monotonic()
            difference = loadbalancer.diff_elements(now, after)
            nftelements.commit(connection, nftelements.encode_transaction(loadbalancer.TABLE, *difference))
            taken.append(time.monotonic() - begun)
            now = after
        connection.close()
        return taken

    return summary(netns.run_in_new_namespace(work))


def client(lab: Lab, host: str) -> int | None:
    """Process id, inside the host, of the container on the network."""
    names = lab.docker(host, "ps", "-q", "--filter", "label=com.docker.swarm.service.name=ask").split()
    return int(lab.docker(host, "inspect", "--format", "{{.State.Pid}}", names[0])) if names else None


def two_hosts(lab: Lab, clients: dict[str, int], turns: int) -> dict[str, float]:
    """Megabytes a second from w1 to w2, median of the turns: between two containers, and over a plain VXLAN link."""
    for host, other, address in (("w1", "w2", PLAIN[0]), ("w2", "w1", PLAIN[1])):
        remote = lab.host(other).address
        made = f"ip link add plain type vxlan id 99 dstport 4790 remote {remote} local {lab.host(host).address}; "
        done = lab.run(host, "sh", "-ec", made + f"ip addr add {address}/24 dev plain; ip link set plain mtu 1450 up")
        assert done.returncode == 0, done.stderr
    inside = ["nsenter", "-t", str(clients["w2"]), "-n"]
    target = lab.run("w2", *inside, "sh", "-c", "ip -4 -o addr show eth0 | sed 's/.*inet //; s,/.*,,'").stdout.strip()
    servers = [serve(lab, [*inside], target), serve(lab, [], PLAIN[1])]
    metrics: dict[str, list[float]] = {"overlay": [], "plain": []}
    try:
        for _ in range(turns):
            metrics["overlay"].append(send(lab, ["nsenter", "-t", str(clients["w1"]), "-n"], target))
            metrics["plain"].append(send(lab, [], PLAIN[1]))
    finally:
        for server in servers:
            server.terminate()
            server.wait()
    return {name: round(statistics.median(values), 1) for name, values in metrics.items()}


def serve(lab: Lab, inside: list[str], address: str) -> subprocess.Popen[str]:
    argv = lab.command("w2", [*inside, sys.executable, "-I", "-c", SERVER, address, str(PORT)])
    server = subprocess.Popen(argv, stdout=subprocess.PIPE, text=True, env=lab.environment())
    assert server.stdout is not None
    assert server.stdout.readline() == "up\n"
    return server


def send(lab: Lab, inside: list[str], address: str, size: int = BYTES) -> float:
    argv = (*inside, sys.executable, "-I", "-c", CLIENT, address, str(PORT), str(size))
    done = lab.run("w1", *argv, timeout_s=120)
    assert done.returncode == 0, done.stderr
    return float(done.stdout)


def seconds_to_every_table(lab: Lab, clients: dict[str, int], number: int) -> float:
    """Seconds from the moment a new service's task runs until the tables of all clients lead to the task."""
    name = f"new{number}"
    lab.docker("m1", "service", "create", "--name", name, "--network", "bench", *SLEEPER)
    vip = lab.docker("m1", "service", "inspect", "--format", "{{(index .Endpoint.VirtualIPs 0).Addr}}", name).partition(
        "/"
    )[0]
    state = ("service", "ps", "--format", "{{.CurrentState}}", name)
    until(lambda: lab.docker("m1", *state).startswith("Running"), timeout_s=30, what=name, interval_s=0.01)
    begun = time.monotonic()

    def there(host: str) -> bool:
        command = f"list map ip {loadbalancer.TABLE} vips"
        return f"{vip} : jump" in lab.run(host, "nsenter", "-t", str(clients[host]), "-n", "nft", command).stdout

    for host in clients:
        until(lambda host=host: there(host), timeout_s=10, what=f"{name} on {host}", interval_s=0.01)  # type: ignore[misc]
    return time.monotonic() - begun
