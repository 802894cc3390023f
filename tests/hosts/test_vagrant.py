"""One `vagrant up` gives a joined swarm. The machines have no way out, so their image has the packages and wheels."""

import contextlib
import json
import os
import shutil
import subprocess
import sys
from collections.abc import Iterator
from pathlib import Path

import pytest

from lab.cluster.drivers import COMPOSE_TEST
from lab.paths import ROOT, TOOLS, program, tool_environment
from tests.hosts import image
from tests.integration.shoald import running
from tests.support.doctor import inside

pytestmark = [
    pytest.mark.root,
    pytest.mark.timeout(5400),
    pytest.mark.skipif(not shutil.which("vagrant"), reason="needs Vagrant: apt-get install vagrant rsync"),
]


class Vagrant:
    """With its state in `directory`. `enter` runs a command in the provider's namespaces."""

    def __init__(self, directory: Path, provider: str, enter: list[str], **variables: str) -> None:
        self._enter = enter
        self._variables = variables | {
            "PATH": f"{os.environ['PATH']}:{program('docker').parent}",
            "HOME": str(directory),
            "LANG": "C.UTF-8",
            "VAGRANT_CWD": str(COMPOSE_TEST),
            "VAGRANT_DOTFILE_PATH": str(directory / "state"),
            "VAGRANT_DEFAULT_PROVIDER": provider,
            "VAGRANT_CHECKPOINT_DISABLE": "1",
        }

    def ask(self, *command: str, **variables: str) -> subprocess.CompletedProcess[str]:
        environment = self._variables | variables
        return subprocess.run(
            [*self._enter, *command], env=environment, stdin=subprocess.DEVNULL, capture_output=True, text=True
        )

    def run(self, *command: str, **variables: str) -> str:
        done = self.ask(*command, **variables)
        assert done.returncode == 0, f"{command}:\n{done.stdout[-6000:]}{done.stderr[-3000:]}"
        return done.stdout

    def ssh(self, machine: str, script: str) -> str:
        return self.run("vagrant", "ssh", machine, "--no-tty", "-c", script).strip()

    def nodes(self) -> list[str]:
        listed = self.ssh("m1", "docker node ls --format '{{.Hostname}} {{.Status}} {{.ManagerStatus}}'")
        return sorted(line.strip() for line in listed.splitlines())


def offline_system(root: Path) -> None:
    """Debian 13 on which compose-test/provision needs no network."""
    image.copy(root)
    download = [sys.executable, "-m", "pip", "download", "-q", "--only-binary=:all:"]
    locks = ["-r", "requirements/build.txt", "-r", "requirements/run.txt"]
    subprocess.run([*download, *locks, "-d", root / "srv/wheels"], cwd=ROOT, check=True)
    image.write(root, "/etc/pip.conf", "[global]\nno-index = true\nfind-links = /srv/wheels\n")
    subprocess.run([ROOT / "script/runtime", "install", root / "opt/python", "--prefix=/opt/python"], check=True)
    (root / "usr/local/bin/python3.15").symlink_to("/opt/python/bin/python3.15")
    image.write(root, "/etc/apt/sources.list", "")
    image.chroot(root, "systemctl", "disable", "firewalld")


def check_m1_reaches_a_task_on(vagrant: Vagrant, machine: str) -> None:
    create = f"docker service create -q --constraint node.hostname=={machine} --hostname '{{{{.Node.Hostname}}}}'"
    vagrant.ssh("m1", f"{create} --no-resolve-image -p 8080:80 --stop-signal KILL busybox httpd -f -h /etc")
    assert vagrant.ssh("m1", "curl -sS -m 60 http://127.0.0.1:8080/hostname") == machine


def test_bad_sizes_are_refused(tmp_path: Path) -> None:
    vagrant = Vagrant(tmp_path, "docker", ["unshare", "--net"], DOCKER_HOST=f"unix://{tmp_path}/none")
    for variable, value in (("SHOAL_MANAGERS", "0"), ("SHOAL_WORKERS", "two")):
        done = vagrant.ask("vagrant", "validate", "--ignore-provider", **{variable: value})
        assert done.returncode != 0
        assert f'{variable} is "{value}". Use a number from' in done.stderr


def test_the_docker_provider_on_shoal(tmp_path: Path) -> None:
    offline_system(tmp_path / "root")
    with running() as api:
        vagrant = Vagrant(tmp_path, "docker", inside(api), DOCKER_HOST=f"unix://{api.path}")
        vagrant.run("sh", "-c", 'tar -C "$0" -c . | docker import - debian:13', str(tmp_path / "root"))
        try:
            vagrant.run("vagrant", "up", SHOAL_MANAGERS="2", SHOAL_WORKERS="1")
            assert vagrant.nodes() == ["m1 Ready Leader", "m2 Ready Reachable", "w1 Ready"]
            check_m1_reaches_a_task_on(vagrant, "w1")

            assert "vagrant destroy w1" in vagrant.ask("vagrant", "status", SHOAL_WORKERS="0").stderr
            vagrant.run("vagrant", "provision", "w1")
            assert len(vagrant.nodes()) == 3
        finally:
            vagrant.run("vagrant", "destroy", "--force")
        assert api.ok("GET", "/containers/json", all=1) == []


LIBVIRTD = """
ip link set lo up
mkdir -p "$0/sbin"
for each in iptables ip6tables ebtables; do ln -s "$1/usr/sbin/xtables-nft-multi" "$0/sbin/$each"; done
mount -t overlay overlay -o "lowerdir=$0/sbin:/usr/sbin" /usr/sbin
[ ! -e /dev/kvm ] || mount --bind /dev/null /dev/kvm
mount -t tmpfs tmpfs /run
for each in /var/lib/libvirt /var/log/libvirt /var/cache/libvirt /etc/libvirt; do
    mkdir -p "$each" "$0/$each"
    mount --bind "$0/$each" "$each"
done
mkdir /var/lib/libvirt/images
printf '%s\\n' 'user = "root"' 'group = "root"' 'security_driver = "none"' 'cgroup_controllers = []' \\
    'namespaces = []' 'stdio_handler = "file"' >/etc/libvirt/qemu.conf
{ cat /etc/passwd; echo libvirt-qemu:x:64055:64055::/:; } >"$0/passwd" && mount --bind "$0/passwd" /etc/passwd
{ cat /etc/group; echo libvirt-qemu:x:64055:; } >"$0/group" && mount --bind "$0/group" /etc/group
virtlogd --daemon
libvirtd --daemon
timeout 120 sh -c 'until virsh -q -c qemu:///system version >/dev/null 2>&1; do sleep 0.2; done'
echo ready
sleep infinity &
wait # as process 1 this shell reaps orphans: libvirtd waits for each qemu that it has probed to disappear
"""
BOX = """
Vagrant.configure("2") do |config|
  config.vm.boot_timeout = 1800
  config.vm.provider "libvirt" do |libvirt|
    libvirt.driver, libvirt.cpu_mode, libvirt.cpu_model = "qemu", "custom", "Nehalem"
    libvirt.kernel, libvirt.initrd = "{kernel}", "{initrd}"
    libvirt.cmd_line = "root=/dev/vda rw net.ifnames=0 quiet mitigations=off"
    libvirt.graphics_type = "none"
  end
end
"""


@contextlib.contextmanager
def libvirtd(directory: Path) -> Iterator[list[str]]:
    """A libvirt daemon in namespaces of its own. Yields the command that enters them."""
    apart = ["unshare", "--net", "--mount", "--pid", "--fork", "--kill-child", "--mount-proc"]
    environment = tool_environment()
    with subprocess.Popen(
        [*apart, "bash", "-ec", LIBVIRTD, directory, TOOLS / "root"], env=environment, stdout=subprocess.PIPE
    ) as process:
        try:
            assert process.stdout is not None
            assert process.stdout.readline() == b"ready\n"
            (pid,) = Path(f"/proc/{process.pid}/task/{process.pid}/children").read_text().split()
            yield ["nsenter", "-t", pid, "-n", "-m", "-p"]
        finally:
            process.kill()


def make_box(directory: Path) -> Path:
    """A box for libvirt. It boots without a boot loader, and is emulated."""
    root, box = directory / "root", directory / "box"
    offline_system(root)
    image.chroot(root, "useradd", "--create-home", "--shell", "/bin/bash", "vagrant")
    image.write(root, "/etc/sudoers.d/vagrant", "vagrant ALL=(ALL) NOPASSWD: ALL\n")
    (key,) = Path("/usr/share/rubygems-integration/all/gems").glob("vagrant-*/keys/vagrant.pub")
    image.write(root, "/home/vagrant/.ssh/authorized_keys", key.read_text())
    image.chroot(root, "chown", "-R", "vagrant:", "/home/vagrant")
    # A virtual environment with the libraries in it: under emulation, pip would need a quarter of an hour.
    image.chroot(root, "python3.15", "-m", "venv", "/srv/shoal/.venv")
    image.chroot(root, "sh", "-c", "/srv/shoal/.venv/bin/pip install -q /srv/wheels/*.whl")
    kernel, initrd = image.make_bootable(root, directory / "disk")
    box.mkdir()
    subprocess.run(["qemu-img", "convert", "-O", "qcow2", directory / "disk", box / "box.img"], check=True)
    (box / "metadata.json").write_text(json.dumps({"provider": "libvirt", "format": "qcow2", "virtual_size": 4}))
    (box / "Vagrantfile").write_text(BOX.format(kernel=kernel, initrd=initrd))
    subprocess.run(["tar", "-cf", directory / "debian.box", "-C", box, "."], check=True)
    return directory / "debian.box"


@pytest.mark.skipif(
    not (Path("/usr/sbin/libvirtd").exists() and shutil.which("virsh")),
    reason="needs libvirt: apt-get install vagrant-libvirt libvirt-daemon libvirt-clients dnsmasq-base qemu-system-x86 "
    "qemu-utils",
)
def test_vagrant_works_with_the_libvirt_provider(tmp_path: Path) -> None:
    """One machine: each takes minutes under emulation."""
    box = make_box(tmp_path)
    with libvirtd(tmp_path / "libvirt") as enter:
        vagrant = Vagrant(tmp_path, "libvirt", enter, SHOAL_BOX="local/debian13")
        vagrant.run("vagrant", "box", "add", "--name", "local/debian13", str(box))
        vagrant.run("vagrant", "up", SHOAL_MANAGERS="1", SHOAL_WORKERS="0")
        assert vagrant.nodes() == ["m1 Ready Leader"]
        assert vagrant.ssh("m1", "docker info --format '{{.Swarm.NodeAddr}}'") == "192.168.56.11"
        check_m1_reaches_a_task_on(vagrant, "m1")
        vagrant.run("vagrant", "destroy", "--force")
