"""The interface between scenarios and the hosts of a swarm."""

import contextlib
import json
import subprocess
from typing import Protocol

from lab.paths import LabError
from lab.wait import until

Done = subprocess.CompletedProcess[str]


class Cluster(Protocol):
    """Five hosts with shoald and a docker CLI. Every method raises LabError with the message of the failed command."""

    managers: tuple[str, ...]
    workers: tuple[str, ...]

    def run(self, host: str, *argv: str, timeout_s: float = 60) -> Done:
        """Run a command on a host as root, with DOCKER_HOST set, and wait for its end."""

    def address(self, host: str) -> str:
        """The host's address for the other hosts."""

    def kill(self, host: str) -> None:
        """Kill only shoald, with SIGKILL; returns after the process has gone."""

    def start(self, host: str) -> None:
        """Start shoald."""

    def power_off(self, host: str) -> None:
        """End all processes of the host at once; its disk stays."""

    def power_on(self, host: str) -> None:
        """Start the host and its shoald."""

    def cut(self, host: str) -> None:
        """Cut the network between this host and the others."""

    def heal(self, host: str) -> None:
        """Connect the host with the others again."""


def hosts(cluster: Cluster) -> tuple[str, ...]:
    """All hosts, managers first."""
    return (*cluster.managers, *cluster.workers)


def docker(cluster: Cluster, host: str, *argv: str) -> str:
    """Run the docker CLI on a host and return its output. Raises LabError with the CLI's message."""
    done = cluster.run(host, "docker", *argv)
    if done.returncode != 0:
        raise LabError(f"docker {' '.join(argv)} on {host}: {done.stderr.strip() or done.stdout.strip()}")
    return done.stdout


def wait_answers(cluster: Cluster, host: str, *, timeout_s: float = 60) -> None:
    """Until the host's shoald answers."""
    until(
        lambda: cluster.run(host, "docker", "version").returncode == 0,
        timeout_s=timeout_s,
        what=f"shoald on {host} to respond",
        interval_s=0.2,
    )


def form(cluster: Cluster, *, timeout_s: float = 60) -> None:
    """Join the hosts into a swarm with the docker CLI, unless they form a swarm already; returns when all are ready."""
    first = cluster.managers[0]
    for host in hosts(cluster):
        wait_answers(cluster, host, timeout_s=timeout_s)
    if docker(cluster, first, "info", "--format", "{{.Swarm.LocalNodeState}}").strip() == "inactive":
        docker(cluster, first, "swarm", "init", "--advertise-addr", cluster.address(first))
    for host in hosts(cluster)[1:]:
        if docker(cluster, host, "info", "--format", "{{.Swarm.LocalNodeState}}").strip() != "inactive":
            continue
        role = "manager" if host in cluster.managers else "worker"
        token = docker(cluster, first, "swarm", "join-token", "-q", role).strip()
        own, leader = cluster.address(host), cluster.address(first)
        docker(cluster, host, "swarm", "join", "--token", token, "--advertise-addr", own, f"{leader}:2377")

    def ready() -> bool:
        with contextlib.suppress(LabError):
            rows = nodes(cluster, first)
            return len(rows) == len(hosts(cluster)) and all(row["Status"] == "Ready" for row in rows)
        return False

    until(ready, timeout_s=timeout_s, what="all nodes to be ready", interval_s=0.2)


def nodes(cluster: Cluster, via: str) -> list[dict[str, str]]:
    """The rows of `docker node ls`."""
    text = docker(cluster, via, "node", "ls", "--format", "{{json .}}")
    return [json.loads(line) for line in text.splitlines()]
