"""Two hosts that reach each other by IPv6 alone are one swarm, with overlays between them."""

import json
import subprocess
from collections.abc import Iterator
from typing import Any

import pytest

from tests.integration.shoald import Api, running
from tests.support.waiting import until

pytestmark = pytest.mark.root


@pytest.fixture
def hosts() -> Iterator[tuple[Api, Api]]:
    with running() as one, running() as other:
        ends = ["ip", "link", "add", "eth0", "type", "veth", "peer", "name", "eth0", "netns", str(other.pid)]
        subprocess.run(["nsenter", "-t", str(one.pid), "-n", *ends], check=True)
        for number, host in enumerate((one, other), 1):
            up = f"ip link set eth0 up && ip address add fd00::{number}/64 dev eth0 nodad"
            subprocess.run(["nsenter", "-t", str(host.pid), "-n", "sh", "-ec", up], check=True)
        yield one.at("1.44"), other.at("1.44")


def test_a_swarm_without_ipv4_between_its_hosts(hosts: tuple[Api, Api]) -> None:
    one, other = hosts
    one.ok("POST", "/swarm/init", {"AdvertiseAddr": "[fd00::1]:2377", "ListenAddr": "0.0.0.0:2377"})
    info = one.ok("GET", "/info")["Swarm"]
    assert (info["NodeAddr"], info["RemoteManagers"][0]["Addr"]) == ("fd00::1", "[fd00::1]:2377")
    token = one.ok("GET", "/swarm")["JoinTokens"]["Manager"]
    join = {"JoinToken": token, "RemoteAddrs": ["[fd00::1]:2377"], "ListenAddr": "0.0.0.0:2377"}
    other.ok("POST", "/swarm/join", join)
    nodes = until(lambda: len(found := ready(one)) == 2 and found, what="two nodes that are ready")
    assert sorted(node["ManagerStatus"]["Addr"] for node in nodes) == ["[fd00::1]:2377", "[fd00::2]:2377"]

    one.ok("POST", "/networks/create", {"Name": "between", "Driver": "overlay"})
    script = "mkdir /w; hostname >/w/name; exec httpd -f -h /w"
    one.ok(
        "POST",
        "/services/create",
        {
            "Name": "web",
            "TaskTemplate": {
                "ContainerSpec": {"Image": "busybox", "Args": ["sh", "-c", script]},
                "Networks": [{"Target": "between"}],
            },
            "Mode": {"Global": {}},
            "EndpointSpec": {"Ports": [{"TargetPort": 80, "PublishedPort": 8080}]},
        },
    )
    until(lambda: len(tasks(one)) == 2, what="a task on each host")
    (container,) = (task for task in one.ok("GET", "/containers/json") if task["Names"][0].startswith("/web."))
    fetch = ["sh", "-c", "for i in 1 2 3 4 5 6 7 8; do wget -q -T 2 -O - http://web/name; done"]

    def heard() -> set[str]:
        return set(one.exec(container["Id"], *fetch)[1].split())

    until(lambda: len(heard()) == 2, what="answers of both hosts")


def ready(api: Api) -> list[dict[str, Any]]:
    return [node for node in api.ok("GET", "/nodes") if node["Status"]["State"] == "ready" and "ManagerStatus" in node]


def tasks(api: Api) -> list[dict[str, Any]]:
    found = api.ok("GET", "/tasks", filters=json.dumps({"service": ["web"]}))
    return [task for task in found if task["Status"]["State"] == "running"]
