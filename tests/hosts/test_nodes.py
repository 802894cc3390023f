"""`shoal node` on three new Debian machines that have only sshd."""

from __future__ import annotations

import contextlib
import re
import shutil
import subprocess
import threading
from pathlib import Path

import pytest

from lab.paths import ROOT, TOOLS
from lab.wait import until
from tests.integration import fresh
from tests.releases import RELEASES
from tests.support.capture import captured
from tests.support.laptop import Laptop

pytestmark = [pytest.mark.root, pytest.mark.timeout(3600)]

LONG_S = 1500
ADDRESSES = {"a": "10.0.0.1", "b": "10.0.0.2", "c": "10.0.0.3"}
SITE = """
services:
  web:
    image: busybox
    init: true
    command: httpd -f -h /etc
    healthcheck: {test: wget -qO- 127.0.0.1/hostname, interval: 1s}
    deploy:
      replicas: 2
      update_config: {order: start-first}
      labels: {shoal.http.host: shop.test, shoal.http.port: "80", shoal.http.tls: internal}
"""
FLOATING = "10.0.0.200"
PASSWORD = "ann's pass word"
APT_SOURCE = """
cd /var/local
{ dpkg-deb -f shoal.deb; echo "Filename: ./shoal.deb"; echo "Size: $(stat -c %s shoal.deb)"; } >Packages
echo "SHA256: $(sha256sum shoal.deb | cut -d' ' -f1)" >>Packages
echo 'deb [trusted=yes] file:/var/local ./' >/etc/apt/sources.list.d/shoal.list
"""
WIREGUARD_GO = """
[Service]
ExecStartPre=sh -c 'mkdir -p /dev/net; [ -e /dev/net/tun ] || mknod /dev/net/tun c 10 200'
ExecStart=wireguard-go -f shoal-wg
ExecStartPost=sh -c 'until [ -S /run/wireguard/shoal-wg.sock ]; do sleep 0.1; done'
"""
"""In place of the kernel's WireGuard."""
AT_BOOT = """
[Unit]
Wants=wireguard-go.service systemd-networkd.service ssh.service ufw.service firewalld.service
After=wireguard-go.service systemd-networkd.service ufw.service
"""
"""A machine in namespaces starts only Shoal's units."""


@pytest.fixture(scope="module")
def old_package(tmp_path_factory):
    """Built once."""
    if not (kept := TOOLS / f"packages/shoal-{RELEASES[0].commit}.deb").exists():
        clone = tmp_path_factory.mktemp("old")
        subprocess.run(["git", "clone", "-q", ROOT, clone], check=True)
        subprocess.run(["git", "checkout", "-q", RELEASES[0].commit], cwd=clone, check=True)
        subprocess.run([clone / "script/package", "--python", "3.13"], check=True)
        kept.parent.mkdir(exist_ok=True)
        shutil.move(next((clone / "dist").glob("*.deb")), kept)
    return kept


class Site:
    """The machines on a bridge, which is in the laptop's network namespace."""

    def __init__(self, stack: contextlib.ExitStack, directory: Path, **releases: str) -> None:
        holder = stack.enter_context(
            subprocess.Popen(["unshare", "--net", "sh", "-c", "echo; read a"], stdin=-1, stdout=-1)
        )
        holder.stdout.readline()
        self.laptop = Laptop(directory / "laptop", holder.pid)
        self._ip("link add lan type bridge", "address add 10.0.0.100/24 dev lan", "link set lan up", "link set lo up")
        self.machines = {
            name: stack.enter_context(fresh.machine(directory / name, releases.get(name, "trixie"), name))
            for name in ADDRESSES
        }
        for name in ADDRESSES:
            self.shell(
                name, "apt-get update; apt-get install -y --no-install-recommends openssh-server sudo wireguard-go"
            )
            self.machines[name].write("/etc/systemd/system/wireguard-go.service", WIREGUARD_GO)
            self.shell(name, "systemctl daemon-reload; systemctl start wireguard-go")
            self.shell(name, "useradd -m ann; echo 'ann ALL=(ALL) NOPASSWD: ALL' >/etc/sudoers.d/ann")
            self.machines[name].write("/etc/systemd/network/lan.network", self._network(name))
            self.machines[name].write("/etc/systemd/system/shoald.service.d/test.conf", AT_BOOT)
            self.shell(name, "systemctl start systemd-networkd; rm -r /opt/shoal")
            for home in ("/root", "/home/ann"):
                self.machines[name].write(f"{home}/.ssh/authorized_keys", self.laptop.public_key)
            self._plug(name)

    def _network(self, name):
        return f"[Match]\nName=eth0\n[Network]\nAddress={ADDRESSES[name]}/24\nGateway=10.0.0.100\n"

    def _ip(self, *lines):
        for line in lines:
            self.laptop.run("ip", *line.split())

    def _plug(self, name):
        first = self.machines[name].first
        link = f"link add p{first} type veth peer name eth0 address 02:00:00:00:00:0{name} netns {first}"
        self._ip(link, f"link set p{first} master lan up")
        self.shell(name, f"ip address replace {ADDRESSES[name]}/24 dev eth0; ip link set eth0 up")
        # A real host has its link before keepalived starts.
        self.shell(name, "[ ! -e /etc/keepalived/keepalived.conf ] || systemctl restart keepalived")

    def shell(self, name, script):
        return self.machines[name].run(
            "sh", "-ec", f"export DEBIAN_FRONTEND=noninteractive; {script}", timeout_s=LONG_S
        )

    def node(self, *words):
        print(text := self.laptop.shoal("node", *words, "--yes", timeout_s=LONG_S))
        return text

    @contextlib.contextmanager
    def restarting(self):
        """In a namespace, a reboot only ends process 1. Yields the machines' names in the order of their reboots."""
        order, ended = [], threading.Event()

        first = {name: machine.first for name, machine in self.machines.items()}

        def restart():
            while not ended.wait(0.2):
                for name, machine in self.machines.items():
                    if machine.is_off:
                        order.append(name)
                        self.laptop.run("sh", "-c", f"ip link delete p{first[name]} || true")  # the relay may keep it
                        machine.power_off()
                        machine.power_on()
                        self._plug(name)
                        first[name] = machine.first

        thread = threading.Thread(target=restart)
        thread.start()
        try:
            yield order
        finally:
            ended.set()
            thread.join()

    def deploy(self):
        (self.laptop.directory / "compose.yaml").write_text(SITE)
        self.laptop.shoal("deploy", "shop")
        until(lambda: {self.get(name) for name in ADDRESSES} == {"200"}, timeout_s=60, what="the site")

    def is_readable(self):
        """On the link of a, whose proxy sends requests to both tasks."""
        with captured(self.laptop.command([]), f"p{self.machines['a'].first}") as packets:
            assert [self.get("a") for _ in range(4)] == ["200"] * 4
        assert packets
        return b"GET /hostname" in packets or b"200 OK" in packets

    def get(self, *names):
        """The status, from the first of these machines or addresses that accepts the connection."""
        resolve = f"shop.test:443:{','.join(ADDRESSES.get(name, name) for name in names)}"
        options = (
            "-sk",
            "-m",
            "20",
            "--connect-timeout",
            "15" if FLOATING in names else "6",
            "-o",
            "/dev/null",
            "-w",
            "%{http_code}%{onerror} %{remote_ip}: %{errormsg}",
        )
        command = self.laptop.command(["curl", *options, "--resolve", resolve, "https://shop.test/hostname"])
        return subprocess.run(command, env=self.laptop.environment, capture_output=True, text=True).stdout

    @contextlib.contextmanager
    def without_failed_requests(self, *choices):
        statuses, ended = [], threading.Event()

        def request():
            while not ended.wait(0.05):
                statuses.extend(self.get(*names) for names in choices)

        thread = threading.Thread(target=request)
        thread.start()
        try:
            yield
        finally:
            ended.set()
            thread.join()
            failed = [status for status in statuses if status != "200"]
            print(f"{len(failed)} of {len(statuses)} requests failed")
        assert statuses
        assert failed == []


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

        with site.without_failed_requests(*ADDRESSES):
            assert "WireGuard is on" in laptop.shoal("wireguard", "on")

        laptop.run("docker", "service", "scale", "shop_web=1")  # its node needs a drain
        assert "rebooted 0 of 3" in site.node("reboot", "--if-required")
        with site.restarting() as order, site.without_failed_requests("abc"):
            assert "rebooted 3 of 3" in site.node("reboot", "--timeout=300")
        assert sorted(order) == [*ADDRESSES]
        assert laptop.run("docker", "node", "ls", "--format", "{{.Availability}}").split() == ["Active"] * 3

        def rules():
            return site.shell("a", "ufw status"), site.shell("b", "firewall-cmd --list-rich-rules")

        assert all(ADDRESSES["c"] in each for each in rules())
        site.node("remove", "c")
        assert not any(ADDRESSES["c"] in each for each in rules())


def test_a_floating_address_fails_no_request_while_all_nodes_reboot(package, tmp_path):
    _, recipe, start = re.findall(r"```\n(.*?)```", (ROOT / "docs/site-address.md").read_text(), re.DOTALL)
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
