"""Debian 13 with the packages and settings of a rented Ubuntu host.

As a program, it runs a command on the laptop of three new hosts: `python -m tests.hosts.rented COMMAND…`.
"""

import contextlib
import json
import os
import signal
import subprocess
import sys
import tempfile
from pathlib import Path

from tests.hosts.image import write
from tests.hosts.site import ADDRESSES, WIREGUARD_GO, Site
from tests.integration import fresh
from tests.support.laptop import SHOAL

PACKAGES = (
    "cloud-init netplan.io systemd-resolved ufw unattended-upgrades needrestart apparmor apparmor-profiles busybox "
    "linux-sysctl-defaults openssh-server sudo sudo-rs rust-coreutils dbus libpam-systemd rsyslog curl wget lsof "
    "bind9-host bash-completion ca-certificates file xz-utils wireguard-go"
)
_NO_CLOUD = """
mkdir -p "$1/etc/cloud/cloud.cfg.d"
echo 'datasource_list: [ NoCloud ]' >"$1/etc/cloud/cloud.cfg.d/99_nocloud.cfg"
echo 'datasource: NoCloud' >"$1/etc/cloud/ds-identify.cfg"
"""
"""In place before cloud-init is installed, so that it never looks for a metadata service."""
FILES = {
    # What the images of Google Cloud and those that follow the CIS benchmark set.
    "/etc/sysctl.d/60-provider.conf": (
        "net.ipv4.ip_forward=0\nnet.ipv4.conf.all.rp_filter=1\nnet.ipv4.conf.default.rp_filter=1\n"
        "net.ipv4.conf.all.send_redirects=0\nnet.ipv4.conf.all.accept_redirects=0\n"
    ),
    # As on Ubuntu. wireguard-go stands for a part of the kernel, which no update restarts.
    "/etc/needrestart/conf.d/automatic.conf": "$nrconf{restart} = 'a';\n$nrconf{override_rc}{qr(^wireguard-go)} = 0;\n",
    "/etc/systemd/system/wireguard-go.service": WIREGUARD_GO,
    # It ends when uninstalling Shoal deletes its link, but a kernel would keep its WireGuard.
    "/etc/systemd/system/wireguard-go.service.d/test.conf": "[Service]\nRestart=always\n",
    "/etc/systemd/system/ssh.service.d/test.conf": "[Unit]\nWants=wireguard-go.service\n",
    "/etc/systemd/system/shoald.service.d/test.conf": "[Unit]\nAfter=wireguard-go.service\n",
    # Without the kernel's log, which belongs to the machine that runs the test.
    "/etc/rsyslog.conf": 'module(load="imuxsock")\n*.* -/var/log/syslog\n',
    # With cgroup v1 in a namespace, systemd misses the end of this unit, and would delay a reboot by two minutes.
    "/etc/systemd/system/user@.service.d/test.conf": "[Service]\nTimeoutStopSec=2\n",
    # The link is added after the boot.
    "/etc/systemd/system/systemd-networkd-wait-online.service.d/zz.conf": "[Service]\nExecStart=\nExecStart=true\n",
    "/etc/cloud/cloud.cfg.d/99_netplan.cfg": "system_info: {network: {renderers: [netplan], activators: [netplan]}}\n",
}


def system() -> Path:
    return fresh.system("trixie", f"--include={PACKAGES}", f"--setup-hook={_NO_CLOUD}")


class RentedSite(Site):
    """cloud-init sets up the user ann, the network and ufw."""

    def __init__(self, stack, directory, *args, **releases):
        self._stack = stack
        self._booted = set()
        super().__init__(stack, directory, *args, **releases)

    def _plug(self, name):
        if name in self._booted:  # a reboot has ended its way to the package sources
            self._stack.enter_context(fresh.relay(self.machines[name]))
        self._booted.add(name)
        super()._plug(name)

    def _create(self, stack, disk, name, release):
        user = {"name": "ann", "sudo": "ALL=(ALL) NOPASSWD: ALL", "ssh_authorized_keys": [self.laptop.public_key]}
        user_data = {
            "users": [user],
            "growpart": {"mode": "off"},
            "resize_rootfs": False,
            "locale": False,
            "apt": {"preserve_sources_list": True},
            "runcmd": ["ufw logging off", "ufw allow ssh", "ufw --force enable"],
        }
        link = {"addresses": [f"{ADDRESSES[name]}/24"], "routes": [{"to": "0.0.0.0/0", "via": "10.0.0.100"}]}
        seed = {
            "meta-data": {"instance-id": name, "local-hostname": name},
            "user-data": user_data,
            "network-config": {"version": 2, "ethernets": {"eth0": link}},
        }
        for file, content in seed.items():
            write(disk / "up", f"/var/lib/cloud/seed/nocloud/{file}", f"#cloud-config\n{json.dumps(content)}\n")
        for path, text in FILES.items():
            write(disk / "up", path, text)
        write(disk / "up", "/etc/hosts", f"127.0.0.1 localhost {name}\n")
        self.machines[name] = stack.enter_context(fresh.running(disk, system(), name, all_services=True))
        assert "DataSourceNoCloud" in self.shell(name, "cloud-init status --wait --long || true")


def main(command):
    os.environ.setdefault("SHOAL_TEST_RUN", f"rented{os.getpid()}")
    signal.signal(signal.SIGTERM, signal.default_int_handler)
    with tempfile.TemporaryDirectory(prefix="rented-") as directory, contextlib.ExitStack() as stack:
        site = RentedSite(stack, Path(directory))
        (site.laptop.directory / "bin/shoal").symlink_to(SHOAL)
        print("hosts:", *(f"ann@{address}" for address in ADDRESSES.values()), flush=True)
        with site.restarting():
            return subprocess.run(site.laptop.command(command), env=site.laptop.environment).returncode


if __name__ == "__main__":
    sys.exit(main(sys.argv[1:] or ["bash"]))
