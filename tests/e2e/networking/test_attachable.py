"""Containers that users run by themselves on a network of the swarm, by the docker CLI of today."""

import pytest

from lab.lab import Lab
from tests.e2e.client import ModernDocker
from tests.e2e.networks import web
from tests.support.swarm_cli import cli
from tests.support.waiting import DEADLINE_S, until

pytestmark = pytest.mark.heartbeat("5s")

SLEEP = ("busybox", "sh", "-c", "trap 'exit 0' TERM; sleep 1d & wait")
SERVE = ("busybox", "sh", "-c", "echo from-db >/index.html; trap 'exit 0' TERM; httpd -f -p 80 -h / & wait")


class Attachment:
    """A running container on the network."""

    def __init__(self, engine: ModernDocker, name: str) -> None:
        self.engine, self.name = engine, name

    def reaches(self, url: str) -> bool:
        return self.engine.run("exec", self.name, "timeout", "2", "wget", "-qO-", f"http://{url}").code == 0

    def wait_for(self, url: str, timeout_s: float = DEADLINE_S) -> None:
        until(lambda: self.reaches(url), timeout_s=timeout_s, what=f"{url} to answer")

    def networks(self) -> list[str]:
        return sorted(self.engine.inspect(self.name)["NetworkSettings"]["Networks"])


@pytest.mark.promise("1.25/networks.create.body.Attachable")
def test_containers_of_all_hosts_reach_each_other_on_an_attachable_overlay(swarm_lab: Lab) -> None:
    m1, w1, w2 = (ModernDocker(swarm_lab.socket(host)) for host in ("m1", "w1", "w2"))
    m1.ok("network", "create", "-d", "overlay", "--attachable", "shared")
    web(swarm_lab, "web", "--network", "shared", replicas=1)
    published = ("--network", "shared", "--network-alias", "store", "-p", "8123:80")
    w1.ok("run", "-d", "--name", "db", "--restart", "always", *published, *SERVE)
    w2.ok("run", "-d", "--name", "late", *SLEEP)
    w2.ok("network", "connect", "shared", "late")
    late = Attachment(w2, "late")
    for url in ("db", "store.shared", "web/cgi-bin/who"):
        late.wait_for(url)
    assert "from-db" in m1.ok(
        "run", "--rm", "--network", "shared", "busybox", "timeout", "5", "wget", "-qO-", "http://db"
    )
    local = ("run", "--rm", "--network", "host", "busybox", "timeout", "5", "wget", "-qO-", "http://127.0.0.1:8123")
    assert "from-db" in w1.ok(*local)
    assert late.networks() == ["bridge", "shared"]

    swarm_lab.power_off("w1")  # its containers end with it, and come back to the network by their policy
    swarm_lab.start("w1")
    late.wait_for("db")
    assert "in use" in m1.bad("network", "rm", "shared").err
    w2.ok("network", "disconnect", "shared", "late")
    assert not late.reaches("db")
    assert late.networks() == ["bridge"]
    w2.ok("rm", "-f", "late")
    w1.ok("rm", "-f", "db")
    cli(swarm_lab).ok("service", "rm", "web")
    until(lambda: m1.run("network", "rm", "shared").code == 0, what="shared to be unused")


def test_an_overlay_for_services_takes_no_other_containers(swarm_lab: Lab) -> None:
    m1, w1 = (ModernDocker(swarm_lab.socket(host)) for host in ("m1", "w1"))
    m1.ok("network", "create", "-d", "overlay", "closed")
    assert "not manually attachable" in w1.bad("run", "--name", "no", "--network", "closed", "busybox", "true").err
    assert "network nowhere not found" in w1.bad("run", "--name", "nor", "--network", "nowhere", "busybox", "true").err
    w1.ok("rm", "no", "nor")
    m1.ok("network", "rm", "closed")
