"""An ingress network of the user's own in place of the swarm's, by the docker CLI of today."""

from collections.abc import Iterator

import pytest

from lab.lab import Lab
from tests.e2e.client import ModernDocker, fetch
from tests.e2e.managers import cli, leader
from tests.e2e.networks import check
from tests.support.waiting import until

PORT = 8141
SERVE = "echo here >/index.html; httpd -f -h /"
OWN = ("--subnet", "10.11.0.0/16", "--gateway", "10.11.0.2", "--opt", "com.docker.network.driver.mtu=1200")


@pytest.fixture
def modern_docker(swarm_lab: Lab) -> Iterator[ModernDocker]:
    """The tests that come after find an ingress network as theirs was."""
    client = ModernDocker(swarm_lab.socket("m1"))
    yield client
    client.run("service", "rm", "web")
    client.run("network", "rm", "my-ingress", stdin="y")
    client.run("network", "create", "-d", "overlay", "--ingress", "--subnet", "10.255.0.0/16", "ingress")


def served(lab: Lab, *hosts: str) -> None:
    """The one task, on w1, answers by the port of each host."""
    for host in hosts:
        url = f"http://{lab.host(host).address}:{PORT}/"
        until(lambda url=url: fetch(lab, "m1", url) == "here\n", what=f"{host} to lead to w1")


@pytest.mark.promise("1.29/networks.create.body.Ingress", "1.29/networks.remove.ingress")
def test_the_mesh_works_on_a_custom_ingress_network(swarm_lab: Lab, modern_docker: ModernDocker) -> None:
    where = ("--constraint", "node.hostname==w1", "-p", f"{PORT}:80", "--stop-grace-period", "100ms")
    modern_docker.ok("service", "create", "-d", "--name", "web", *where, "busybox", "sh", "-c", SERVE)
    served(swarm_lab, "w1", "w2")
    refused = modern_docker.run("network", "rm", "ingress", stdin="y")
    assert "ingress network cannot be removed because service" in refused.err
    assert (
        "is already present" in modern_docker.bad("network", "create", "-d", "overlay", "--ingress", "my-ingress").err
    )

    modern_docker.ok("service", "update", "-d", "--publish-rm", "80", "web")
    modern_docker.ok("network", "rm", "ingress", stdin="y")
    first = leader(swarm_lab, "m1")
    assert first is not None
    swarm_lab.kill(first)
    swarm_lab.start(first)
    until(lambda: leader(swarm_lab, "m1"), what="the next leader")
    shown = modern_docker.ok("network", "ls", "--filter", "scope=swarm", "--format", "{{.Name}}")
    assert shown == "", "no leader makes it anew"
    publish = ("service", "update", "-d", "--publish-add", f"{PORT}:80", "web")
    assert "service needs ingress network, but no ingress network is present" in modern_docker.bad(*publish).err

    modern_docker.ok("network", "create", "-d", "overlay", "--ingress", *OWN, "my-ingress")
    modern_docker.ok(*publish)
    served(swarm_lab, "w1", "w2", first)
    shown = modern_docker.ok("network", "inspect", "my-ingress", "-f", "{{.Ingress}} {{.Scope}} {{json .IPAM.Config}}")
    assert shown == 'true swarm [{"Subnet":"10.11.0.0/16","Gateway":"10.11.0.2"}]'
    gate = cli(swarm_lab, "w2").http("GET", "/v1.24/networks/my-ingress").value["Containers"]["ingress-sbox"]
    assert gate["IPv4Address"].startswith("10.11.")
    found = check(swarm_lab, "w2")
    assert (found["Repairs"], found["Failures"]) == ([], [])
