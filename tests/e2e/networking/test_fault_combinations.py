"""A partial failure of one worker, and ordinary operations while it lasts, drawn from a seed.

No response may come from a wrong service. A client whose service has a healthy task that it can reach must succeed
again within five seconds, once the node is judged and an operation is complete.

The default run plays one round. SHOAL_MINUTES=20 searches for that long, and SHOAL_SEED repeats a search.
"""

import os
import random
import time
from collections.abc import Callable, Iterator
from contextlib import AbstractContextManager
from typing import NamedTuple

import pytest

from lab import swarm
from lab.lab import Lab, running
from tests.e2e import network_faults as faults
from tests.e2e.conftest import RUN
from tests.e2e.network_faults import CONTROL, VXLAN, Client, create_named, peer_state, restart_daemon, running_tasks
from tests.e2e.networks import HEALED_S
from tests.support.swarm_cli import cli, node_is
from tests.support.waiting import until

pytestmark = pytest.mark.heartbeat("2s")

MINUTES = float(os.environ.get("SHOAL_MINUTES") or 0)
SEED = int(os.environ.get("SHOAL_SEED") or (random.randrange(2**32) if MINUTES else 7))
HOSTS, WORKERS = ("m1", "w1", "w2"), ("w1", "w2")
PORTS = {"shop": 8080, "agent": 8081, "db": 8082, "admin": 8083, "blog": 8084}
"""`agent` is global, `db` stays on w2, and one of the last two exists at a time."""


class Fault(NamedTuple):
    begin: Callable[[Lab, str], AbstractContextManager[None]]
    has_managers: bool
    serves: bool
    """Whether other hosts can use its tasks."""


FAULTS = {
    "VXLAN blocked": Fault(lambda lab, host: faults.block_traffic(lab, host, VXLAN), True, False),
    "VXLAN blocked inbound": Fault(
        lambda lab, host: faults.drop_packets(lab, host, VXLAN, hooks=("input",)), True, False
    ),
    "managers blocked": Fault(lambda lab, host: faults.block_traffic(lab, host, CONTROL), False, True),
    "managers blocked outbound": Fault(lambda lab, host: faults.drop_packets(lab, host, CONTROL), False, True),
    "frozen": Fault(faults.frozen, False, False),
    "daemon down": Fault(faults.without_daemon, False, True),
}


class Site:
    """The services and clients, and the operations on them."""

    def __init__(self, lab: Lab, rng: random.Random) -> None:
        self.lab, self.rng = lab, rng
        self.faulty, self.fault = "", FAULTS["daemon down"]
        self.replicas = {"shop": 2, "admin": 2}
        self.clients: list[Client] = []
        self._created = 0
        self._node_ids = {host: cli(lab).ok("node", "inspect", "-f", "{{.ID}}", host) for host in HOSTS}
        self._updated: set[str] = set()
        """The tasks that an update has to replace."""

    def start(self) -> None:
        options = {name: ("--replicas", str(count)) for name, count in self.replicas.items()}
        options |= {"agent": ("--mode", "global"), "db": ("--constraint", "node.hostname==w2")}
        for name, placement in options.items():
            create_named(self.lab, name, "-p", f"{PORTS[name]}:80", *placement)
        for host in HOSTS:
            self._add_client(host)

    def _add_client(self, host: str) -> None:
        self._created += 1
        self.clients.append(Client(self.lab, host, f"client{self._created}", PORTS))

    @property
    def managed(self) -> list[str]:
        return [host for host in HOSTS if host != self.faulty or self.fault.has_managers]

    def update(self) -> str:
        name = self.rng.choice([*self.replicas, "agent"])
        self._updated = {task["ID"] for task in running_tasks(self.lab, name)}
        order = self.rng.choice(("start-first", "stop-first"))
        faults.replace_tasks(self.lab, name, order)
        return f"{name}, {order}"

    def scale(self) -> str:
        self.replicas["shop"] = self.rng.choice([count for count in (1, 2, 3, 4) if count != self.replicas["shop"]])
        cli(self.lab).ok("service", "scale", f"shop={self.replicas['shop']}")
        return f"to {self.replicas['shop']}"

    def new_client(self) -> str:
        host = self.rng.choice(self.managed)
        old = next(client for client in self.clients if client.host == host)
        self._add_client(host)
        self.clients.remove(old)
        old.close()
        old.assert_right_services()
        cli(self.lab).ok("service", "rm", old.name)
        return f"on {host}"

    def new_service(self) -> str:
        old, new = ("admin", "blog") if "admin" in self.replicas else ("blog", "admin")
        cli(self.lab).ok("service", "rm", old)
        self.replicas[new] = self.replicas.pop(old)
        create_named(self.lab, new, "-p", f"{PORTS[new]}:80", "--replicas", str(self.replicas[new]))
        return f"{new} for {old}"

    def leader_change(self) -> str:
        restart_daemon(self.lab, "m1")
        return ""

    def daemon_restart(self) -> str:
        host = self.rng.choice([host for host in self.managed if host in WORKERS])
        restart_daemon(self.lab, host)
        return f"on {host}"

    def _hosts_of(self, name: str) -> list[str]:
        nodes = [task["NodeID"] for task in running_tasks(self.lab, name) if task["ID"] not in self._updated]
        return [host for node in nodes for host in self.managed if self._node_ids[host] == node]

    def _is_complete(self) -> bool:
        """All tasks run, and the nodes have applied that, which takes seconds on a busy machine."""
        wanted = self.replicas | {"agent": len(self.managed), "db": int("w2" in self.managed)}
        if any(len(self._hosts_of(name)) != count for name, count in wanted.items()):
            return False
        return not any(cli(self.lab, host).http("GET", "/debug/node").value["NetworkLag"] for host in self.managed)

    def is_judged(self) -> bool:
        if not self.fault.has_managers:
            return bool(node_is(self.lab, self.faulty, "Down")())
        others = [host for host in HOSTS if host != self.faulty]
        paths = [pair for host in others for pair in ((host, self.faulty), (self.faulty, host))]
        return all(peer_state(self.lab, *pair) in ("silent", "no-contact") for pair in paths)

    def _reaches(self, client: str, server: str) -> bool:
        return client == server or self.fault.serves or self.faulty not in (client, server)

    def check(self, within_s: float = faults.RECOVERY_S) -> None:
        """A node without managers cannot know of new tasks, so its clients only must not reach a wrong service."""
        until(self._is_complete, what="all tasks to run", interval_s=0.3)
        since_s = time.monotonic()
        hosts = {name: self._hosts_of(name) for name in (*self.replicas, "agent")} | {"db": ["w2"]}
        try:
            for client in self.clients:
                for name, servers in hosts.items():
                    if client.host in self.managed and any(self._reaches(client.host, host) for host in servers):
                        client.assert_recovers(name, since_s, within_s)
        finally:  # a late recovery gets a second try, and must not hide a wrong response
            for client in self.clients:
                client.assert_right_services()


OPERATIONS = (Site.update, Site.scale, Site.new_client, Site.new_service, Site.leader_change, Site.daemon_restart)
SHORT = (Site.update, Site.leader_change, Site.new_service, Site.new_client)


@pytest.fixture
def lab() -> Iterator[Lab]:
    """Both networks have 29 addresses, so these are soon reused."""
    with running(f"{RUN}-combined", managers=1, workers=2) as lab:
        swarm.form(lab)
        assert cli(lab).http("DELETE", "/v1.44/networks/ingress").status == 204
        ingress = {
            "Name": "ingress",
            "Driver": "overlay",
            "Ingress": True,
            "IPAM": {"Config": [{"Subnet": "10.8.0.0/27"}]},
        }
        assert cli(lab).http("POST", "/v1.44/networks/create", ingress).status == 201
        cli(lab).ok("network", "create", "-d", "overlay", "--subnet", "10.7.0.0/27", "net")
        yield lab


@pytest.mark.timeout(MINUTES * 60 + 400)
def test_operations_during_a_partial_failure(lab: Lab) -> None:
    print(f"SHOAL_SEED={SEED}")
    rng, deadline_s = random.Random(SEED), time.monotonic() + MINUTES * 60
    site = Site(lab, rng)
    try:
        site.start()
        site.check()
        while True:
            name, site.faulty = rng.choice(list(FAULTS)), rng.choice(WORKERS)
            site.fault = FAULTS[name]
            print(time.strftime("%X"), f"{site.faulty}: {name}")
            with site.fault.begin(lab, site.faulty):
                until(site.is_judged, what=f"{site.faulty} to be judged", interval_s=0.3)
                site.check()
                for operation in rng.choices(OPERATIONS, k=rng.randint(3, 6)) if MINUTES else SHORT:
                    print(time.strftime("%X"), f"  {operation.__name__}", operation(site))
                    site.check()
            site.faulty = ""
            swarm.wait_ready(lab, len(HOSTS))
            until(lambda: all_respond(lab), what="all nodes to respond", interval_s=0.3)
            site.check(HEALED_S)  # a node is ready before it has caught up
            if time.monotonic() >= deadline_s:
                break
    finally:
        for client in site.clients:
            client.close()


def all_respond(lab: Lab) -> bool:
    return all(peer_state(lab, host, peer) == "responds" for host in HOSTS for peer in HOSTS if peer != host)
