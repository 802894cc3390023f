"""A disk that refuses writes costs no container: what runs goes on, what ends is known to have ended, whatever makes
room works, and all is well again once there is room.

SHOAL_LONG=1 lets writes of records fail in 39 ways, not only in three.
"""

import os
from collections.abc import Iterator

import pytest

from base import faultpoint
from lab.lab import Lab, running
from lab.unixhttp import Answer
from tests.e2e.client import Docker
from tests.e2e.conftest import RUN
from tests.support.crash_points import Always, Driver
from tests.support.crashes import wait_until_consistent
from tests.support.waiting import until

ONE_OF = range(2, 41) if os.environ.get("SHOAL_LONG") else (2, 5, 7)
DATA = "/var/lib/shoal"
NO_SPACE = "no space left on /var/lib/shoal"


@pytest.fixture(scope="module")
def host() -> Iterator[Lab]:
    """An engine whose data root is a small disk of its own."""
    with running(f"{RUN}-full", registry=False) as lab:
        lab.stop("m1")
        assert lab.run("m1", "mount", "-t", "tmpfs", "-o", "size=64m", "tmpfs", DATA).returncode == 0
        lab.start("m1")
        yield lab


def fill(lab: Lab) -> None:
    lab.run("m1", "sh", "-c", f"cat /dev/zero >> {DATA}/filler")
    assert lab.run("m1", "df", "--output=avail", DATA).stdout.split()[-1] == "0"


def make_room(lab: Lab) -> None:
    lab.run("m1", "rm", f"{DATA}/filler")


def states(docker: Docker) -> dict[str, str]:
    return {row["Names"]: row["State"] for row in docker.rows("ps", "-a")}


def test_the_daemon_survives_a_full_disk(host: Lab) -> None:
    docker = Docker(host.socket("m1"))
    docker.ok("network", "create", "own")
    for name in ("stopped", "killed", "paused", "removed", "kept"):
        docker.ok("run", "-d", "--name", name, "--network", "own", "-v", "/anonymous", "busybox", "sleep", "99999")
    docker.ok("run", "-d", "--name", "again", "--restart", "always", "busybox", "sleep", "99999")
    fill(host)
    first = docker.state("again")["Pid"]
    docker.ok("stop", "-t", "0", "stopped")
    docker.ok("kill", "killed")
    docker.ok("pause", "paused")
    docker.ok("rm", "-f", "-v", "removed")
    host.run("m1", "kill", "-9", str(first))
    until(lambda: docker.state("again")["Pid"] not in (0, first), what="the policy to start it again")
    assert docker.run("exec", "kept", "sh", "-c", "echo heard; exit 3").out == "heard\n"
    for wish in ("run busybox", "commit kept more", "network create more", "volume create more"):
        assert NO_SPACE in docker.bad(*wish.split()).err
    there = {"stopped": "exited", "killed": "exited", "paused": "paused", "kept": "running", "again": "running"}
    assert states(docker) == there

    pid = docker.state("kept")["Pid"]
    for end in (host.stop, host.kill):
        end("m1")
        fill(host)
        host.start("m1")
        assert states(docker) == there
        assert docker.state("kept")["Pid"] == pid
        docker.ok("start", "stopped")
        docker.ok("stop", "-t", "0", "stopped")

    docker.ok("unpause", "paused")
    make_room(host)
    until(lambda: docker.run("volume", "create", "more").code == 0, what="room to be seen")
    host.kill("m1")
    host.start("m1")
    assert states(docker) == there | {"paused": "running"}
    wait_until_consistent(host, docker)
    docker.ok("rm", "-f", "-v", *there)
    docker.ok("volume", "rm", "more")
    docker.ok("network", "rm", "own")


def test_a_start_on_a_read_only_disk(host: Lab) -> None:
    docker = Docker(host.socket("m1"))
    docker.ok("run", "-d", "--name", "kept", "busybox", "sleep", "99999")
    docker.ok("run", "-d", "--name", "stopped", "busybox", "sleep", "99999")
    host.stop("m1")
    host.run("m1", "sh", "-c", f"mount --bind {DATA} {DATA} && mount -o remount,bind,ro {DATA}")
    host.start("m1")
    assert docker.ok("exec", "kept", "echo", "heard") == "heard"
    docker.ok("stop", "-t", "0", "stopped")
    assert "the disk of /var/lib/shoal is read-only" in docker.bad("run", "busybox").err
    host.stop("m1")
    host.run("m1", "umount", DATA)
    host.start("m1")
    assert states(docker) == {"kept": "running", "stopped": "exited"}
    wait_until_consistent(host, docker)
    docker.ok("rm", "-f", "kept", "stopped")


class Patient(Driver):
    """Asks once more when there was no space."""

    def _ask(self, method: str, path: str, body: dict[str, object] | None, status: int) -> Answer:
        answer = self.docker.http(method, f"/v1.24{path}", body)
        if answer.status == 500 and NO_SPACE in answer.value["message"]:
            return self._ask(method, path, body, status)
        assert answer.status == status, f"{method} {path}: {answer.status} {answer.body!r}"
        return answer


@pytest.mark.timeout(600 + 30 * len(ONE_OF))
def test_containers_survive_failed_record_writes(host: Lab) -> None:
    docker = Docker(host.socket("m1"))
    docker.ok("run", "-d", "--name", "kept", "busybox", "sleep", "99999")
    pid = docker.state("kept")["Pid"]
    user = Patient(0, docker, Always())
    for number in ONE_OF:
        host.stop("m1")
        host.start("m1", env={faultpoint.FAILING: str(number)})
        try:
            for _ in range(2):
                user.circle()
            wait_until_consistent(host, docker)
            user.check()
        except AssertionError as error:
            raise AssertionError(f"one of {number} writes fails: {error}") from None
    host.kill("m1")
    host.start("m1")
    user.check()
    wait_until_consistent(host, docker)
    assert docker.state("kept")["Pid"] == pid
    docker.ok("rm", "-f", "kept")
