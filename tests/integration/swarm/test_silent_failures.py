"""What would otherwise fail in silence on a node is a problem on the managers, and a finding of the doctor."""

import os
import signal
from collections.abc import Iterator
from pathlib import Path

import pytest

from base.unprivileged import User
from tests.integration.shoald import NEWEST, Api, running
from tests.support.doctor import doctor
from tests.support.waiting import until

pytestmark = pytest.mark.root


@pytest.fixture(scope="module")
def manager() -> Iterator[Api]:
    with running() as found:
        api = found.at(NEWEST)
        spec = {"Dispatcher": {"HeartbeatPeriod": 10**9}}
        api.ok("POST", "/swarm/init", {"ListenAddr": "127.0.0.1:2377", "AdvertiseAddr": "127.0.0.1", "Spec": spec})
        yield api


def wait_problem(api: Api, text: str, *, present: bool = True) -> None:
    until(lambda: (text in str(api.ok("GET", "/swarm/troubles"))) == present, what=text, interval_s=0.2)


def publish(api: Api, name: str, port: int, labels: dict[str, str]) -> None:
    spec = {
        "Name": name,
        "Labels": labels,
        "TaskTemplate": {"ContainerSpec": {"Image": "busybox"}},
        "Mode": {"Replicated": {"Replicas": 0}},
        "EndpointSpec": {"Ports": [{"PublishedPort": port, "TargetPort": 80}]},
    }
    api.ok("POST", "/services/create", spec)


def test_the_port_of_another_program_and_an_absent_address_are_problems(manager: Api) -> None:
    manager.run("holder", "sleep", "1000", host={"PortBindings": {"80/tcp": [{"HostPort": "8080"}]}})
    publish(manager, "web", 8080, {})
    publish(manager, "admin", 8081, {"shoal.publish.8081": "127.0.0.1,eht0,192.0.2.1"})
    wait_problem(manager, "web publishes port 8080/tcp, which another program uses on ")
    wait_problem(manager, "admin publishes a port on 192.0.2.1, eht0, which no ready node has")
    manager.ok("DELETE", "/containers/holder", force=1)
    manager.ok("DELETE", "/services/admin")
    wait_problem(manager, "publishes", present=False)
    manager.ok("DELETE", "/services/web")


def test_misplaced_labels_of_containers_and_volumes_get_warnings(manager: Api) -> None:
    manager.ok("POST", "/volumes/create", {"Name": "data", "Labels": {"shoal.backup": "@daily"}})
    body = {"Image": "busybox", "Labels": {"shoal.http.host": "shop.test"}}
    expected = "label shoal.http.host has no effect on a container: it is a label of services"
    assert manager.ok("POST", "/containers/create", body, name="shop")["Warnings"] == [expected]
    assert doctor(manager)[1]["labels"] == [
        f"warning: container shop: {expected}",
        "warning: volume data: label shoal.backup has no effect on a volume: it is a label of services",
    ]


def test_a_hung_dns_process_is_replaced_and_reported(manager: Api) -> None:
    manager.ok("POST", "/networks/create", {"Name": "own"})
    manager.run("first", "sleep", "1000", host={"NetworkMode": "own"})
    children = map(int, Path(f"/proc/{manager.pid}/task/{manager.pid}/children").read_text().split())
    (dns,) = (pid for pid in children if f"Uid:\t{User.NAMES}" in Path(f"/proc/{pid}/status").read_text())
    os.kill(dns, signal.SIGSTOP)
    wait_problem(manager, "the DNS process hung, and was killed")
    second = manager.run("second", "ping", "-c1", "first", host={"NetworkMode": "own"})
    assert manager.ok("POST", f"/containers/{second}/wait")["StatusCode"] == 0
