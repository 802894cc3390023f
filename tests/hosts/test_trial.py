"""script/trial on three hosts like rented ones. Each test leaves them new for the next."""

import contextlib
import re

import pytest

from lab.paths import ROOT
from tests.hosts.rented import RentedSite
from tests.hosts.site import ADDRESSES

pytestmark = [pytest.mark.root, pytest.mark.timeout(3600)]
HOSTS = [f"ann@{address}" for address in ADDRESSES.values()]
# shoal-wg belongs to wireguard-go here.
READ_STATE = """
ufw show added | sort; id ann; getent passwd shoal-trial || true
ls /sys/class/net | grep -vx shoal-wg; iptables -S | grep SHOAL || true
find /var/lib/shoal* /var/cache/shoal /usr/lib/shoal /usr/*bin/haproxy /usr/bin/restic /usr/bin/docker || true
dpkg-query -W -f '${db:Status-Status}' busybox
"""


@pytest.fixture(scope="module")
def site(tmp_path_factory):
    with contextlib.ExitStack() as stack:
        site = RentedSite(stack, tmp_path_factory.mktemp("trial"))
        site.shell("b", "ufw allow 443/tcp comment 'our site'")
        yield site


@pytest.fixture(autouse=True)
def unchanged_hosts(site):
    before = [site.shell(name, READ_STATE) for name in ADDRESSES]
    yield
    run_trial(site, "--remove", "--yes")
    assert [site.shell(name, READ_STATE) for name in ADDRESSES] == before
    assert not (site.laptop.directory / "docker/contexts").exists()


def run_trial(site, *options, status=0):
    print(text := site.laptop.run(str(ROOT / "script/trial"), *HOSTS, *options, status=status, timeout_s=3000))
    return text


def read_report(site, name):
    print(report := (site.laptop.directory / name).read_text())
    assert not re.search(r"10\.0\.0\.[123]\b|ann@|SWMTKN|PRIVATE KEY", report)
    return report


def test_it_asks_first_and_refuses_used_hosts(site):
    assert "pass --yes" in run_trial(site, status=1)
    site.shell("b", "mkdir -p /var/lib/docker/containers/stopped")
    site.shell("c", "touch /var/lib/shoal/engine.db")
    refusal = run_trial(site, "--yes", status=1)
    assert f"{HOSTS[1]} has containers" in refusal
    assert f"{HOSTS[2]} has Shoal or its data" in refusal
    assert run_trial(site, "--remove", "--yes").count("stays as it is") == 3
    site.shell("b", "rmdir /var/lib/docker/containers/stopped")
    site.shell("c", "rm /var/lib/shoal/engine.db")


def test_it_passes_and_removes_only_its_own_data(site, package):
    with site.restarting() as rebooted:
        run_trial(site, "--yes", f"--package={package}")
    assert rebooted == list(ADDRESSES)
    assert re.search(r"The trial passed: .* 0 of \d{3,} requests failed", read_report(site, "trial-report.md"))

    docker = "docker -H unix:///run/shoal/shoal.sock"
    site.shell("c", f"{docker} volume create mine")
    assert "the volume mine" in run_trial(site, "--remove", "--yes", status=1)
    site.shell("a", f"{docker} node ls")
    site.shell("c", f"{docker} volume rm mine")


def test_it_reports_a_host_that_drops_the_traffic_of_the_swarm(site, package):
    rule = "INPUT -p udp --dport 51820 -j DROP"
    site.shell("c", f"iptables -I {rule}")
    run_trial(site, "--yes", f"--package={package}", "--report=dropped.md", status=1)
    site.shell("c", f"iptables -D {rule}")
    report = read_report(site, "dropped.md")
    assert "The trial failed" in report
    assert "| update it, and go back | passed |" in report
    assert "| install Shoal on host2, as a manager | passed |" in report
    assert "| install Shoal on host3, as a manager | **failed** |" in report
    assert "51820" in report
    assert "| reboot host1 | not run |" in report
