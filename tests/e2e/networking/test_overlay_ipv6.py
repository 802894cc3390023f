"""IPv6 between the hosts of a swarm, by the docker CLI of today."""

import json
import re

import pytest

from lab.lab import Lab
from tests.e2e.client import ModernDocker
from tests.e2e.networks import check
from tests.support.waiting import until

SERVE = ("busybox", "sh", "-c", "hostname >/index.html; trap 'exit 0' TERM; httpd -f -p '[::]:80' -h / & wait")


class Member:
    """A running container on the network."""

    def __init__(self, engine: ModernDocker, name: str) -> None:
        self.engine = engine
        # An id may have these letters, too, and a container of the test before may still be about to end.
        listed = ("ps", "-q", "--filter", f"name=^{re.escape(name)}", "--filter", "network=six")
        self.id: str = until(lambda: engine.ok(*listed) or None, what=f"{name} to run")
        self.address = str(engine.inspect(self.id)["NetworkSettings"]["Networks"]["six"]["GlobalIPv6Address"])

    def found(self, name: str) -> set[str]:
        answer = self.engine.run("exec", self.id, "nslookup", "-type=aaaa", name).out
        return set(re.findall("fd00:77::[0-9a-f:]+", answer))

    def hears_from(self, address: str) -> str:
        """Who serves there, by its short id."""
        return self.engine.run("exec", self.id, "timeout", "3", "wget", "-qO-", f"http://[{address}]/").out.strip()


@pytest.mark.promise("networks.create.body.EnableIPv6")
def test_containers_of_all_hosts_find_and_reach_each_other_by_ipv6(swarm_lab: Lab) -> None:
    m1, w1, w2 = (ModernDocker(swarm_lab.socket(host)) for host in ("m1", "w1", "w2"))
    m1.ok("network", "create", "-d", "overlay", "--ipv6", "--subnet", "fd00:77::/64", "--attachable", "six")
    create = ("service", "create", "-d", "--network", "six", "--name")
    m1.ok(*create, "rr", "--endpoint-mode", "dnsrr", "--mode", "global", "--constraint", "node.role==worker", *SERVE)
    m1.ok(*create, "web", "--constraint", "node.hostname==w2", *SERVE)
    m1.ok("run", "-d", "--name", "own", "--network", "six", *SERVE)
    own, near, far, web = (Member(m1, "own"), Member(w1, "rr."), Member(w2, "rr."), Member(w2, "web."))

    leads_to = {"rr": {near.address, far.address}, "tasks.web": {web.address}, "own": {own.address}}
    for asking in (own, near, far):
        for name, addresses in leads_to.items():
            until(lambda: asking.found(name) == addresses, what=f"{name} to be found")  # noqa: B023
    (virtual,) = near.found("web")
    assert virtual != web.address
    for asking, address, there in (
        (near, far.address, far),
        (far, own.address, own),
        (own, near.address, near),
        (near, virtual, web),
    ):
        until(lambda: asking.hears_from(address) == there.id, what=f"{address} to answer")  # noqa: B023

    (shown,) = json.loads(m1.ok("network", "inspect", "six"))
    assert shown["EnableIPv6"] is True
    assert shown["IPAM"]["Config"][1] == {"Subnet": "fd00:77::/64", "Gateway": "fd00:77::1"}
    assert [container["IPv6Address"] for container in shown["Containers"].values()] == [f"{own.address}/64"]
    reports = [check(swarm_lab, host) for host in ("m1", "w1", "w2")]
    assert [(report["Repairs"], report["Failures"]) for report in reports] == [([], [])] * 3
    m1.ok("rm", "-f", "own")
    m1.ok("service", "rm", "rr", "web")
    until(lambda: m1.run("network", "rm", "six").code == 0, what="six to be unused")
