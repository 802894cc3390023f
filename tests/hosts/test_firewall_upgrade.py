"""The upgrade from release 0.10.0, which ignores `DOCKER-USER`, closes no port by surprise."""

import contextlib
import subprocess

import pytest

from tests.hosts.site import ADDRESSES, Site
from tests.support.waiting import until

pytestmark = [pytest.mark.root, pytest.mark.timeout(3600)]
RULE = "DOCKER-USER -m conntrack --ctorigdstport 8080 -j DROP"
APT = "apt-get install -y --no-install-recommends /var/local/shoal.deb 2>&1"
STATE = "dpkg-query -W -f '${db:Status-Status} ${Version}' shoal; systemctl show -P MainPID shoald"
PORTS = """
services:
  web: {image: busybox, init: true, command: httpd -f -h /etc, ports: ["8080:80"]}
"""


def test_the_upgrade_names_the_rules_and_needs_confirmation(package, old_package, tmp_path):
    with contextlib.ExitStack() as stack:
        site = Site(stack, tmp_path)
        laptop = site.laptop

        def is_open(name):
            curl = laptop.command(["curl", "-fs", "-m", "3", f"http://{ADDRESSES[name]}:8080/hostname"])
            return subprocess.run(curl, capture_output=True).returncode == 0

        for name in "ab":
            site.shell(name, "apt-get install -y --no-install-recommends iptables")
            site.node("add", f"root@{ADDRESSES[name]}", "--package", str(old_package))
            site.shell(name, f"iptables -N DOCKER-USER; iptables -A {RULE}")
        (laptop.directory / "compose.yaml").write_text(PORTS)
        laptop.shoal("deploy", "shop")
        until(lambda: is_open("a") and is_open("b"))

        laptop.run("sh", "-c", f'ssh root@{ADDRESSES["a"]} "cat >/var/local/shoal.deb" <"$0"', str(package))
        before = site.shell("a", STATE)
        print(refusal := site.shell("a", f"! {APT}"))
        for text in (f"iptables-nft -D {RULE}", "touch /run/shoal-docker-user-confirmed"):
            assert text in refusal
        assert site.shell("a", STATE) == before
        assert is_open("a")

        print(plan := laptop.shoal("node", "upgrade", "--package", str(package), status=1))
        for text in (f"iptables-nft -D {RULE}", "pass --yes"):
            assert text in plan
        assert "upgraded 1 of 1" in site.node("upgrade", "--package", str(package), "b")
        assert (is_open("a"), is_open("b")) == (True, False)

        site.shell("a", f"iptables-nft -D {RULE}; {APT}")
        assert "0.11." in site.shell("a", STATE)
        assert is_open("a")
