"""Traffic of a worker behind NAT while the manager that relays it reboots."""

import json

import pytest

from lab import swarm
from lab.lab import running
from tests.e2e.client import ModernDocker
from tests.e2e.conftest import RUN
from tests.e2e.network_load import Load
from tests.support.laptop import SHOAL
from tests.support.waiting import until

pytestmark = pytest.mark.heartbeat("5s")


def test_reboots_of_the_relay_fail_no_request_whether_or_not_it_leads():
    with running(f"{RUN}-relay", managers=3, workers=2, behind_nat=["w2"]) as lab:
        swarm.form(lab)
        for host in lab.state().hosts:
            lab.provide_wireguard(host)
        lab.run("m1", SHOAL, "wireguard", "on", timeout_s=300).check_returncode()
        create = ("service", "create", "--init", "--name=web", "-p8080:80", "--constraint=node.hostname==w2")
        ModernDocker(lab.socket("m1")).ok(
            *create, "busybox", "sh", "-c", "touch /etc/index.html; exec httpd -f -h /etc"
        )
        failed, led = [], set()
        while len(led) < 2:
            relay = json.loads(lab.run("m1", SHOAL, "wireguard", "--json").stdout)["Relay"]
            leads = any(row["Hostname"] == relay for row in swarm.nodes(lab, "m1") if row["ManagerStatus"] == "Leader")
            load = Load(lab, "registry", (lab.host("w1").address, 8080), rate=20)
            lab.shut_down(relay)
            lab.start(relay)
            swarm.wait_ready(lab, 5)
            result = load.result()
            assert result["good"]
            failed += [(leads, failure) for failure in result["bad"]]
            led.add(leads)
        assert not failed, failed


def test_a_rebooted_node_reaches_a_worker_behind_nat_before_that_has_contacted_it():
    with running(f"{RUN}-nat", managers=1, workers=1, behind_nat=["w1"]) as lab:
        swarm.form(lab)
        for host in ("m1", "w1"):
            lab.provide_wireguard(host)
        lab.run("m1", SHOAL, "wireguard", "on", timeout_s=300).check_returncode()
        nodes = json.loads(lab.run("m1", SHOAL, "wireguard", "--json").stdout)["Nodes"]
        (address,) = (node["Address"] for node in nodes if node["Node"] == "w1")
        # A handshake begins with a message of type 1. Otherwise the worker would send one after 15 s.
        rule = "chain out { type filter hook output priority 0; meta l4proto udp @th,64,32 0x01000000 drop; }"
        lab.run("w1", "nft", f"table inet test {{ {rule}; }}").check_returncode()
        lab.shut_down("m1")
        lab.start("m1")
        until(lambda: not lab.run("m1", "busybox", "ping", "-c1", "-W1", address).returncode, what="w1's reply")
