"""A manager is removed or rebooted only if the others reach each other."""

import contextlib
import socket
import subprocess
from types import SimpleNamespace

import pytest

from api.errors import Conflict
from api.types.labels import SSH
from api.types.swarm_views import ManagerStatusView
from cli.swarm.nodes import quorum


@contextlib.contextmanager
def this_machine(address):
    """In place of an SSH connection."""

    def run(script, *arguments, what):
        return subprocess.run(["sh", "-c", script, "sh", *arguments], capture_output=True, text=True, check=True).stdout

    yield SimpleNamespace(run=run)


def manager(name, port):
    return SimpleNamespace(
        id=name,
        description={"Hostname": name},
        spec={"Role": "manager", "Labels": {SSH: name}},
        status=SimpleNamespace(state="ready"),
        manager_status=ManagerStatusView(reachability="reachable", addr=f"127.0.0.1:{port}"),
    )


@pytest.mark.parametrize("removes", [True, False])
def test_the_leader_stays_while_a_port_between_the_others_is_closed(monkeypatch, removes):
    monkeypatch.setattr(quorum, "Host", this_machine)
    monkeypatch.setattr(quorum, "name_of", lambda node: node.id)
    with contextlib.ExitStack() as stack:
        ports = [stack.enter_context(socket.socket()) for _ in range(3)]
        for port in ports:
            port.bind(("127.0.0.1", 0))
        nodes = [manager(f"m{number}", port.getsockname()[1]) for number, port in enumerate(ports, 1)]
        ports[0].listen()
        ports[1].listen()
        with pytest.raises(Conflict, match=r"without m1: m2 cannot reach m3 at 127\.0\.0\.1:"):
            quorum.check(nodes, nodes[:1], removes=removes)
        quorum.check(nodes, nodes[2:], removes=removes)
        ports[2].listen()
        quorum.check(nodes, nodes, removes=removes)


def test_one_blocked_path_among_four_managers_leaves_a_quorum():
    assert quorum.can_elect("abcd", [("a", "b")], needed=3)
    assert not quorum.can_elect("abcd", [("a", "c"), ("a", "d"), ("c", "b"), ("d", "b")], needed=3)
