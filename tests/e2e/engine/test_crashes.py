"""kill -9 of the engine at random moments of everything it does: what it answered is kept, what runs is what it says,
and nothing is left behind.

SHOAL_CRASH_ROUNDS sets the number of rounds (6), SHOAL_CRASH_SEED the first seed.
"""

import os
import random
import threading
import time
from collections.abc import Iterator
from concurrent.futures import ThreadPoolExecutor

import pytest

from lab.lab import Lab, running
from tests.e2e.client import Docker
from tests.e2e.conftest import RUN
from tests.support.crashes import User, wait_until_consistent

ROUNDS = int(os.environ.get("SHOAL_CRASH_ROUNDS", "6"))
SEED = int(os.environ.get("SHOAL_CRASH_SEED", "1"))
USERS = 3


@pytest.fixture
def crashing() -> Iterator[Lab]:
    with running(f"{RUN}-crash", registry=False) as lab:
        yield lab


@pytest.mark.timeout(600 + 20 * ROUNDS)
def test_the_engine_recovers_from_crashes_at_random_moments(crashing: Lab) -> None:
    docker = Docker(crashing.socket("m1"))
    users = [User(number, docker, random.Random(SEED * 1000 + number)) for number in range(USERS)]
    chance = random.Random(SEED)
    for turn in range(ROUNDS):
        over = threading.Event()
        with ThreadPoolExecutor(USERS) as threads:
            lives = [threads.submit(user.live, over) for user in users]
            time.sleep(chance.uniform(0.01, 0.9))
            crashing.kill("m1")
            over.set()
            for life in lives:
                life.result()
        crashing.start("m1")
        try:
            wait_until_consistent(crashing, docker)
            for user in users:
                user.check()
        except AssertionError as error:
            raise AssertionError(f"round {turn} (seed {SEED}): {error}") from None
    _clean_up(docker)
    wait_until_consistent(crashing, docker)


def _clean_up(docker: Docker) -> None:
    """Everything can be removed by the API alone."""
    for container in docker.http("GET", "/v1.24/containers/json?all=1").value:
        assert docker.http("DELETE", f"/v1.24/containers/{container['Id']}?force=1&v=1").status == 204
    for volume in docker.http("GET", "/v1.24/volumes").value["Volumes"]:
        answer = docker.http("DELETE", f"/v1.24/volumes/{volume['Name']}")
        assert answer.status == 204, answer.body
    for network in docker.http("GET", '/v1.24/networks?filters={"type":["custom"]}').value:
        assert docker.http("DELETE", f"/v1.24/networks/{network['Id']}").status == 204
    answer = docker.http("DELETE", "/v1.24/images/busybox?force=0")
    assert answer.status == 200, answer.body
