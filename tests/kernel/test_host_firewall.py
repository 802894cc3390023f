"""Published ports obey the host's firewall on Debian's kernel, which needs modules for that: `script/vm`."""

import os
import subprocess

import pytest

from lab.lab import running
from tests.support import firewallsite
from tests.support.firewalls import FIREWALLS
from worker.engine.syscalls.modules import need_bridge_filter

pytestmark = pytest.mark.timeout(2400)
SLOWNESS = 5
"""The CPU is emulated."""


@pytest.fixture(scope="module")
def _site():
    need_bridge_filter()  # a lab's hosts have no modules to load
    with running(f"t{os.getpid()}-kfw", workers=1, timeout_s=600) as lab:
        yield firewallsite.set_up(lab, SLOWNESS)


@pytest.fixture
def site(_site):
    _site.expect(_site.without_firewall)
    yield _site
    _site.admin(FIREWALLS["nftables"].turn_off)


def test_forward_rules_that_name_an_interface_still_apply(site):
    firewallsite.check_forward_rules(site)


def test_no_first_packet_is_lost(site):
    firewallsite.check_no_loss(site, "nftables", 1000, 200)


def test_a_new_interface_that_is_a_bridge_obeys_too(site):
    firewallsite.check_new_bridge(site)


def test_it_holds_without_the_daemon_and_during_its_start(site):
    firewallsite.check_without_daemon(site, "nftables")


@pytest.mark.parametrize("name", ["nftables", "ufw", "firewalld", "iptables-legacy"])
def test_a_port_is_as_open_as_a_listening_program(site, name):
    """The older iptables come last, because their tables stay until the next boot."""
    if name == "iptables-legacy":  # the firewalls' root has no modules either
        subprocess.run(["busybox", "modprobe", "-a", "iptable_filter", "ip6table_filter"], check=True)
    firewallsite.check_like_a_program(site, name)
