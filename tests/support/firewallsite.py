"""A swarm behind real firewalls, and the checks that run on this machine's kernel and on Debian's.

m1 has the firewall, w1 is another node, and the registry's host is a stranger. Reverse path filtering is strict.
"""

import contextlib
import itertools
import json
import subprocess
from collections.abc import Iterator

from lab import hosts
from lab.lab import Lab
from lab.paths import LabError
from tests.e2e.client import Docker
from tests.support.firewalls import ECHO, FIREWALLS, SERVER, SET_UP, STRANGER, in_root
from tests.support.waiting import DEADLINE_S, until

PROGRAM, CONTAINER, CONTAINER6, HOST_MODE, MESH_HERE, MESH_THERE = PORTS = (7000, 7001, 7002, 7003, 7004, 7005)
ADDRESS6 = {"m1": "fd00:99::1", "w1": "fd00:99::2", STRANGER: "fd00:99::3"}
WAIT_S = 2
SOURCE_PORTS = range(12_000, 32_000, 32)
"""A block for each `ask`, above the ports of `flood` and below the ephemeral ports, which `watch` uses. A firewall
accepts a datagram from the port of an earlier flow for 30 s, also if that flow began before the firewall was on."""
_CURL = ("curl", "-sS", "--fail-with-body", "--unix-socket", "/run/shoal/shoal.sock")


class PinnedDocker(Docker):
    """The CLI falls back to API version 1.24 if its first request takes too long."""

    def environment(self):
        return super().environment() | {"DOCKER_API_VERSION": "1.41"}


class Site:
    def __init__(self, lab: Lab, slowness: int) -> None:
        """`slowness`: multiplies all waiting times."""
        self.wait_s, self.deadline_s = WAIT_S * min(slowness, 4), DEADLINE_S * slowness
        self.lab = lab
        self.docker = PinnedDocker(lab.socket("m1"))
        self.address = lab.host("m1").address
        self.ipv4 = [(self.address, port, protocol) for port in PORTS for protocol in ("tcp", "udp")]
        # The mesh has no UDP over IPv6.
        self.targets = self.ipv4 + [
            (ADDRESS6["m1"], port, protocol)
            for port in PORTS
            for protocol in ("tcp", "udp")
            if protocol == "tcp" or port < MESH_HERE
        ]
        self.without_firewall = {}
        self._source_ports = itertools.cycle(SOURCE_PORTS)

    def shell(self, host: str, *argv: str) -> str:
        done = self.lab.run(host, *argv, timeout_s=1200)
        assert done.returncode == 0, done.stdout + done.stderr
        return done.stdout

    def admin(self, script: str) -> str:
        return self.shell("m1", *in_root(script))

    def boot(self, host: str) -> None:
        script = f"ip addr add {ADDRESS6[host]}/64 dev eth0 nodad; echo 1 >/proc/sys/net/ipv4/conf/all/rp_filter"
        self.shell(host, "sh", "-ec", script)
        if host == "m1":
            hosts.start_in(self.lab.name, self.lab.host(host), (*ECHO, "serve", str(PROGRAM)), env={})

    def command_to_ask(self, targets) -> tuple[str, ...]:
        words = (",".join(map(str, target)) for target in targets)
        return (*ECHO, "ask", str(self.wait_s), str(next(self._source_ports)), *words)

    def ask(self, targets=None, *, host: str = STRANGER, container: str = "") -> dict:
        """The client's address as each server has seen it, for those that respond."""
        targets = targets or self.targets
        argv = self.command_to_ask(targets)
        output = self.docker.ok("exec", container, *argv) if container else self.shell(host, *argv)
        return {target: seen for target, seen in zip(targets, json.loads(output), strict=True) if seen}

    def eventually_equal(self, read, wanted) -> None:
        try:
            until(lambda: read() == wanted, timeout_s=self.deadline_s)
        except LabError:
            assert read() == wanted

    def expect(self, wanted: dict, targets=None, **client) -> None:
        self.eventually_equal(lambda: self.ask(targets, **client), wanted)

    def allow(self, name: str, ports=PORTS, protocols=("tcp", "udp")) -> None:
        allow = FIREWALLS[name].allow
        self.admin("\n".join(allow.format(port=port, protocol=protocol) for port in ports for protocol in protocols))

    def only(self, *ports: int, protocols=("tcp", "udp")) -> dict:
        return {key: seen for key, seen in self.without_firewall.items() if key[1] in ports and key[2] in protocols}

    def get(self, path: str):
        return json.loads(self.shell("m1", *_CURL, f"http://d{path}"))

    def print_firewall(self) -> None:
        """For the report of a failure, before the firewall is turned off."""
        print(self.admin("tail -n 40 /var/log/firewalld || true; nft list ruleset"))

    def is_in_zone(self) -> bool:
        return "shoal0" in self.admin("firewall-cmd --zone=shoal --list-interfaces || true")

    def has_gate(self) -> bool:
        return "_firewall" in self.admin("nft list tables")


@contextlib.contextmanager
def watching(site: Site) -> Iterator[set[int]]:
    """After the block, the set has the ports that the stranger has reached at any time."""
    reached: set[int] = set()
    argv = site.lab.command(STRANGER, [*ECHO, "watch", *(",".join(map(str, target)) for target in site.ipv4)])
    with subprocess.Popen(argv, stdin=subprocess.PIPE, stdout=subprocess.PIPE) as watcher:
        watcher.stdout.readline()
        yield reached
        reached.update(json.loads(watcher.communicate()[0]))


def set_up(lab: Lab, slowness: int = 1) -> Site:
    site = Site(lab, slowness)
    docker = site.docker
    for host in ADDRESS6:
        site.boot(host)
    site.shell("m1", "sh", "-ec", SET_UP)
    docker.ok("swarm", "init", "--advertise-addr", site.address, "--dispatcher-heartbeat", f"{5 * min(slowness, 4)}s")
    lab.docker("w1", "swarm", "join", "--token", docker.ok("swarm", "join-token", "-q", "worker"), site.address)
    docker.ok("network", "create", "--ipv6", "--subnet", "fd00:77::/64", "six")
    for name, port, network in (("four", CONTAINER, "bridge"), ("six", CONTAINER6, "six")):
        published = ("-p", f"{port}:80", "-p", f"{port}:80/udp")
        docker.ok("run", "-d", "--restart=always", "--name", name, "--net", network, *published, *SERVER)
    for port, mode, node in (
        (HOST_MODE, "host", "m1"),
        (MESH_HERE, "ingress", "m1"),
        (MESH_THERE, "ingress", "w1"),
    ):
        published = [f"-p=published={port},target=80,mode={mode},protocol={kind}" for kind in ("tcp", "udp")]
        where = f"--constraint=node.hostname=={node}"
        docker.ok("service", "create", "--detach", "--name", f"at{port}", where, *published, *SERVER)
    site.eventually_equal(lambda: set(site.ask()), set(site.targets))
    site.without_firewall = site.ask()
    return site


def check_like_a_program(site: Site, name: str) -> None:
    inside = ({"host": "m1"}, {"host": "w1"}, {"container": "four"})
    published = [target for target in site.ipv4 if target[1] != PROGRAM]
    before = [site.ask(published, **client) for client in inside]
    assert all(before)
    try:
        site.admin(FIREWALLS[name].turn_on)
        if name == "firewalld":
            # The daemon reloads it once, to add its zone. That discards runtime rules, and delays the report's request.
            until(site.is_in_zone, what="the daemon's zone", timeout_s=site.deadline_s, interval_s=1)
        site.expect({})
        for client, wanted in zip(inside, before, strict=True):
            site.expect(wanted, published, **client)

        filtered = {entry["Port"]: entry["Command"] for entry in site.get("/debug/firewall")["Filtered"]}
        assert set(filtered) == {f"{port}/{protocol}" for _, port, protocol in published}
        site.admin(filtered[f"{MESH_THERE}/tcp"])
        site.eventually_equal(lambda: set(site.ask(site.ipv4)), {(site.address, MESH_THERE, "tcp")})
        assert {entry["Port"] for entry in site.get("/debug/firewall")["Filtered"]} == set(filtered) - {"7005/tcp"}

        site.allow(name)
        site.expect(site.without_firewall)
        assert site.get("/debug/firewall")["Filtered"] == []
    except BaseException:  # also the test's timeout
        site.print_firewall()
        raise
    finally:
        site.admin(FIREWALLS[name].turn_off)


def check_forward_rules(site: Site) -> None:
    site.admin(FIREWALLS["iptables"].turn_on)
    site.allow("iptables")
    site.expect(site.without_firewall)
    site.admin("""for t in iptables ip6tables; do
        $t -A FORWARD -m conntrack --ctstate ESTABLISHED -j ACCEPT; $t -A FORWARD -i eth0 -j DROP
    done""")
    forwarded = [target for target in site.targets if target[1] == CONTAINER6 or target in site.ipv4]
    assert set(site.ask(forwarded)) == {target for target in forwarded if target[1] == PROGRAM}


def check_without_daemon(site: Site, name: str) -> None:
    site.admin(FIREWALLS[name].turn_on)
    site.allow(name, [PROGRAM, MESH_THERE])
    wanted = {target: seen for target, seen in site.only(PROGRAM, MESH_THERE).items() if target in site.ipv4}
    site.expect(wanted, site.ipv4)
    site.lab.kill("m1")
    assert site.ask(site.ipv4) == wanted
    with watching(site) as reached:
        site.lab.start("m1", timeout_s=site.deadline_s)
        assert site.ask(site.ipv4) == wanted
    assert reached == {PROGRAM, MESH_THERE}


def check_new_bridge(site: Site) -> None:
    site.admin(FIREWALLS["nftables"].turn_on)
    site.allow("nftables", [PROGRAM, CONTAINER])
    until(site.has_gate)
    site.shell("m1", "sh", "-ec", """ip netns add guest; ip link add uplink type bridge
        ip link add cable type veth peer name eth0 netns guest; ip link set cable up master uplink
        ip link set uplink up; ip addr add 10.98.0.1/24 dev uplink
        ip -n guest addr add 10.98.0.2/24 dev eth0; ip -n guest link set eth0 up""")  # fmt: skip
    targets = [("10.98.0.1", port, protocol) for port in (CONTAINER, HOST_MODE) for protocol in ("tcp", "udp")]
    site.eventually_equal(
        lambda: json.loads(site.shell("m1", "ip", "netns", "exec", "guest", *site.command_to_ask(targets))),
        ["10.98.0.2", "10.98.0.2", None, None],
    )
    site.shell("m1", "sh", "-ec", "ip netns del guest; ip link del uplink")


def check_no_loss(site: Site, name: str, connections: int, datagrams: int) -> None:
    site.admin(FIREWALLS[name].turn_on)
    site.allow(name)
    until(site.has_gate)
    for address, port, *flood in (
        (site.address, MESH_HERE, "tcp", connections),
        (ADDRESS6["m1"], CONTAINER6, "tcp", connections // 10),
        (site.address, MESH_THERE, "udp", datagrams, 1472),  # fits the link, and not the overlay network
        (site.address, CONTAINER, "udp", datagrams, 8000),
        (site.address, MESH_THERE, "udp", datagrams, 8000),
        (ADDRESS6["m1"], CONTAINER6, "udp", datagrams, 8000),
    ):
        result = json.loads(site.shell(STRANGER, *ECHO, "flood", address, str(port), *map(str, flood)))
        print(address, port, flood, result)
        assert (result["lost"], result["repeated"]) == (0, 0), (address, port, flood)
