"""The host's firewall tools work as their users expect, on a host without dockerd."""

import contextlib
import json
import re
import signal
import subprocess
from functools import partial
from pathlib import Path

import pytest

from cli.host import closingports
from lab import hosts
from lab.lab import HOST_BIN, running
from tests.e2e.conftest import RUN
from tests.integration.shoald import Api
from tests.support import firewallsite
from tests.support.deploy import Project
from tests.support.firewalls import ECHO, FILES, FIREWALLS, ROOT, STRANGER
from tests.support.firewallsite import ADDRESS6, CONTAINER, CONTAINER6, HOST_MODE, MESH_HERE, MESH_THERE, PROGRAM
from tests.support.waiting import until

pytestmark = pytest.mark.skipif(
    not FILES.exists(), reason="the firewalls are not in .tools: run script/bootstrap --test"
)
INSTALL_IPTABLES = f"""mkdir -p {HOST_BIN}; cd {HOST_BIN}
for kind in nft legacy legacy-restore; do for each in iptables-$kind ip6tables-$kind; do
    printf '#!/bin/sh\\nexec /usr/sbin/chroot {ROOT} /usr/sbin/%s "$@"\\n' $each >$each; chmod +x $each
done; done"""
STATEFUL = "table inet host { chain input { type filter hook input priority 0; ct state invalid drop; }; }"


@pytest.fixture(scope="module")
def _site():
    with running(f"{RUN}-fwt", managers=1, workers=1) as lab:
        site = firewallsite.set_up(lab)
        site.shell("m1", "sh", "-ec", INSTALL_IPTABLES)
        yield site


@pytest.fixture
def site(_site):
    _site.expect(_site.without_firewall)
    yield _site
    _site.admin(FIREWALLS["ufw"].turn_off)


@contextlib.contextmanager
def holding(site, targets, host=STRANGER, prefix=()):
    """A function that says which of the flows respond. Each keeps its source port."""
    argv = site.lab.command(host, [*prefix, *ECHO, "hold", *(",".join(map(str, target)) for target in targets)])
    with subprocess.Popen(argv, stdin=subprocess.PIPE, stdout=subprocess.PIPE, text=True) as client:

        def ask():
            print(file=client.stdin, flush=True)
            return json.loads(client.stdout.readline())

        yield ask


@contextlib.contextmanager
def paused_daemon(site):
    site.lab.kill("m1", signal.SIGSTOP)
    try:
        yield
    finally:
        site.lab.kill("m1", signal.SIGCONT)


def run_upgrade_check(site, name, path=HOST_BIN):
    """With the host's own Python, as the package does. Returns the subjects and their commands."""
    printed = site.shell("m1", "env", f"PATH={path}", "/usr/bin/python3", "-I", closingports.__file__, name)
    return dict(line.split("\t") for line in printed.splitlines())


def list_closed(site):
    """The commands that `shoal doctor` prints, by port or range."""
    findings = site.lab.run("m1", "shoal", "doctor").stdout
    return dict(re.findall(r"(\S+) is not open to everyone on m1\. .*run there: (.*)", findings))


def check_user_chain(site, suffix):
    both = f"for t in 'iptables{suffix}' 'ip6tables{suffix}'; do"
    forwarded = [target for target in site.targets if target[1] == CONTAINER6 or target in site.ipv4]
    opened = {target: site.without_firewall[target] for target in forwarded}
    closed = {target: seen for target, seen in opened.items() if target[1] == PROGRAM}
    rule = "DOCKER-USER -i eth0 -m conntrack --ctstate NEW -j DROP"
    with paused_daemon(site):  # like the last release, it adds no jump
        site.admin(f"{both} $t -N DOCKER-USER; $t -A DOCKER-USER -j RETURN; done")
        assert run_upgrade_check(site, "rules") == {}
        site.admin(f"iptables{suffix} -I {rule}")
        site.admin(run_upgrade_check(site, "rules")[rule])
        assert run_upgrade_check(site, "rules") == {}
        site.admin(f"{both} $t -I {rule}; done")
        assert site.ask(forwarded) == opened
    site.expect(closed, forwarded)
    assert run_upgrade_check(site, "rules") == {}

    # Our own chain accepts the packets, so a jump after it would have no effect.
    site.admin(f"{both} $t -F FORWARD; $t -P FORWARD DROP; done")
    until(lambda: "SHOAL-" in site.admin(f"iptables{suffix} -S FORWARD"))
    site.expect(closed, forwarded)
    # The usual allowlist ends with a rule that has no condition.
    allowlist = "$t -A DOCKER-USER -m conntrack --ctstate RELATED,ESTABLISHED -j RETURN; $t -A DOCKER-USER -j DROP"
    site.admin(f"{both} $t -F FORWARD; $t -F DOCKER-USER; {allowlist}; done")
    until(lambda: "SHOAL-" in site.admin(f"iptables{suffix} -S FORWARD"))
    site.expect(closed, forwarded)
    site.admin(f"{both} $t -F DOCKER-USER; done")
    site.expect(opened, forwarded)
    assert site.admin(f"iptables{suffix} -S FORWARD").count("DOCKER-USER") == 1


def test_docker_user_applies_once_it_exists_and_stops_an_upgrade_before(site):
    check_user_chain(site, "")


def test_the_upgrade_lists_rules_without_the_program_iptables(site):
    with paused_daemon(site):
        site.admin("nft 'table ip filter { chain DOCKER-USER { iifname eth0 drop; }; }'")
        site.admin(run_upgrade_check(site, "rules", path="/nowhere")['DOCKER-USER iifname "eth0" drop'])
        assert run_upgrade_check(site, "rules") == {}


def test_a_ban_in_docker_user_ends_open_flows(site):
    site.admin(FIREWALLS["ufw"].turn_on + "; ufw allow 7000:7005/udp; iptables -N DOCKER-USER")
    until(lambda: "DOCKER-USER" in site.admin("iptables -S FORWARD"))
    with holding(site, [(site.address, port, "udp") for port in (CONTAINER, MESH_HERE, MESH_THERE)]) as ask:
        site.eventually_equal(ask, [True] * 3)
        site.admin(f"iptables -I DOCKER-USER -s {site.lab.host(STRANGER).address} -j DROP")
        site.eventually_equal(ask, [False] * 3)


def test_flows_that_begin_during_a_reload_recover(site):
    inbound = [(site.address, port, "udp") for port in (CONTAINER, HOST_MODE, MESH_THERE)]
    inbound.append((ADDRESS6["m1"], CONTAINER6, "udp"))
    # No published port has this number, because their flows are deleted anyway.
    hosts.start_in(site.lab.name, site.lab.host("w1"), (*ECHO, "serve", "7020"), env={})
    outbound = [(site.lab.host("w1").address, 7020, "udp")]
    until(lambda: site.ask(outbound, container="four"))
    inside = ("nsenter", "--net", "-t", site.docker.ok("inspect", "-f", "{{.State.Pid}}", "four"))
    with holding(site, inbound) as ask_in, holding(site, outbound, "m1", inside) as ask_out:
        with paused_daemon(site):
            site.admin(f"nft 'flush ruleset; {STATEFUL}'")
            assert ask_in()[:3] + ask_out() == [False] * 4
        site.eventually_equal(lambda: ask_in() + ask_out(), [True] * 5)


def test_the_manuals_reload_keeps_connections_open(site):
    manual = Path(closingports.__file__).parents[2] / "docs/reference/firewall.md"
    (start,) = re.findall(r"```\n(table inet filter\n.*?)```", manual.read_text(), re.DOTALL)
    rules = f"{start}{STATEFUL.replace('host', 'filter')}"
    site.admin(f"nft '{rules}'")
    site.docker.ok("run", "-d", "--name=cat", "-p7010:80", "busybox", "nc", "-ll", "-p", "80", "-e", "cat")
    until(lambda: site.lab.run(STRANGER, "bash", "-c", f": </dev/tcp/{site.address}/7010").returncode == 0)
    with holding(site, [(site.address, 7010, "tcp")]) as ask:
        assert ask() == [True]
        with paused_daemon(site):  # nothing needs a repair
            site.admin(f"nft '{rules}'")
            assert ask() == [True]
    assert site.admin("nft list table inet filter").count("invalid") == 1
    site.docker.ok("rm", "-f", "cat")


@pytest.fixture
def project(site, tmp_path):
    labels = {"shoal.http.host": "shop.test", "shoal.http.port": "80", "shoal.http.tls": "internal"}
    web = {"image": "busybox", "init": True, "command": "httpd -f -h /etc", "deploy": {"labels": labels}}
    project = Project(Api(site.lab.socket("m1")).at("1.44"), tmp_path)
    project.write({"compose.yaml": json.dumps({"services": {"web": web}})})
    yield project
    project.command("rm", "shop", "--yes")


def can_connect(site, container, address, port):
    return site.docker.run("exec", container, "nc", "-w", "2", address, str(port), "-e", "true").code == 0


def test_another_program_on_the_proxys_port_stays_behind_the_firewall(site):
    labels = ("--label=shoal.http.host=taken.test", "--label=shoal.http.port=80", "--label=shoal.http.tls=off")
    with subprocess.Popen(
        site.lab.command("m1", ["sh", "-c", '"$@" & read -r _; kill $!; wait', "sh", *ECHO, "serve", "80"]),
        stdin=subprocess.PIPE,
        stdout=subprocess.PIPE,
    ) as program:
        program.stdout.readline()
        assert can_connect(site, "four", site.address, 80)
        site.admin(FIREWALLS["nftables"].turn_on)
        site.docker.ok("service", "create", "--name=taken", *labels, "--init", "busybox", "httpd", "-f")
        until(lambda: "cannot listen on port 80" in site.lab.log("m1").read_text())
        site.expect({})
        assert not can_connect(site, "four", site.address, 80)
    until(lambda: can_connect(site, "four", site.address, 80), what="the proxy, once it has the port")
    site.docker.ok("service", "rm", "taken")


def test_routes_are_closed_to_strangers_and_open_to_the_hosts_containers(site, project):
    connects = partial(can_connect, site)
    site.admin(FIREWALLS["ufw"].turn_on)
    summary = project.deploy("shop")
    assert "https://shop.test" in summary
    for port in (80, 443):
        assert f"port {port}/tcp is not open to everyone on m1. If it should be, run there: ufw allow {port}" in summary

    site.docker.ok("network", "create", "--internal", "--subnet=10.97.0.0/24", "inner")
    site.docker.ok("run", "-d", "--name=inner", "--net=inner", "--init", "busybox", "sleep", "1d")
    for name in ("ufw", "nftables"):
        site.admin(f"{FIREWALLS['ufw'].turn_off}\n{FIREWALLS[name].turn_on}")
        site.expect({})
        for container, address in (("four", site.address), ("six", ADDRESS6["m1"])):
            until(lambda: connects(container, address, 443))  # noqa: B023
            assert not connects(container, address, PROGRAM)
        request = r"printf 'GET / HTTP/1.0\r\nHost: shop.test\r\n\r\n'; sleep 1"
        response = site.docker.ok("exec", "four", "sh", "-c", f"({request}) | nc {site.address} 80")
        assert "https://shop.test/" in response
        assert not connects("inner", "10.97.0.1", 80)
        assert site.lab.run(STRANGER, "curl", "-m2", f"http://{site.address}/").returncode == 28  # a timeout
    site.docker.ok("rm", "-f", "inner")
    site.docker.ok("network", "rm", "inner")


def check_hint_keeps_bans(site, name, ban, unban):
    targets = [(site.address, port, "tcp") for port in (CONTAINER, MESH_THERE)]
    site.admin(FIREWALLS[name].turn_on)
    # This machine's libnftables may crash on the named sets of a newer nft, so its own nft writes them.
    run = partial(site.shell, "m1", "sh", "-ec") if name == "nftables" else site.admin
    run(ban.format(site.lab.host(STRANGER).address))
    command = list_closed(site)[f"{CONTAINER}-{MESH_THERE}/tcp"]
    assert "&&" not in command
    site.admin(command)
    assert list(list_closed(site)) == [f"{CONTAINER}-{MESH_THERE}/udp"]
    assert site.ask(targets) == {}
    run(unban)
    site.expect({target: site.without_firewall[target] for target in targets}, targets)


def iptables_ban(program):
    """As fail2ban's action for iptables."""
    ban = "-N f2b-web", "-A f2b-web -s {} -j REJECT", "-A f2b-web -j RETURN", "-I INPUT -p tcp -j f2b-web"
    return "; ".join(f"{program} {rule}" for rule in ban), f"{program} -D f2b-web 1"


BANS = {
    "own chain": (
        "nftables",
        """nft 'table inet f2b-table {{ set banned {{ type ipv4_addr; elements = {{ {} }}; }};
            chain f2b-chain {{ type filter hook input priority -1; ip saddr @banned reject; }}; }}'""",
        "nft flush set inet f2b-table banned",
    ),
    "same chain": (
        "nftables",
        """nft 'add set inet host banned {{ type ipv4_addr; elements = {{ {} }}; }}
            insert rule inet host input ip saddr @banned drop'""",
        "nft flush set inet host banned",
    ),
    "iptables": ("iptables", *iptables_ban("iptables")),
    "ufw": ("ufw", *iptables_ban("iptables")),
}


@pytest.mark.parametrize("case", BANS)
def test_one_command_opens_a_range_and_keeps_bans(site, case):
    check_hint_keeps_bans(site, *BANS[case])


def test_the_older_iptables_work_alike(site):
    """Last, because their tables stay until the next boot."""
    check_user_chain(site, "-legacy -w")
    check_hint_keeps_bans(site, "iptables-legacy", *iptables_ban("iptables-legacy -w"))
