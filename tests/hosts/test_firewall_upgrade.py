"""The upgrade from release 0.9.0, whose published ports bypass the hosts' firewalls, closes no port by surprise."""

import contextlib
import subprocess

import pytest

from tests.hosts.site import ADDRESSES, LONG_S, Site
from tests.support.waiting import until

pytestmark = [pytest.mark.root, pytest.mark.timeout(3600)]
UFW = "apt-get install -y --no-install-recommends ufw; ufw logging off; ufw allow ssh; ufw -f enable"
APT = "apt-get install -y --no-install-recommends /var/local/shoal.deb 2>&1"
STATE = "dpkg-query -W -f '${db:Status-Status} ${Version}' shoal; systemctl show -P MainPID shoald"
PORTS = """
services:
  web: {image: busybox, init: true, command: httpd -f -h /etc, ports: ["8080:80", "127.0.0.1:8081:80"]}
"""


def test_the_upgrade_names_the_ports_and_needs_confirmation(package, old_package, tmp_path):
    with contextlib.ExitStack() as stack:
        site = Site(stack, tmp_path)
        laptop = site.laptop

        def is_open(name):
            curl = laptop.command(["curl", "-fs", "-m", "3", f"http://{ADDRESSES[name]}:8080/hostname"])
            return subprocess.run(curl, capture_output=True).returncode == 0

        site.shell("a", UFW)
        site.shell("b", "apt-get install -y --no-install-recommends firewalld; systemctl start firewalld")
        site.shell("c", UFW)
        for name in "ab":
            site.node("add", f"root@{ADDRESSES[name]}", "--package", str(old_package))
        (laptop.directory / "compose.yaml").write_text(PORTS)
        laptop.shoal("deploy", "shop")
        site.shell("a", "docker run -d -p 5353:53/udp busybox sleep 1d")
        until(lambda: is_open("a") and is_open("b"))

        laptop.run("sh", "-c", f'ssh root@{ADDRESSES["a"]} "cat >/var/local/shoal.deb" <"$0"', str(package))
        before = site.shell("a", STATE)
        print(refusal := site.shell("a", f"! {APT}"))
        for text in ("ufw allow 8080/tcp", "ufw allow 5353/udp", "touch /run/shoal-upgrade-confirmed"):
            assert text in refusal
        assert "8081" not in refusal
        assert site.shell("a", STATE) == before
        assert is_open("a")

        print(plan := laptop.shoal("node", "upgrade", "--package", str(package), status=1))
        for text in ("ufw allow 8080/tcp", "firewall-cmd --add-port=8080/tcp", "pass --yes"):
            assert text in plan
        assert "upgraded 1 of 1" in site.node("upgrade", "--package", str(package), "b")
        assert (is_open("a"), is_open("b")) == (True, False)

        site.shell("a", f"ufw allow 8080/tcp; touch /run/shoal-upgrade-confirmed; {APT}")
        assert "0.10." in site.shell("a", STATE)
        assert is_open("a")
        print(summary := laptop.shoal("deploy", "shop", timeout_s=LONG_S))
        assert "port 8080/tcp is not open to everyone on b. If it should be, run there: firewall-cmd" in summary
        print(findings := site.shell("a", "shoal doctor || true"))
        assert "port 5353/udp is not open to everyone on a" in findings
        assert "ufw allow 8080/tcp" in site.node("add", f"root@{ADDRESSES['c']}", "--package", str(package))
        assert not is_open("c")
