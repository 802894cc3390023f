"""A task runs long before its first regular health check, unless it sets up new data."""

import pytest

from base.clock import NS
from tests.integration.shoald import NEWEST, Api, running
from tests.support.waiting import until

pytestmark = pytest.mark.root
# It fails twice. Its only retry would be used up if that counted.
CHECK = {
    "Test": ["CMD-SHELL", "echo >>/data/$NAME; test $(wc -l </data/$NAME) -gt 2"],
    "Interval": 3600 * NS,
    "Retries": 1,
}


def create(api: Api, name: str) -> None:
    mounts = [{"Type": "volume", "Source": "data", "Target": "/data"}]
    container = {"Image": "busybox", "Args": ["sleep", "1d"], "Env": [f"NAME={name}"], "StopGracePeriod": 1}
    template = {"ContainerSpec": container | {"Healthcheck": CHECK, "Mounts": mounts}}
    api.ok("POST", "/services/create", {"Name": name, "TaskTemplate": template})


def states(api: Api, name: str) -> list[str]:
    return [task["Status"]["State"] for task in api.ok("GET", "/tasks", filters={"service": [name]})]


def test_an_early_pass_starts_a_task_whose_volume_had_data() -> None:
    with running() as daemon:
        api = daemon.at(NEWEST)
        api.ok("POST", "/swarm/init", {"AdvertiseAddr": "127.0.0.1", "ListenAddr": "127.0.0.1"})
        create(api, "first")
        (first,) = until(lambda: api.ok("GET", "/containers/json") or None, what="the first container")
        until(lambda: api.exec(first["Id"], "cat", "/data/first")[1] == "\n" * 3, what="its check to pass")
        create(api, "second")
        until(lambda: states(api, "second") == ["running"], what="the second task to run")
        assert states(api, "first") == ["starting"]
