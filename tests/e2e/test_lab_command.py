"""`script/lab` as docs/contributing/lab.md tells it: every command once, and its errors."""

import subprocess
from collections.abc import Iterator
from pathlib import Path

import pytest

from lab.lab import Lab
from lab.paths import ROOT
from tests.e2e.client import Done
from tests.e2e.conftest import RUN
from tests.support.waiting import DEADLINE_S, until

NAME = f"{RUN}-cli"


def script(*args: str, name: str = NAME) -> Done:
    """Run script/lab to its end."""
    done = subprocess.run(
        [ROOT / "script" / "lab", "--name", name, *args],
        stdin=subprocess.DEVNULL,
        capture_output=True,
        text=True,
        timeout=DEADLINE_S,
        check=False,
    )
    return Done(done.returncode, done.stdout, done.stderr)


def ok(*args: str) -> str:
    done = script(*args)
    assert done.code == 0, f"script/lab {' '.join(args)}: exit {done.code}\n{done.out}{done.err}"
    return done.out


def reaches(source: str, target: str) -> bool:
    return script("exec", source, "--", "busybox", "ping", "-c", "1", "-W", "1", target).code == 0


@pytest.fixture(scope="module", autouse=True)
def _up() -> Iterator[None]:
    try:
        assert "Lab is up: m1, w1" in ok("up", "--managers", "1", "--workers", "1")
        yield
    finally:
        Lab(NAME).down()


def test_exec_gives_output_and_exit_status() -> None:
    assert ok("exec", "m1", "--", "docker", "node", "ls", "--format", "{{.Status}}").split() == ["Ready", "Ready"]
    assert ok("exec", "w1", "--", "hostname") == "w1\n"
    assert script("exec", "w1", "--", "sh", "-c", "exit 9").code == 9


def test_exec_starts_in_the_callers_directory(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    """So that commands find the files that they are given."""
    monkeypatch.chdir(tmp_path)
    assert ok("exec", "w1", "--", "pwd") == f"{tmp_path}\n"
    monkeypatch.chdir("/run/shoal-lab")
    assert ok("exec", "w1", "--", "pwd") == "/\n", "a host has a /run of its own"


def test_lab_hosts_are_isolated_from_each_other() -> None:
    assert ok("ip", "m1") == "10.99.0.11\n"
    for kind in ("net", "mnt", "pid", "uts", "ipc", "cgroup"):
        seen = {ok("exec", host, "--", "readlink", f"/proc/self/ns/{kind}") for host in ("m1", "w1")}
        assert len(seen) == 2, kind
    ok("exec", "m1", "--", "sh", "-c", "echo mine > /run/mark; echo mine > /var/lib/mark")
    assert script("exec", "w1", "--", "cat", "/run/mark").code != 0
    assert script("exec", "w1", "--", "cat", "/var/lib/mark").code != 0


def test_the_lab_command_partitions_and_heals_the_network() -> None:
    assert reaches("m1", "w1")
    ok("partition", "m1", "/", "w1")
    assert not reaches("m1", "w1")
    assert not reaches("w1", "m1")
    assert reaches("m1", "registry")
    assert "cut: m1 > w1" in ok("status")
    ok("heal")
    assert reaches("w1", "m1")


def test_the_dry_run_of_rebalancing_is_one_command() -> None:
    """As docs/reference/outages.md has it."""
    assert ok("exec", "m1", "--", "shoal", "debug", "rebalance") == "[]\n"


def round_trip_ms(source: str, target: str) -> float:
    """The shortest of three."""
    told = ok("exec", source, "--", "busybox", "ping", "-c", "3", "-i", "0.2", target)
    return float(told.rpartition("min/avg/max = ")[2].partition("/")[0])


def test_latency_between_sites_is_added_and_removed() -> None:
    try:
        ok("sites", "m1", "/", "w1", "--round-trip", "120", "--jitter", "8")
        assert "sites: m1 / w1\nbetween them: 120 ms ± 8, 0 % lost" in ok("status")
        assert round_trip_ms("m1", "w1") > 110
        ok("partition", "m1", "/", "w1")
        assert not reaches("w1", "m1")
        ok("heal")
        ok("kill", "--host", "w1")
        ok("start", "w1")
        assert round_trip_ms("w1", "m1") > 110, "a host comes back to its site"
        assert "no host m7" in script("sites", "m7", "/", "w1").err
    finally:
        ok("heal")
        ok("sites")
    assert "sites" not in ok("status")
    assert round_trip_ms("w1", "m1") < 110


def test_a_closed_output_pipe_is_not_an_error() -> None:
    """As `script/lab scenario | head -1`, where the pipe has no reader any more when the second line comes."""
    done = subprocess.run(
        ["bash", "-c", f"{ROOT}/script/lab scenario | true; echo ${{PIPESTATUS[0]}}"],
        capture_output=True,
        text=True,
        check=True,
    )
    assert (done.stdout, done.stderr) == ("0\n", "")


def test_kill_stop_start_and_power_loss() -> None:
    ok("kill", "-9", "w1")
    assert "stopped" in next(line for line in ok("status").splitlines() if line.startswith("w1"))
    assert "is not running" in script("kill", "w1").err
    ok("start", "w1")
    assert "is already running" in script("start", "w1").err
    ok("stop", "w1")
    assert script("exec", "w1", "--", "docker", "info").code != 0
    ok("exec", "w1", "--", "sh", "-c", "echo disk > /var/lib/mark; echo ram > /run/mark")
    ok("kill", "--host", "w1")
    assert "is off: script/lab start w1" in script("exec", "w1", "--", "true").err
    ok("start", "w1")
    assert ok("exec", "w1", "--", "cat", "/var/lib/mark") == "disk\n"
    assert script("exec", "w1", "--", "cat", "/run/mark").code != 0

    def ready() -> bool:
        return ok("exec", "m1", "--", "docker", "node", "ls", "--format", "{{.Status}}").split() == ["Ready", "Ready"]

    until(ready, what="w1 to come back")
    assert "daemon ready" in ok("logs", "w1")


def test_stopping_a_host_is_an_orderly_shutdown() -> None:
    """After a power loss, and after a mere stop of the daemon, a container gets no signal."""
    program = "trap 'echo stopped; exit' TERM; echo ready; sleep 1d & wait"
    docker = ("exec", "w1", "--", "docker")
    ok(*docker, "run", "--detach", "--name=orderly", "busybox", "sh", "-c", program)
    until(lambda: "ready" in ok(*docker, "logs", "orderly"), what="the container to handle signals")
    ok("stop", "--host", "w1")
    assert "is off" in script(*docker, "info").err
    ok("stop", "--host", "w1")
    ok("start", "w1")
    assert ok(*docker, "logs", "orderly").split() == ["ready", "stopped"]
    ok(*docker, "rm", "orderly")


def test_errors_name_the_unknown_host_or_lab_or_the_wrong_usage() -> None:
    assert "no host m7" in script("exec", "m7", "--", "true").err
    assert "already up" in script("up").err
    assert "two sides" in script("partition", "m1").err
    assert "no lab named" in script("status", name=f"{RUN}-none").err
    assert script("down", name=f"{RUN}-none").code == 0
