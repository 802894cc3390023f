"""A file system that does not respond affects only the containers that use it."""

import contextlib
import subprocess
import sys
from pathlib import Path

import pytest

from lab import swarm
from lab.lab import running
from tests.e2e.client import Docker
from tests.e2e.conftest import RUN
from tests.e2e.services import Swarm, spec
from tests.support.waiting import DEADLINE_S, until

pytestmark = pytest.mark.skipif(not Path("/dev/fuse").exists(), reason="the kernel has no FUSE")

NAS = "/run/nas"
# duration: a longer wait would also pass if the calls had been blocked
PROMPT_S = 20
"""Less than the deadline for a path, after which blocked calls would free a shared pool."""


@pytest.fixture
def host():
    with running(f"{RUN}-hung", registry=False) as lab:
        yield lab


@contextlib.contextmanager
def hung_mount(lab):
    command = lab.command("m1", [sys.executable, str(Path(__file__).parents[1] / "hung_mount.py"), NAS])
    with subprocess.Popen(command, stdin=subprocess.PIPE, stdout=subprocess.PIPE, text=True) as server:
        assert server.stdout.readline() == "mounted\n"
        yield server


def create_bind_volume(docker, name):
    docker.ok("volume", "create", "-o", "type=none", "-o", "o=bind", "-o", f"device={NAS}/{name}", name)


def test_a_hung_mount_blocks_no_other_container(host):
    docker = Docker(host.socket("m1"))
    swarm.form(host)
    docker.ok("run", "-d", "--name", "other", "-v", "plain:/data", "busybox", "sleep", "1d")
    docker.ok("create", "--name", "copied", "-v", f"{NAS}/copied:/n", "busybox")
    with contextlib.ExitStack() as blocked, hung_mount(host):
        mounts = [f"{NAS}/sub:/n"] * 5 + [f"volume{number}:/n" for number in range(3)]
        for number in range(3):
            create_bind_volume(docker, f"volume{number}")
        runs = [blocked.enter_context(docker.start("run", "-d", "-v", mount, "busybox", "true")) for mount in mounts]
        runs.append(blocked.enter_context(docker.start("cp", "copied:/etc/passwd", "-")))
        bind = {"Mounts": [{"Type": "bind", "Source": f"{NAS}/task", "Target": "/n"}]}
        Swarm(host).create(spec("stuck", container=bind, Mode={"Replicated": {"Replicas": 8}}))

        def stalled():
            return {path["Path"] for path in docker.http("GET", "/debug/stalled-paths").value}

        expected = {f"{NAS}/{name}" for name in ("sub", "task", "copied")}
        expected |= {f"{NAS}/volume{number} (volume volume{number})" for number in range(3)}
        until(lambda: stalled() == expected, timeout_s=PROMPT_S, what="the stalled paths")

        assert docker.ok("run", "--rm", "-v", "new:/data", "busybox", "echo", "hi", timeout_s=PROMPT_S) == "hi"
        assert docker.ok("exec", "other", "echo", "hi", timeout_s=PROMPT_S) == "hi"
        assert "plain" in docker.ok("volume", "ls", "-q", timeout_s=PROMPT_S)
        docker.ok("cp", "other:/etc/passwd", "-", timeout_s=PROMPT_S)
        findings = host.run("m1", str(Path(sys.executable).with_name("shoal")), "doctor").stdout
        assert f"the file system at {NAS}/sub has not responded" in findings

        host.stop("m1", timeout_s=PROMPT_S)
        assert all(run.wait(PROMPT_S) != 0 for run in runs)

    host.start("m1")
    error = docker.bad("run", "--rm", "-v", f"{NAS}:/n", "busybox", "true").err
    assert f"the file system at {NAS} is not available: transport endpoint is not connected" in error
    assert "Errno" not in error
    assert host.run("m1", "umount", NAS).returncode == 0
    docker.ok("run", "--rm", "-v", f"{NAS}/sub:/n", "busybox", "true")


def test_a_start_on_a_hung_mount_fails_with_the_path(host):
    docker = Docker(host.socket("m1"))
    create_bind_volume(docker, "remote")
    with hung_mount(host), docker.start("run", "--rm", "-v", "remote:/n", "busybox", "true") as with_volume:
        error = docker.bad("run", "--rm", "-v", f"{NAS}/sub:/n", "busybox", "true").err
        assert f"the file system at {NAS}/sub has not responded for 30 s" in error
        assert f"{NAS}/remote (volume remote) has not responded" in with_volume.communicate(timeout=DEADLINE_S)[1]
        until(lambda: not docker.ok("ps", "-aq"), what="both containers to be removed")
        assert "a mount of the volume is still in progress" in docker.bad("volume", "rm", "remote").err
