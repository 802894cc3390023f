"""docker-compose 1.29 and docker compose 2 bring up five nodes on shoald, of an image that our builder makes; the
scenarios are played on them, and the same ones on the lab."""

import os
from collections.abc import Iterator

import pytest

from lab.cluster.__main__ import cluster
from lab.cluster.drivers import COMPOSE_TEST, LabCluster
from lab.cluster.scenario import Scenario, load
from lab.cluster.steps import World, play_all
from lab.lab import Lab, running
from tests.e2e.client import Docker
from tests.e2e.conftest import RUN

pytestmark = pytest.mark.heartbeat("5s")

LONG = bool(os.environ.get("SHOAL_LONG"))
QUICK = {"compose": 3, "compose2": 1, "lab": 2}
"""So many scenarios are played on each; all of them with SHOAL_LONG=1 (tests/e2e has the lab's own faults)."""


def scenarios(quick: int) -> list[Scenario]:
    return load(COMPOSE_TEST / "scenarios")[: None if LONG else quick]


@pytest.fixture(scope="module")
def engine() -> Iterator[Docker]:
    """One for both: the second build finds the steps of the first."""
    with running(f"{RUN}-compose", registry=False) as lab:
        yield Docker(lab.socket("m1"))


@pytest.mark.parametrize("kind", ["compose", "compose2"])
def test_scenarios_on_compose(engine: Docker, monkeypatch: pytest.MonkeyPatch, kind: str) -> None:
    monkeypatch.setenv("DOCKER_HOST", f"unix://{engine.path}")
    networks = engine.ok("network", "ls", "-q")
    with cluster(kind, "") as made:
        assert play_all(World(made), scenarios(QUICK[kind])) == []
    assert engine.ok("ps", "-aq") == engine.ok("volume", "ls", "-q") == "", "compose down takes away what up made"
    assert engine.ok("network", "ls", "-q") == networks


def test_scenarios_on_the_lab(swarm_lab: Lab) -> None:
    assert play_all(World(LabCluster(swarm_lab)), scenarios(QUICK["lab"])) == []
