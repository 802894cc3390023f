"""`shoal node` on three new Debian machines that have only sshd."""

import contextlib
import re

import pytest

from lab.paths import ROOT
from lab.wait import until
from tests.hosts.site import ADDRESSES, FLOATING, Site

pytestmark = [pytest.mark.root, pytest.mark.timeout(3600)]

PASSWORD = "ann's pass word"
APT_SOURCE = """
cd /var/local
{ dpkg-deb -f shoal.deb; echo "Filename: ./shoal.deb"; echo "Size: $(stat -c %s shoal.deb)"; } >Packages
echo "SHA256: $(sha256sum shoal.deb | cut -d' ' -f1)" >>Packages
echo 'deb [trusted=yes] file:/var/local ./' >/etc/apt/sources.list.d/shoal.list
"""


def test_new_hosts_become_an_encrypted_site(package, tmp_path):
    """a needs a password for sudo, b has the package in its apt sources, and c is Debian 12 and builds its own."""
    with contextlib.ExitStack() as stack:
        site = Site(stack, tmp_path, c="bookworm")
        laptop, (a, b, c) = site.laptop, ADDRESSES.values()
        site.shell("a", f"""echo "ann:{PASSWORD}" | chpasswd; echo 'ann ALL=(ALL) ALL' >/etc/sudoers.d/ann""")
        laptop.run("sh", "-c", f'ssh root@{b} "cat >/var/local/shoal.deb" <"$0"', str(package))
        site.shell("b", APT_SOURCE)

        first = ("node", "add", f"ann@{a}", "--package", str(package), "--yes")
        assert "Use a terminal, or root" in laptop.shoal(*first, status=1)
        assert "cannot use sudo" in laptop.shoal_with_password("wrong-word", *first, status=1)
        laptop.shoal_with_password(PASSWORD, *first)
        assert "building the package" not in site.node("add", f"root@{b}", "--manager")
        assert "building the package" in site.node("add", f"ann@{c}", "--manager")
        assert site.shell("c", "ls /var/cache/shoal").split() == ["build.lock"]
        assert site.shell("c", "systemctl is-enabled docker.service || true").strip() == "masked"
        site.deploy()

        assert not site.is_readable()
        laptop.shoal("wireguard", "off")
        assert site.is_readable()


def test_a_site_of_the_last_release_is_upgraded_and_rebooted(package, old_package, tmp_path):
    with contextlib.ExitStack() as stack:
        site = Site(stack, tmp_path)
        laptop = site.laptop
        site.shell("a", "apt-get install -y --no-install-recommends ufw; ufw logging off; ufw allow ssh; ufw -f enable")
        site.shell("b", "apt-get install -y --no-install-recommends firewalld; systemctl start firewalld")

        site.node("add", f"ann@{ADDRESSES['a']}", "--package", str(old_package))
        site.node("add", f"root@{ADDRESSES['b']}", "--package", str(old_package), "--manager")
        site.node("add", f"ann@{ADDRESSES['c']}", "--package", str(old_package), "--manager")
        site.deploy()
        laptop.run("docker", "swarm", "update", "--autolock")

        def versions():
            return set(laptop.run("docker", "node", "ls", "--format", "{{.EngineVersion}}").split())

        before = versions()
        with site.without_failed_requests(*ADDRESSES):
            assert "upgraded 2 of 2" in site.node("upgrade", "--package", str(package), "a", "b")
            assert "building the package" in site.node("upgrade", "c")
        assert not versions() & before
        assert "upgraded 0 of 3" in site.node("upgrade", "--package", str(package))
        assert "is older than" in laptop.shoal("node", "upgrade", "--package", str(old_package), "--yes", status=1)

        assert not site.is_readable()
        with site.without_failed_requests(*ADDRESSES):
            laptop.shoal("wireguard", "off")
            assert site.is_readable()
            assert "WireGuard is on" in laptop.shoal("wireguard", "on")
        assert not site.is_readable()

        laptop.run("docker", "service", "scale", "shop_web=1")  # its node needs a drain
        assert "rebooted 0 of 3" in site.node("reboot", "--if-required")
        with site.restarting() as order, site.without_failed_requests("abc"):
            assert "rebooted 3 of 3" in site.node("reboot", "--timeout=300")
        assert sorted(order) == [*ADDRESSES]
        assert laptop.run("docker", "node", "ls", "--format", "{{.Availability}}").split() == ["Active"] * 3

        def rules():
            return site.shell("a", "ufw status"), site.shell("b", "firewall-cmd --list-rich-rules")

        assert all(ADDRESSES["c"] in rule for rule in rules())
        site.node("remove", "c")
        assert not any(ADDRESSES["c"] in rule for rule in rules())


def test_a_floating_address_fails_no_request_while_all_nodes_reboot(package, tmp_path):
    _, recipe, start = re.findall(r"```\n(.*?)```", (ROOT / "docs/guides/site-address.md").read_text(), re.DOTALL)
    with contextlib.ExitStack() as stack:
        site = Site(stack, tmp_path, **dict.fromkeys(ADDRESSES, "bookworm"))
        for name, address in ADDRESSES.items():
            site.node("add", f"root@{address}", "--package", str(package), "--manager")
            site.shell(name, "apt-get install -y --no-install-recommends keepalived curl")
            site.machines[name].write("/etc/keepalived/keepalived.conf", recipe.replace("192.0.2.10", FLOATING))
            site.shell(name, start)
        site.deploy()
        until(lambda: site.get(FLOATING) == "200", timeout_s=60, what="the floating address")

        with site.restarting() as order, contextlib.ExitStack() as clients:
            for _ in range(3):
                clients.enter_context(site.without_failed_requests([FLOATING]))
            assert "rebooted 3 of 3" in site.node("reboot", "--timeout=300")
        assert sorted(order) == [*ADDRESSES]
