"""The routing mesh with `shoal.mesh=proxy`: the strict application learns who its clients are, through every node, and
neither daemons nor relays that die nor updates are felt by those who connect."""

import subprocess
import sys
import time

import pytest

from lab.lab import Lab
from tests.e2e.network_load import Load, app
from tests.e2e.networks import LONG, NOTHING, check, remove_services, rounds, wait_left_over, wait_updated
from tests.support.swarm_cli import HOSTS, cli, running_on
from tests.support.waiting import DEADLINE_S, until

pytestmark = pytest.mark.timeout(3 * 3600 if LONG else 600)

PORT = 8100
PROXY = ("--label", "shoal.mesh=proxy", "-p", f"{PORT}:80")
TALK = """
import socket, sys
with socket.create_connection((sys.argv[1], int(sys.argv[2])), 5) as link:
    print("%s:%d" % link.getsockname(), flush=True)
    for line in sys.stdin:
        link.sendall(b"GET / HTTP/1.1\\r\\nHost: app\\r\\n\\r\\n")
        print((link.recv(999) or b"closed").split(b"\\r\\n")[-1].decode(), flush=True)
"""


class Talk:
    """One connection from a host, kept as long as this lives."""

    def __init__(self, lab: Lab, host: str, target: str) -> None:
        self._process = subprocess.Popen(
            lab.command(host, [sys.executable, "-I", "-c", TALK, target, str(PORT)]),
            env=lab.environment(), stdin=subprocess.PIPE, stdout=subprocess.PIPE, stderr=subprocess.DEVNULL, text=True,
        )  # fmt: skip
        assert self._process.stdout is not None
        self.own = self._process.stdout.readline().strip()
        """The client's address and port; empty when it was refused."""

    def ask(self) -> list[str]:
        """(client, reached, who answers), as the server says; empty when the connection broke."""
        assert self._process.stdin is not None
        assert self._process.stdout is not None
        try:
            self._process.stdin.write("\n")
            self._process.stdin.flush()
        except OSError:
            return []
        return self._process.stdout.readline().split()

    def __enter__(self) -> Talk:
        return self

    def __exit__(self, *_: object) -> None:
        self._process.kill()
        self._process.communicate()


def server_sees_client(lab: Lab, host: str, target: str) -> bool:
    """Whether the server knows the truth about a new connection."""
    with Talk(lab, host, target) as talk:
        return bool(talk.own) and talk.ask()[:2] == [talk.own, f"{target}:{PORT}"]


def refused(lab: Lab, host: str) -> bool:
    with Talk(lab, host, "127.0.0.1") as talk:
        return not talk.own


def wait_told(lab: Lab, host: str, target: str = "127.0.0.1", timeout_s: float = DEADLINE_S) -> None:
    until(
        lambda: server_sees_client(lab, host, target), timeout_s=timeout_s, what=f"an answer through {target} to {host}"
    )


def relays(lab: Lab, host: str) -> list[int]:
    """Pids of the relays of a host, as seen inside."""
    return [int(pid) for pid in lab.run(host, "pgrep", "-f", "proxy/main.py").stdout.split()]


def test_the_server_learns_the_clients_address_through_every_node(swarm_lab: Lab) -> None:
    app(swarm_lab, "web", *PROXY, "--constraint", "node.hostname==w1", replicas=1, proxied=True)
    for host in HOSTS:
        wait_told(swarm_lab, host)
        assert server_sees_client(swarm_lab, "m1", swarm_lab.host(host).address)
        assert server_sees_client(swarm_lab, "w1", swarm_lab.host(host).address)
    for host in ("m1", "w1"):
        asked = f"http://{swarm_lab.host(host).address}:{PORT}/"
        answer = cli(swarm_lab, host).ok("run", "--rm", "busybox", "sh", "-c", f"hostname -i; wget -qO- {asked}")
        own, client, *_ = answer.split()
        assert client.startswith(f"{own}:"), "a container of the same host is a client like any other"
    cli(swarm_lab).ok("service", "scale", "web=0")
    for host in HOSTS:
        until(lambda: refused(swarm_lab, host), what=f"a refusal by {host}")  # noqa: B023
    remove_services(swarm_lab)
    for host in HOSTS:
        wait_left_over(swarm_lab, host, NOTHING)
        assert relays(swarm_lab, host) == []


def test_updates_add_and_remove_the_proxy_protocol_label(swarm_lab: Lab) -> None:
    app(swarm_lab, "web", "-p", f"{PORT}:80", replicas=1, proxied=True)
    for _ in range(2):
        with Talk(swarm_lab, "m1", swarm_lab.host("w1").address) as talk:
            assert talk.ask() in ([], ["closed"]), "the server wants a header"
        cli(swarm_lab).ok("service", "update", "--label-add", "shoal.mesh=proxy", "web")
        wait_told(swarm_lab, "m1", swarm_lab.host("w1").address)
        with Talk(swarm_lab, "m1", swarm_lab.host("w1").address) as talk:
            cli(swarm_lab).ok("service", "update", "--label-rm", "shoal.mesh", "web")
            until(lambda: not server_sees_client(swarm_lab, "m1", swarm_lab.host("w1").address), what="no header")
            assert talk.ask()[0] == talk.own, "open connections stay what they are"
    wrong = cli(swarm_lab).bad("service", "update", "--label-add", "shoal.mesh=porxy", "web")
    assert "'porxy' is neither local nor proxy" in wrong.err


@pytest.mark.timed
def test_connections_outlive_the_daemon_and_a_killed_relay_is_replaced(swarm_lab: Lab) -> None:
    app(swarm_lab, "web", *PROXY, "--constraint", "node.hostname==w1", replicas=1, proxied=True)
    wait_told(swarm_lab, "m2")
    before = relays(swarm_lab, "m2")
    with Talk(swarm_lab, "m2", "127.0.0.1") as talk:
        swarm_lab.kill("m2")
        assert talk.ask()[0] == talk.own
        assert server_sees_client(swarm_lab, "m2", "127.0.0.1"), "new ones need no daemon either"
        swarm_lab.start("m2")
        until(lambda: check(swarm_lab, "m2")["Lag"] == 0, what="m2 to be up to date")
        assert talk.ask()[0] == talk.own
        assert relays(swarm_lab, "m2") == before
        swarm_lab.run("m2", "kill", "-9", *map(str, before))
        killed = time.monotonic()
        assert server_sees_client(swarm_lab, "m2", "127.0.0.1"), "who connects now waits for the next relay"
        assert time.monotonic() - killed < 3
        assert talk.ask() in ([], ["closed"])
    assert relays(swarm_lab, "m2") != before
    assert check(swarm_lab, "m2")["Repairs"] == []


def test_updates_fail_no_request_that_comes_by_relays(swarm_lab: Lab) -> None:
    """New and kept connections. In the long form 300 a second, 20 updates."""
    updates, rate = rounds(1, 20), 300 if LONG else 60
    app(swarm_lab, "web", *PROXY, "--update-parallelism", "1", replicas=3, proxied=True)
    for host in HOSTS:
        wait_told(swarm_lab, host)
    hosts = [(swarm_lab.host(host).address, PORT) for host in HOSTS]
    with (
        Load(swarm_lab, "m1", *hosts, rate=rate / 2) as new,
        Load(swarm_lab, "m1", *hosts, rate=rate / 2, keep=True) as kept,
    ):
        for number in range(updates):
            cli(swarm_lab).ok("service", "update", "--env-add", f"ROUND={number}", "web")
            wait_updated(swarm_lab, "web")
        for load in (new, kept):
            print(load.clean(at_least=rate * updates))
    assert running_on(swarm_lab, "web").total() == 3
