"""Shared by the tests of service faults."""

from lab.lab import Lab
from tests.e2e.services import Json, Swarm
from tests.support.swarm_cli import containers
from tests.support.waiting import DEADLINE_S, until


def replicas(count: int) -> Json:
    return {"Mode": {"Replicated": {"Replicas": count}}}


def total(lab: Lab, service: str) -> int:
    """Containers that run, by the engines' own account."""
    return sum(map(len, containers(lab, service).values()))


def until_exact(lab: Lab, service: str, count: int, via: str = "m1", timeout_s: float = DEADLINE_S) -> list[Json]:
    """Until the swarm says so and the engines agree."""
    tasks = Swarm(lab, via).running(service, count, timeout_s)
    until(lambda: total(lab, service) == count, what=f"{count} containers of {service}, no more")
    return tasks
