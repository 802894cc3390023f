"""`lab down` leaves nothing: the machine before and after a lab with containers, a swarm and faults is the same."""

import os
import re
import subprocess
from pathlib import Path

from lab import cgroups, swarm
from lab.lab import Lab
from lab.paths import LabError, base_environment, disk_dir, program, run_dir, tool_environment
from lab.state import names
from tests.e2e.client import Docker
from tests.e2e.conftest import RUN
from tests.support.waiting import until

Snapshot = dict[str, set[str]]


def snapshot() -> Snapshot:
    """What a lab could leave on a machine. Processes are told by their namespaces: the machine's own come and go. The
    labs of other runs don't count."""
    environment = base_environment() | tool_environment()
    nft = subprocess.run(
        [program("nft"), "list", "tables"], capture_output=True, text=True, env=environment, check=True
    )
    links = subprocess.run(["ip", "-o", "link"], capture_output=True, text=True, check=True).stdout
    own = {kind: os.readlink(f"/proc/self/ns/{kind}") for kind in ("net", "mnt", "pid", "cgroup")}
    others = [lab for lab in names() if not lab.startswith(RUN)]
    elsewhere = {str(pid) for lab in others for pid in cgroups.processes(lab)}
    foreign = set()
    for process in Path("/proc").glob("[0-9]*"):
        if process.name in elsewhere:
            continue
        for kind, ours in own.items():
            try:
                theirs = os.readlink(process / "ns" / kind)
            except OSError:  # it ended, or is a zombie
                continue
            if theirs != ours:
                foreign.add(f"{kind} of {process.name}")
    found = {
        "mounts": set(Path("/proc/self/mounts").read_text().splitlines()),
        "links": {line.split(": ")[1] for line in links.splitlines()},
        "nft tables": set(nft.stdout.splitlines()),
        "named netns": set(os.listdir("/run/netns")) if Path("/run/netns").is_dir() else set(),
        "cgroups": {path for h in cgroups.hierarchies() for path, _, _ in os.walk(h.mount)},
        "processes in other namespaces": foreign,
    }
    return {kind: {entry for entry in entries if not _names_another_run(entry)} for kind, entries in found.items()}


def _names_another_run(text: str) -> bool:
    """Whether the text has a path of a lab that this run did not make."""
    return any(not name.startswith(RUN) for name in re.findall(r"shoal-lab/([\w.-]+)", text))


def left_over(before: Snapshot) -> Snapshot:
    now = snapshot()
    return {kind: now[kind] - before[kind] for kind in now if now[kind] - before[kind]}


def assert_as_before(before: Snapshot) -> None:
    """Within some seconds: the kernel takes namespaces apart in the background."""
    try:
        until(lambda: not left_over(before), what="the machine to be as before")
    except LabError as error:
        raise AssertionError(f"{error}; left: {left_over(before)}") from None


def test_lab_down_leaves_nothing_behind() -> None:
    before = snapshot()
    lab = Lab(f"{RUN}-gone")
    try:
        lab.up(managers=1, workers=1)
        swarm.form(lab)
        docker = Docker(lab.socket("m1"))
        docker.ok("service", "create", "--name", "s", "--replicas", "2", "busybox", "sleep", "1d")
        docker.ok("run", "-d", "-p", "8080:80", "-v", "data:/v", "busybox", "sleep", "1d")
        Docker(lab.socket("w1")).ok("run", "-d", "busybox", "sleep", "1d")
        lab.partition(["m1"], ["w1"])
        lab.kill("w1")  # its container runs on
        assert left_over(before), "the snapshot sees nothing of a running lab"
    finally:
        lab.down()
    assert_as_before(before)
    assert not run_dir(lab.name).exists()
    assert not disk_dir(lab.name).exists()


def test_lab_down_works_without_the_state_file() -> None:
    """As after a crash of `lab up` at a bad moment."""
    before = snapshot()
    lab = Lab(f"{RUN}-crash")
    try:
        lab.up(managers=1, workers=0)
        Docker(lab.socket("m1")).ok("run", "-d", "busybox", "sleep", "1d")
        (run_dir(lab.name) / "state.json").unlink()
    finally:
        lab.down()
    assert_as_before(before)
