"""Networks of a swarm that each node makes for itself: services with addresses in the hosts' own network."""

import json

from lab.lab import Lab
from tests.e2e.client import ModernDocker
from tests.support.waiting import until


def settings(engine: ModernDocker, addresses: str) -> None:
    pool = ("--subnet", "10.99.0.0/16", "--gateway", "10.99.0.1", "--ip-range", addresses)
    engine.ok("network", "create", "--config-only", *pool, "-o", "parent=eth0", "lan-settings")


def test_services_have_addresses_of_the_hosts_own_network(swarm_lab: Lab) -> None:
    m1, w1, w2 = (ModernDocker(swarm_lab.socket(host)) for host in ("m1", "w1", "w2"))
    settings(w1, "10.99.201.0/24")
    settings(w2, "10.99.202.0/24")
    m1.ok(
        "network", "create", "-d", "macvlan", "--scope", "swarm", "--config-from", "lan-settings", "--attachable", "lan"
    )
    shown = json.loads(m1.ok("network", "inspect", "lan"))[0]
    assert (shown["Scope"], shown["Driver"], shown["ConfigFrom"]) == ("swarm", "macvlan", {"Network": "lan-settings"})

    serve = ("busybox", "sh", "-c", "hostname -i >/index.html; trap 'exit 0' TERM; httpd -f -p 80 -h / & wait")
    workers = ("--constraint", "node.hostname==w1", "--constraint", "node.role==worker")
    m1.ok("service", "create", "--no-resolve-image", "--name", "ads", "--network", "lan", *workers, *serve)
    assert w1.ok("network", "ls", "--format", "{{.Driver}} {{.Scope}}", "--filter", "name=lan$") == "macvlan swarm"

    # A container of another host, with an address of the same network, is a neighbour.
    get = ("busybox", "sh", "-c", "ip -4 -o addr show eth0; timeout 5 wget -qO- http://10.99.201.0")
    told = w2.ok("run", "--rm", "--network", "lan", *get)
    assert "10.99.202.0/16" in told
    assert told.endswith("10.99.201.0")

    assert "in use by service" in m1.bad("network", "rm", "lan").err
    m1.ok("service", "rm", "ads")
    until(lambda: "lan" not in w1.ok("network", "ls", "-f", "scope=swarm"), what="the network to leave w1")
    m1.ok("network", "rm", "lan")
    for engine in (w1, w2):
        engine.ok("network", "rm", "lan-settings")
