"""`shoal doctor` on a real host: no false alarms, and what was broken on purpose is found."""

import os
import signal
import subprocess
import sys
import time
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path

import pytest

from tests.integration.shoald import Api
from tests.support.doctor import api, doctor, inside
from tests.support.waiting import DEADLINE_S

__all__ = ["api"]  # fixtures

pytestmark = pytest.mark.root
LISTEN = "import socket, sys; s = socket.create_server(('', int(sys.argv[1]))); print(flush=True); sys.stdin.read()"


def found_a_swarm(api: Api) -> None:
    api.ok("POST", "/swarm/init", {"AdvertiseAddr": "127.0.0.1", "ListenAddr": "127.0.0.1"})


@contextmanager
def listening(api: Api, port: int) -> Iterator[int]:
    """Another program that has a port."""
    command = [*inside(api), sys.executable, "-I", "-c", LISTEN, str(port)]
    with subprocess.Popen(command, stdin=subprocess.PIPE, stdout=subprocess.PIPE) as process:
        assert process.stdout is not None
        process.stdout.readline()
        yield process.pid


def nft(api: Api, *words: str) -> None:
    subprocess.run([*inside(api), sys.executable, "-c", NFT, " ".join(words)], check=True)


NFT = "import sys; from worker.engine.networks.kernel.nft import apply_here; apply_here(sys.argv[1])"


def test_nothing_is_wrong_with_a_healthy_host_and_its_swarm(api: Api) -> None:
    api.run("one")
    assert doctor(api) == (0, {})
    found_a_swarm(api)
    assert doctor(api) == (0, {})


def test_the_doctor_names_the_owner_of_a_port_and_a_blocking_firewall(api: Api) -> None:
    nft(api, "add table inet strict; add chain inet strict f { type filter hook forward priority 0; policy drop; }")
    with listening(api, 2377):
        status, found = doctor(api)
    assert status == 1
    assert found.keys() == {"ports", "firewall"}
    assert "2377/tcp is in use by python" in found["ports"][0]
    assert found["firewall"][0].startswith("fault: inet strict, chain f, drops forwarded packets")


def test_a_firewall_that_admits_the_daemons_traffic_is_no_fault(api: Api) -> None:
    nft(api, "add table ip filter; add chain ip filter FORWARD { type filter hook forward priority 0; policy drop; }")
    deadline = time.monotonic() + DEADLINE_S
    while (found := doctor(api)) != (0, {}):  # it takes a second to make the way
        assert time.monotonic() < deadline, found


def test_settings_that_keep_the_daemon_from_starting_are_reported(api: Api, tmp_path: Path) -> None:
    file = tmp_path / "daemon.json"
    file.write_text('{"wonder": 1}')
    status, found = doctor(api, "--config-file", str(file))
    assert status == 1
    assert list(found) == ["settings"]
    assert "wonder" in found["settings"][0]


def test_a_hanging_daemon_is_distinguished_from_a_missing_one(api: Api) -> None:
    os.kill(api.pid, signal.SIGSTOP)
    try:
        status, found = doctor(api)
    finally:
        os.kill(api.pid, signal.SIGCONT)
    assert (status, list(found)) == (1, ["daemon"])
    assert "does not respond" in found["daemon"][0]
