"""Shared by the tests of swarm cli."""

from collections import Counter
from collections.abc import Callable
from http.client import HTTPException

from lab import swarm
from lab.lab import Lab
from lab.paths import LabError
from tests.e2e.client import Docker
from tests.e2e.services import Swarm
from tests.support.waiting import DEADLINE_S, until

HOSTS = ("m1", "m2", "m3", "w1", "w2")


def cli(lab: Lab, host: str = "m1") -> Docker:
    return Docker(lab.socket(host))


def running_on(lab: Lab, service: str, via: str = "m1") -> Counter[str]:
    """How many tasks each host runs, as the swarm sees it."""
    names = {row["ID"]: row["Hostname"] for row in swarm.nodes(lab, via)}
    found = Swarm(lab, via).get("/tasks", **{"service": [service], "desired-state": ["running"]})
    return Counter(names[task["NodeID"]] for task in found if task["Status"]["State"] == "running")


def wait_running(lab: Lab, service: str, count: int, *, via: str = "m1", timeout_s: float = DEADLINE_S) -> Counter[str]:
    def look() -> Counter[str] | None:
        try:
            found = running_on(lab, service, via)
        except AssertionError, LabError, OSError, HTTPException:  # no leader or no engine for the moment
            return None
        return found if found.total() == count else None

    try:
        return until(look, timeout_s=timeout_s, what=f"{count} running tasks of {service}", interval_s=0.2)
    except LabError as error:
        raise AssertionError(f"{error}\n{cli(lab, via).run('service', 'ps', service).out}") from None


def containers(lab: Lab, service: str, hosts: tuple[str, ...] = HOSTS) -> dict[str, list[str]]:
    """Running containers of a service on each host, as its engine sees them: short ids."""
    label = [f"com.docker.swarm.service.name={service}"]
    return {
        host: [container["Id"][:12] for container in Swarm(lab, host).get("/containers/json", label=label)]
        for host in hosts
    }


def node_is(lab: Lab, host: str, status: str, via: str = "m1") -> Callable[[], bool]:
    return lambda: any(r["Hostname"] == host and r["Status"] == status for r in swarm.nodes(lab, via))
