"""docker-py, connected as its users do it: it settles on a version by itself."""

import gc
from collections.abc import Iterator
from typing import Any

import docker

from tests.integration.shoald import NEWEST, Api
from tests.support.waiting import DEADLINE_S

ENDLESS = ["sh", "-c", "trap exit TERM; echo ready; while :; do sleep 0.1; done"]


def connected_client(api: Api) -> Iterator[Any]:
    made = docker.DockerClient(base_url=f"unix://{api.path}", timeout=DEADLINE_S)
    assert made.api.api_version == NEWEST
    yield made
    made.close()
    gc.collect()  # it leaves the sockets of streams to the garbage collector
