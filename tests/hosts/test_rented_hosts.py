"""A site on three managers that behave like rented hosts, through their updates. Each test continues the one before."""

import contextlib
import re
import subprocess
from concurrent.futures import ThreadPoolExecutor

import pytest

from lab.paths import ROOT
from tests.hosts.rented import RentedSite
from tests.hosts.site import ADDRESSES, LONG_S
from tests.support.waiting import until

pytestmark = [pytest.mark.root, pytest.mark.timeout(3600)]

OUTSIDE = "10.0.1.50"
"""A managed database in another subnet of the provider, behind the default route."""
OVERRIDE = """
services:
  web:
    deploy:
      labels: {shoal.http.host: shop.test, shoal.http.port: "80", shoal.http.tls: internal}
  relayed:
    image: busybox
    init: true
    restart: always
    command: httpd -f -h /etc
    ports: ["8081:80"]
    deploy:
      labels: {shoal.mesh: proxy}
"""
REINSTALL = "apt-get install -y --reinstall $(dpkg-query -W -f '${Package}\\n' | grep -vx 'shoal\\|wireguard-go')"
FORWARDING = "cat /proc/sys/net/ipv4/ip_forward"


@pytest.fixture(scope="module")
def site(tmp_path_factory):
    with contextlib.ExitStack() as stack:
        site = RentedSite(stack, tmp_path_factory.mktemp("rented"))
        site.laptop.run("ip", "address", "add", f"{OUTSIDE}/32", "dev", "lo")
        serve = ["busybox", "httpd", "-f", "-p", f"{OUTSIDE}:80", "-h", str(ROOT / "examples/hello")]
        stack.callback(stack.enter_context(subprocess.Popen(site.laptop.command(serve))).kill)
        yield site


def check_site(site):
    def managers():
        return sorted(site.laptop.run("docker", "node", "ls", "--format", "{{.ManagerStatus}}").split())

    until(lambda: managers() == ["Leader", "Reachable", "Reachable"], what="all managers")
    for name, address in ADDRESSES.items():
        until(lambda name=name: site.get(name) == "200", what=f"the site on {name}")
        assert site.laptop.run("curl", "-fsS", "-m", "20", f"http://{address}:8080") == "version 1\n"
        assert "Status: active" in site.shell(name, "ufw status")
    for service in ("shop_web", "shop_db"):
        site.laptop.shoal("exec", service, "--", "timeout", "20", "wget", "-qO-", OUTSIDE)
    assert "kept" in site.laptop.shoal("exec", "shop_db", "--", "cat", "/data/row")


def with_old_code(site, name):
    """The names of the processes that have a TCP or UDP socket, in any namespace, and a deleted file of /usr."""
    script = """
    for pid in $(grep -ls ' /usr/.*(deleted)' /proc/[0-9]*/maps | cut -d/ -f3); do
        lsof -wnP -p $pid | awk '/ (TCP|UDP)/ { print $1 }'
    done
    """
    # Without DHCP, the socket of systemd-networkd has no port. wireguard-go stands for the kernel.
    return set(site.shell(name, script).split()) - {"systemd-n", "wireguard"}


def test_the_hosts_are_added_with_one_build(site):
    """a has the sudo and coreutils of Ubuntu 26.04."""
    a, b, c = (f"ann@{address}" for address in ADDRESSES.values())
    site.shell("a", "ln -s /usr/lib/cargo/bin/sudo /usr/lib/cargo/bin/coreutils/* /usr/local/bin")
    versions = site.laptop.run("ssh", a, "sudo --version; sudo install --version")
    assert "sudo-rs" in versions
    assert "GNU" not in versions
    site.shell("a", "echo ann:pass-word | chpasswd; echo 'ann ALL=(ALL) PASSWD: ALL' >/etc/sudoers.d/zz")

    site.shell("a", "mv /etc/conda/.condarc /root")  # the host reaches conda-forge only through its mirror
    refusal = site.laptop.shoal_with_password("pass-word", "node", "add", a, "--yes", status=1)
    assert "channel_alias" in refusal
    assert "pass --package FILE" in refusal
    site.shell("a", "mv /root/.condarc /etc/conda")

    first = site.laptop.shoal_with_password("pass-word", "node", "add", a, "--yes")
    assert "sudo password" in first
    assert "building the package" in first
    assert "sandbox fails" not in first
    site.shell("a", "rm /etc/sudoers.d/zz")
    for host in (b, c):
        assert "building the package" not in site.node("add", host, "--manager")
    assert "10.255.0.0/16" in site.laptop.run("docker", "network", "inspect", "ingress")


def test_the_site_of_the_guide_reaches_the_network_of_the_provider(site):
    guide = (ROOT / "docs/guides/get-started.md").read_text()
    site.laptop.run("sh", "-ec", re.search(r"cd shop\n(.*?)shoal deploy", guide, re.DOTALL)[1])
    site.laptop.run("sh", "-c", "echo 'COPY index.html /www/hostname' >>Dockerfile")  # the path of `Site.get`
    (site.laptop.directory / "compose.override.yaml").write_text(OVERRIDE)
    assert "run there: sudo ufw allow 8080/tcp" in site.laptop.shoal("deploy", "shop", timeout_s=LONG_S)
    for name in ADDRESSES:
        site.shell(name, "ufw allow 8080/tcp")
    site.laptop.shoal("exec", "shop_db", "--", "sh", "-c", "echo kept >/data/row")
    site.laptop.run("docker", "swarm", "update", "--autolock")
    assert "10.252.0.0/24" in site.laptop.run("docker", "network", "inspect", "shop_default")
    check_site(site)


def test_forwarding_stays_on_or_is_restored(site):
    assert site.shell("a", f"systemctl restart systemd-sysctl; {FORWARDING}") == "1\n"
    site.shell("b", "sysctl -p /etc/sysctl.d/60-provider.conf")
    until(lambda: site.shell("b", FORWARDING) == "1\n", what="the repair")
    until(lambda: "has reset net.ipv4.ip_forward" in site.shell("a", "shoal doctor || true"), what="its report")


def test_without_needrestart_the_doctor_names_old_code(site):
    site.shell("b", "NEEDRESTART_SUSPEND=1 apt-get install -y --reinstall libssl3t64 libstdc++6")
    assert {"shoald", "haproxy"} <= with_old_code(site, "b")
    assert re.search(r"libstdc\S* has not reached shoald", site.shell("b", "shoal doctor || true"))


def test_all_hosts_reinstall_every_package_at_once(site):
    with site.without_failed_requests(*ADDRESSES), ThreadPoolExecutor() as pool:
        for log in pool.map(lambda name: site.shell(name, f"{REINSTALL} 2>&1"), ADDRESSES):
            print(log.count("\nSetting up "), "packages")
        until(lambda: not any("haproxy" in with_old_code(site, name) for name in ADDRESSES), what="the old proxies")
    assert [with_old_code(site, name) for name in ADDRESSES] == [set()] * 3
    check_site(site)


def test_needrestart_restarts_the_daemon_once_for_a_library(site):
    def daemon_after(script):
        return site.shell("b", f"{script} >&2; systemctl show -P MainPID shoald")

    before = daemon_after("true")
    restarted = daemon_after("apt-get install -y --reinstall libstdc++6")
    assert before != restarted == daemon_after("needrestart")
    check_site(site)


def test_a_new_kernel_needs_one_reboot(site):
    for name in ADDRESSES:
        site.shell(name, "rm -f /run/reboot-required")
    assert "rebooted 0 of 3" in site.node("reboot", "--if-required")
    for name in ADDRESSES:
        site.shell(name, "touch /boot/vmlinuz-6.12.99-amd64")
    with site.restarting(), site.without_failed_requests("abc"):
        assert "rebooted 3 of 3" in site.node("reboot", "--if-required", "--timeout=300")
    assert "rebooted 0 of 3" in site.node("reboot", "--if-required")
    check_site(site)
    for name in ADDRESSES:
        assert "has not reached" not in site.shell(name, "shoal doctor || true")
        site.shell(name, "find /run/shoal -name forwarding.ip | grep .")  # so the host is no router for its neighbors
