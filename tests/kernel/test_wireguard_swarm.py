"""A swarm of two daemons on the kernel's WireGuard: `script/vm`."""

import json
import os

import pytest

from lab import swarm
from lab.lab import running
from tests.e2e.client import Docker
from tests.support.laptop import SHOAL
from tests.support.swarm_cli import wait_running
from tests.support.waiting import until
from worker.engine.syscalls.modules import need_bridge_filter

pytestmark = pytest.mark.timeout(2400)
SLOW_S = 600
"""The CPU is emulated."""
SERVER = "mkdir /www; head -c 1000000 /dev/zero >/www/index.html; exec httpd -f -h /www"


class PinnedDocker(Docker):
    """The CLI falls back to API version 1.24 if its first request takes too long."""

    def environment(self):
        return super().environment() | {"DOCKER_API_VERSION": "1.41"}


def test_tasks_reach_each_other_through_the_kernels_link():
    need_bridge_filter()  # a lab's hosts have no modules to load
    with running(f"t{os.getpid()}-kwg", workers=1, timeout_s=SLOW_S) as lab:
        if lab.run("m1", "ip", "link", "add", "trial", "type", "wireguard").returncode:
            pytest.skip("the kernel has no WireGuard")
        for name in ("m1", "w1"):
            lab.provide_wireguard(name)
        swarm.form(lab, timeout_s=SLOW_S)
        docker = PinnedDocker(lab.socket("m1"))
        docker.ok("swarm", "update", "--dispatcher-heartbeat", "120s")
        switched = lab.run("m1", SHOAL, "wireguard", "on", timeout_s=SLOW_S)
        assert "WireGuard is on" in switched.stdout, switched

        docker.ok("network", "create", "-d", "overlay", "net")
        for name, node, command in (("web", "w1", SERVER), ("client", "m1", "sleep 1d")):
            options = ("--detach", "--init", "--network=net", f"--name={name}", f"--constraint=node.hostname=={node}")
            docker.ok("service", "create", *options, "busybox", "sh", "-c", command, timeout_s=SLOW_S)
        for name in ("web", "client"):
            wait_running(lab, name, 1, timeout_s=SLOW_S)
        fetch = ("exec", docker.ok("ps", "-q").strip(), "sh", "-c", "wget -qO- web | wc -c")
        until(lambda: docker.run(*fetch, timeout_s=SLOW_S).out.strip() == "1000000", timeout_s=SLOW_S, what="the page")

        (link,) = json.loads(lab.run("m1", "ip", "-json", "-details", "-stats", "link", "show", "shoal-wg").stdout)
        assert link["linkinfo"]["info_kind"] == "wireguard"
        assert link["stats64"]["rx"]["bytes"] > 1000000
