"""Machines with sshd, and a laptop that runs `shoal` for them."""

import contextlib
import subprocess
import threading
from pathlib import Path

from lab.wait import until
from tests.integration import fresh
from tests.support.capture import capture_packets
from tests.support.laptop import Laptop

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


class Site:
    """The machines on a bridge, which is in the laptop's network namespace."""

    def __init__(self, stack: contextlib.ExitStack, directory: Path, names=tuple(ADDRESSES), **releases: str) -> None:
        holder = stack.enter_context(
            subprocess.Popen(["unshare", "--net", "sh", "-c", "echo; read a"], stdin=-1, stdout=-1)
        )
        holder.stdout.readline()
        self.laptop = Laptop(directory / "laptop", holder.pid)
        self.network = Path(f"/proc/{holder.pid}/ns/net")
        self._ip("link add lan type bridge", "address add 10.0.0.100/24 dev lan", "link set lan up", "link set lo up")
        self.machines = {}
        for name in names:
            self._create(stack, directory / name, name, releases.get(name, "trixie"))
            self._plug(name)

    def _create(self, stack, disk, name, release):
        self.machines[name] = stack.enter_context(fresh.machine(disk, release, name))
        self.shell(name, "apt-get update; apt-get install -y --no-install-recommends openssh-server sudo wireguard-go")
        self.machines[name].write("/etc/systemd/system/wireguard-go.service", WIREGUARD_GO)
        self.shell(name, "systemctl daemon-reload; systemctl start wireguard-go")
        self.shell(name, "useradd -m ann; echo 'ann ALL=(ALL) NOPASSWD: ALL' >/etc/sudoers.d/ann")
        self.machines[name].write("/etc/systemd/network/lan.network", self._network(name))
        self.machines[name].write("/etc/systemd/system/shoald.service.d/test.conf", AT_BOOT)
        self.shell(name, "systemctl start systemd-networkd; rm -r /opt/shoal")
        for home in ("/root", "/home/ann"):
            self.machines[name].write(f"{home}/.ssh/authorized_keys", self.laptop.public_key)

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
        with capture_packets(self.laptop.command([]), f"p{self.machines['a'].first}") as packets:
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
