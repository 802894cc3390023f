"""The embedded DNS outlives the daemon, and hands its sockets over to the next one."""

from __future__ import annotations

import signal
from collections.abc import Iterator

import pytest

from lab.lab import Lab
from lab.wait import until
from tests.e2e.client import Docker
from tests.e2e.network_load import Load

SERVER = ("busybox", "sh", "-c", "echo >/index.html; exec httpd -f -p 80")


def dns_processes(lab: Lab) -> list[str]:
    listing = "grep -l 'dns[.]process' /proc/[0-9]*/cmdline | cut -d/ -f3"
    return lab.run("m1", "sh", "-c", listing).stdout.split()


@pytest.fixture
def web(single: Lab, docker: Docker) -> Iterator[int]:
    """The process id of a server that has the name `web`."""
    docker.ok("network", "create", "named")
    docker.ok("run", "-d", "--name", "web", "--network", "named", *SERVER)
    until(lambda: docker.run("exec", "web", "wget", "-O-", "web").code == 0, timeout_s=20, what="the server")
    yield docker.inspect("web")["State"]["Pid"]
    docker.ok("rm", "-f", "web")
    docker.ok("network", "rm", "named")


def test_no_lookup_fails_while_the_daemon_is_stopped_killed_and_started(single: Lab, docker: Docker, web: int) -> None:
    with Load(single, "m1", ("web", 80), rate=100, inside=web) as load:
        for end in (single.stop, single.kill):
            before = dns_processes(single)
            end("m1")
            assert dns_processes(single) == before
            single.start("m1")
            until(
                lambda old=before: len(now := dns_processes(single)) == 1 and now != old, timeout_s=20, what="handover"
            )
        load.clean(at_least=20)
    docker.ok("run", "--rm", "--name", "later", "--network", "named", "busybox", "ping", "-c1", "later")


@pytest.mark.thorough
def test_a_process_that_hangs_is_replaced(single: Lab, docker: Docker, web: int) -> None:
    (hung,) = dns_processes(single)
    single.kill("m1")
    assert single.run("m1", "sh", "-c", f"kill -{signal.SIGSTOP:d} {hung}").returncode == 0
    single.start("m1")
    docker.ok("exec", "web", "nslookup", "-type=a", "web")
    assert hung not in dns_processes(single)


def test_the_process_exits_when_another_program_removes_the_last_namespace(single: Lab, web: int) -> None:
    """As after a downgrade: that daemon does not know the process, whose sockets would keep the namespace alive."""
    single.stop("m1")
    assert dns_processes(single)
    single.run("m1", "sh", "-c", f"kill -9 {web}; cd /run/shoal/netns && umount * && rm *")
    until(lambda: not dns_processes(single), timeout_s=20, what="the DNS process to exit")
    single.start("m1")
