"""`shoal node add` and `remove` over OpenSSH, on hosts that already run the daemon. tests/hosts has the rest."""

import os
import shlex
import signal
import subprocess
from ipaddress import IPv4Network

import pytest

from lab import hosts
from lab.lab import running
from lab.paths import program, tool_environment
from tests.e2e.conftest import RUN
from tests.support.laptop import SHOAL
from tests.support.sshlab import laptop_for
from tests.support.waiting import DEADLINE_S, until


@pytest.fixture
def lab():
    with running(f"{RUN}-node", managers=1, workers=2) as made:
        yield made


@pytest.fixture
def laptop(lab, tmp_path):
    return laptop_for(lab, tmp_path)


def test_hosts_are_added_and_removed_without_losing_data(lab, laptop):
    m1, w1, w2 = (f"root@{lab.host(name).address}" for name in ("m1", "w1", "w2"))

    def node(*words, status=0):
        return laptop.shoal("node", *words, status=status)

    def nodes():
        return sorted(laptop.run("docker", "node", "ls", "--format", "{{.Hostname}}:{{.ManagerStatus}}").split())

    def read():
        return laptop.shoal("exec", "db", "--", "cat", "/data/a").split()[0]

    assert "pass --yes" in node("add", m1, status=1)
    assert "create a new swarm" in node("add", m1, "--dry-run")
    assert lab.docker("m1", "info", "-f", "{{.Swarm.LocalNodeState}}") == "inactive\n"
    assert "m1 is a manager of the swarm" in node("add", m1, "--yes")

    lab.docker("w2", "swarm", "init", "--advertise-addr", "eth0")
    assert "is in another swarm" in node("add", w2, "--yes", status=1)
    assert "join the swarm as a worker" in node("add", w1, "--yes")
    (hosts.host_run(lab.name, "w1") / "reboot-required").touch()
    again = node("add", w1, "--yes", "--manager")
    assert "join the swarm" not in again
    assert "need a reboot" in again
    assert nodes() == ["m1:Leader", "w1:Reachable"]
    assert "WireGuard is on" in laptop.shoal("wireguard")

    create = ("docker", "service", "create", "-q", "--init", "--name", "db", "--label", "shoal.volumes=stay")
    mount = ("--mount", "src=data,dst=/data", "--constraint", "node.hostname==w1")
    laptop.run(*create, *mount, "--update-monitor", "1ms", "busybox", "sleep", "1d")
    laptop.shoal("exec", "db", "--", "sh", "-c", "echo kept >/data/a")
    assert "has data of db, which would not move" in node("remove", "w1", "--yes", status=1)
    assert "switch the docker context shoal to w1" in node("remove", "m1", "--dry-run")
    assert "Pass another manager" in node("remove", "m1", "--yes", f"-Hssh://{m1}/run/shoal/shoal.sock", status=1)
    assert "db will be down meanwhile" in node("reboot", "w1", "--dry-run")

    changes = ("--label-add", "shoal.volumes=move", "--constraint-rm", "node.hostname==w1")
    laptop.run("docker", "service", "update", "-q", *changes, "db")
    assert "drain and" not in node("reboot", "w1", "--dry-run")
    pinned = ("--name=pinned", "--constraint=node.hostname==w1", "--update-monitor=1ms", "busybox", "sleep", "1d")
    laptop.run("docker", "service", "create", "-q", "--init", *pinned)
    assert "move the volumes of db" in node("remove", "w1", "--dry-run")
    for change in ("remove", "reboot"):
        assert "pass --yes" in node(change, "w1", status=1)
    given_up = node("remove", "w1", "--yes", "--timeout=1", status=1)
    assert "pinned will be down unless another node meets its constraints" in given_up
    assert laptop.run("docker", "node", "inspect", "-f", "{{.Spec.Availability}}", "w1") == "active\n"
    laptop.run("docker", "service", "rm", "pinned")
    (other := hosts.host_lib(lab.name, "w1") / "shoal/raft.db.unused-of-another-swarm").touch()
    assert other.name in node("remove", "w1", "--yes")
    assert list(hosts.host_lib(lab.name, "w1").rglob("raft.db*")) == [other]
    assert (nodes(), read()) == (["m1:Leader"], "kept")
    assert lab.docker("w1", "info", "-f", "{{.Swarm.LocalNodeState}}") == "inactive\n"


def run(lab, name, *lines):
    for line in lines:
        tool, *words = line.split()
        path = str(program(tool)) if tool in ("iptables", "nft") else tool
        hosts.run_in(lab.name, lab.host(name), [path, *words], env=tool_environment())


@pytest.mark.timeout(600)
def test_hosts_of_real_providers_work_or_are_refused_with_the_cause(lab, laptop):
    w1 = f"root@{lab.host('w1').address}"

    def add(*words, status=0):
        return laptop.shoal("node", "add", *words, "--yes", status=status)

    def assert_w1_is_outside():
        assert laptop.run("docker", "node", "ls", "--format", "{{.Hostname}}").split() == ["m1"]
        assert lab.docker("w1", "info", "-f", "{{.Swarm.LocalNodeState}}") == "inactive\n"

    # SSH over IPv6, and a private network.
    run(lab, "registry", "ip address add fd99::1/64 dev eth0 nodad")
    run(lab, "m1", "ip address add fd99::2/64 dev eth0 nodad", "ip address add 10.0.0.2/32 dev eth0")
    run(lab, "m1", "ip route add 10.0.0.0/16 dev eth0")
    assert f"with the address {lab.host('m1').address}" in add("root@[fd99::2]")
    laptop.run("docker", "network", "create", "-d", "overlay", "back")
    subnet = laptop.run("docker", "network", "inspect", "-f", "{{(index .IPAM.Config 0).Subnet}}", "back")
    assert not IPv4Network(subnet.strip()).overlaps(IPv4Network("10.0.0.0/16"))

    launcher = hosts.host_run(lab.name, "w1") / "bin/iptables"
    launcher.parent.mkdir()
    settings = [f"{name}={tool_environment()[name]}" for name in ("LD_LIBRARY_PATH", "XTABLES_LIBDIR")]
    launcher.write_text(f'#!/bin/sh\nexec env {shlex.join([*settings, str(program("iptables"))])} "$@"\n')
    launcher.chmod(0o755)
    accepted = ("-m state --state RELATED,ESTABLISHED", "-i lo", "-p tcp --dport 22")
    run(lab, "w1", *(f"iptables -A INPUT {match} -j ACCEPT" for match in accepted), "iptables -A INPUT -j REJECT")
    refusal = add(w1, status=1)
    assert "nothing was changed: its iptables rules refuse 51820/udp" in refusal
    run(lab, "w1", "iptables -I INPUT -p udp --dport 51820 -j ACCEPT")
    assert "nothing was changed: its iptables rules refuse the packets on shoal-wg" in add(w1, status=1)
    assert_w1_is_outside()
    run(lab, "w1", *(line for line in map(str.strip, refusal.splitlines()) if line.startswith("iptables -I")))

    # The provider's firewall drops UDP.
    run(lab, "switch", "nft add table bridge provider")
    run(lab, "switch", "nft add chain bridge provider forward { type filter hook forward priority 0 ; }")
    run(lab, "switch", "nft add rule bridge provider forward udp dport 51820 drop")
    assert "left the swarm again: no response from m1: firewalls must allow UDP port 51820" in add(w1, status=1)
    assert_w1_is_outside()
    run(lab, "switch", "nft delete table bridge provider")

    # Its path drops larger packets without a word, and the provider's router lowers the size of TCP segments.
    run(lab, "switch", "ip link set w1 mtu 1400")
    for name in ("m1", "w1", "registry"):
        run(lab, name, "ip route replace 10.99.0.0/24 dev eth0 advmss 1360")
    run(lab, "w1", "iptables -I INPUT -p tcp -m multiport --dports 80,443 -j ACCEPT")
    assert "w1 is a worker of the swarm" in add(w1)
    assert laptop.run("docker", "node", "inspect", "-f", "{{.Spec.Availability}}", "w1") == "active\n"
    create = ("service", "create", "-q", "--init", "--name=db", "--label=shoal.volumes=move", "--update-monitor=1ms")
    laptop.run("docker", "node", "update", "--availability=pause", "w1")
    laptop.run("docker", *create, "--mount=src=data,dst=/data", "busybox", "sleep", "1d")
    laptop.run("docker", "node", "update", "--availability=active", "w1")
    digest = laptop.shoal("exec", "db", "--", "sh", "-c", "head -c 4000000 /dev/urandom | tee /data/a | md5sum")
    laptop.shoal("volume", "move", "db", "w1")
    until(lambda: lab.docker("w1", "ps", "-q"), what="the task on w1")
    assert lab.docker("w1", "exec", lab.docker("w1", "ps", "-q").strip(), "md5sum", "/data/a")[:32] in digest


@pytest.mark.timeout(600)
def test_a_firewall_on_the_link_and_a_wrong_address_leave_nothing_half_done(lab, laptop):
    w1 = f"root@{lab.host('w1').address}"

    def add(*words, status=0):
        return laptop.shoal("node", "add", *words, "--yes", status=status)

    def nodes():
        return laptop.run("docker", "node", "ls", "--format", "{{.Hostname}}:{{.ManagerStatus}}").split()

    m1 = f"root@{lab.host('m1').address}"
    assert "invalid Subnet" in add(m1, "--wireguard-subnet=8.8.0.0/16", status=1)
    add(m1, "--wireguard-port=51821", "--wireguard-subnet=10.200.0.0/24")
    assert "10.200.0." in laptop.shoal("wireguard")
    assert "only to a new swarm" in add(w1, "--wireguard-port=51822", status=1)
    run(lab, "w1", "nft add table inet own")
    run(lab, "w1", "nft add chain inet own input { type filter hook input priority 0 ; policy drop ; }")
    for match in ("iif lo", "ct state established,related", "tcp dport { 22, 80, 443, 2377 }", "udp dport 51821"):
        run(lab, "w1", f"nft add rule inet own input {match} accept")
    refusal = add(w1, status=1)
    assert "left the swarm again" in refusal
    assert "all packets that arrive on shoal-wg" in refusal
    assert nodes() == ["m1:Leader"]

    run(lab, "w1", "nft add rule inet own input iifname shoal-wg accept")
    assert "does not have its advertised address 10.99.0.77" in add(w1, "--advertise-addr=10.99.0.77")
    refusal = add(w1, "--manager", "--timeout=10", status=1)
    assert "w1 stays a worker" in refusal
    assert "at 10.99.0.77, TCP port 2377" in refusal
    assert nodes() == ["m1:Leader", "w1:"]
    assert "removed w1" in laptop.shoal("node", "remove", "w1", "--yes")
    assert "w1 is a manager" in add(w1, "--manager")


@pytest.mark.timeout(600)
def test_neither_a_subnet_conflict_nor_a_closed_port_disconnects_a_host(lab, laptop):
    m1, w1 = (f"root@{lab.host(name).address}" for name in ("m1", "w1"))

    def add(*words, status=0):
        return laptop.shoal("node", "add", *words, "--yes", status=status)

    # The administrator is in a VPN, to which only the default route leads.
    run(lab, "registry", "ip address add 192.168.77.5/32 dev lo")
    for name in ("m1", "w1"):
        run(lab, name, f"ip route replace default via {lab.host('registry').address}")
    with (laptop.directory / "ssh_config").open("a") as settings:
        settings.write("\nBindAddress 192.168.77.5\n")
    assert "comes from 192.168.77.5" in add(m1, "--wireguard-subnet=192.168.0.0/16", status=1)
    run(lab, "m1", f"ip route add 10.200.0.0/16 via {lab.host('registry').address}")
    assert "its network 10.200.0.0/16 contains" in add(m1, "--wireguard-subnet=10.200.128.0/17", status=1)
    add(m1, "--no-wireguard")
    refusal = laptop.shoal("wireguard", "on", "--subnet=192.168.0.0/16", status=1, timeout_s=DEADLINE_S)
    assert "stays off:\n  m1: the host would lose its connection with 192.168.77.5" in refusal

    run(lab, "w1", "nft add table inet own", "nft add chain inet own input { type filter hook input priority 0 ; }")
    run(lab, "w1", "nft add rule inet own input udp dport 4789 drop")
    assert "nothing arrives at UDP port 4789 from m1 to it" in add(w1, status=1)
    assert lab.docker("w1", "info", "-f", "{{.Swarm.LocalNodeState}}") == "inactive\n"
    run(lab, "w1", "nft delete table inet own")
    # With a published port, the kernel's VXLAN has the port on m1.
    create = ("service", "create", "-q", "--init", "--name=web", "-p8080:80", "--update-monitor=1ms")
    laptop.run("docker", *create, "busybox", "sleep", "1d")
    assert "was not tried" not in add(w1)
    # The way to another address must not dissolve the swarm.
    hint = add(m1, "--advertise-addr=10.99.0.77", status=1)
    assert "restart its daemon with the setting swarm-default-advertise-addr=10.99.0.77" in hint
    assert "swarm leave" not in hint
    assert "run shoal node remove w1, and add it again" in add(w1, "--advertise-addr=10.99.0.77", status=1)
    assert "WireGuard is on" in laptop.shoal("wireguard", "on")

    # The signal goes to the process group, so also to ssh, as that of Ctrl-C does.
    run(lab, "w1", "nft add table inet own", "nft add chain inet own input { type filter hook input priority 0 ; }")
    run(lab, "w1", "nft add rule inet own input iifname eth0 udp dport 4789 drop")
    command = laptop.command([SHOAL, "wireguard", "off"])
    with subprocess.Popen(command, env=laptop.environment, stderr=subprocess.PIPE, start_new_session=True) as process:
        until(lambda: "is off" in lab.run("m1", SHOAL, "wireguard").stdout, what="WireGuard to be off")
        os.killpg(process.pid, signal.SIGINT)
        assert b"WireGuard is turning on again" in process.communicate(timeout=DEADLINE_S)[1]
    until(lambda: "WireGuard is on" in laptop.shoal("wireguard"), what="WireGuard to be on")
