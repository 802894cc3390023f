"""An image on a manager reaches four workers: from node to node, beside `docker push` and four `docker pull` at once
through a local registry. Also the memory that sender and receiver need for a small and for a large layer.

Both ways run on the same lab and take turns: first as fast as the machine allows, where all hosts share its CPUs and
its disk, and then with the rate at which each host sends limited, as a network would limit it.

A transfer counts from `docker service create` until every worker lists
the image, so it includes scheduling. Aim: at most half the time of push plus pull.
"""

import os
import statistics
import subprocess
import tempfile
import time
from collections.abc import Sequence
from pathlib import Path

from benchmarks.beside import docker
from benchmarks.images import IMAGE, forget_registry, resident_mb, write_image
from benchmarks.results import keep
from lab import swarm
from lab.lab import Lab, running
from lab.paths import LabError, base_environment, newer
from lab.unixhttp import ask
from lab.wait import until

AIM = 0.5
NAME = "app:1"
WORKERS = ("w1", "w2", "w3", "w4")


def run(*, turns: int, size_mb: int, rate_mbit: int, large_mb: int) -> None:
    """Measure, print, keep."""
    with (
        tempfile.TemporaryDirectory(prefix="shoal-bench-") as directory,
        running(f"bd{os.getpid()}", managers=1, workers=len(WORKERS)) as lab,
    ):
        swarm.form(lab)
        tar = Path(directory) / "image.tar"
        sizes = (size_mb, large_mb) if large_mb else ()
        memory = {size: _memory(lab, _load(lab, write_image(tar, size, 1))) for size in sizes}
        for size, (sender, receiver) in memory.items():
            print(f"one layer of {size} MB: the sender's memory rises by {sender} MB, the receiver's by {receiver} MB")
        image = _load(lab, write_image(tar, size_mb))
        figures = {"unlimited": _compare(lab, image, turns, "unlimited")}
        if rate_mbit:
            _limit(lab, rate_mbit)
            figures["limited"] = _compare(lab, image, turns, f"{rate_mbit} Mbit/s")
    facts = {"size_mb": size_mb, "rate_mbit": rate_mbit, "memory_above_idle_mb": memory}
    print(f"kept in {keep('distribution', {**facts, **figures})}")


def _compare(lab: Lab, image: str, turns: int, title: str) -> dict[str, object]:
    times = [(_between_nodes(lab, image, WORKERS), _through_registry(lab, image)) for _ in range(turns)]
    peers, registry = (statistics.median(each) for each in zip(*times, strict=True))
    ratio, load = round(peers / registry, 2), os.getloadavg()[0]
    print(f"{title}: between nodes {peers:.1f} s, push and pull {registry:.1f} s: {ratio} (aim {AIM}), load {load:.1f}")
    return {"peers_and_registry_s": times, "ratio": ratio, "load_after": load}


def _limit(lab: Lab, rate_mbit: int) -> None:
    shaping = ("tbf", "rate", f"{rate_mbit}mbit", "burst", "256k", "latency", "50ms")
    for host in ("m1", *WORKERS, "registry"):
        done = lab.run(host, "tc", "qdisc", "add", "dev", "eth0", "root", *shaping)
        if done.returncode:
            raise LabError(f"failed to limit the rate of {host}: {done.stderr.strip()}")


def _load(lab: Lab, tar: Path) -> str:
    docker(lab, "load", "-q", "-i", str(tar))
    docker(lab, "tag", IMAGE, NAME)
    return lab.docker("m1", "image", "inspect", "--format", "{{.Id}}", NAME).strip()


def _between_nodes(lab: Lab, image: str, hosts: Sequence[str]) -> float:
    others = [
        word for host in ("m1", *WORKERS) if host not in hosts for word in ("--constraint", f"node.hostname!={host}")
    ]
    options = ("--detach", "--name", "app", "--mode", "global", "--restart-condition", "none", *others)
    os.sync()
    began = time.perf_counter()
    lab.docker("m1", "service", "create", *options, NAME, "none")
    until(
        lambda: all(_has(lab, host, image) for host in hosts) or None, timeout_s=900, what="the image", interval_s=0.05
    )
    took = time.perf_counter() - began
    lab.docker("m1", "service", "rm", "app")
    _remove(lab, image)
    return took


def _through_registry(lab: Lab, image: str) -> float:
    forget_registry(lab)
    took = docker(lab, "push", "-q", IMAGE)
    began = time.perf_counter()
    commands = [[str(newer("docker")), "-H", f"unix://{lab.socket(host)}", "pull", "-q", IMAGE] for host in WORKERS]
    pulls = [subprocess.Popen(command, stdout=subprocess.DEVNULL, env=base_environment()) for command in commands]
    if {pull.wait() for pull in pulls} != {0}:
        raise RuntimeError("a pull failed")
    took += time.perf_counter() - began
    _remove(lab, image)
    return took


def _has(lab: Lab, host: str, image: str) -> bool:
    return ask(lab.socket(host), "GET", f"/images/{image}/json").status == 200


def _remove(lab: Lab, image: str) -> None:
    for host in WORKERS:
        until(lambda host=host: not lab.docker(host, "ps", "-aq") or None, timeout_s=60, what="the task to go")  # type: ignore[misc]
        if _has(lab, host, image):
            lab.docker(host, "rmi", "--force", image)


def _memory(lab: Lab, image: str) -> tuple[float, float]:
    """The highest rise of the resident memory of the sender and of one receiver, in megabytes."""
    hosts = ("m1", "w1")
    for host in hosts:
        daemon = lab.host(host).daemon
        assert daemon is not None, "the engine runs"
        Path(f"/proc/{daemon.pid}/clear_refs").write_text("5")  # resets the peak
    idle = [resident_mb(lab, "VmRSS", host) for host in hosts]
    _between_nodes(lab, image, ["w1"])
    sender, receiver = (
        round(resident_mb(lab, "VmHWM", host) - before, 1) for host, before in zip(hosts, idle, strict=True)
    )
    return sender, receiver
