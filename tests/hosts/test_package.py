"""Installing and upgrading on machines that systemd runs in namespaces."""

import shutil
from pathlib import Path

import pytest

from tests.hosts import image
from tests.integration import fresh
from tests.integration.systemd import Machine

pytestmark = [pytest.mark.root, pytest.mark.timeout(3600)]

APT_S = 1800.0
DOCKER = "docker -H unix:///run/shoal/shoal.sock"
API = "curl -fsS --unix-socket /run/shoal/shoal.sock"


def shell(machine: Machine, script: str) -> str:
    return machine.run("sh", "-ec", f"export DEBIAN_FRONTEND=noninteractive; {script}", timeout_s=APT_S).strip()


def add_package(disk: Path, package: Path) -> None:
    (disk / "up/srv").mkdir(parents=True)
    shutil.copy(package, disk / "up/srv/shoal.deb")


def test_only_the_first_installation_enables_the_service(package: Path, tmp_path: Path) -> None:
    add_package(tmp_path, package)
    machine = Machine(tmp_path, image.base(), "deb")

    def state() -> list[str]:
        units = "shoald.socket shoald.service"
        return shell(machine, f"systemctl is-enabled {units} || true; systemctl is-active {units} || true").split()

    try:
        machine.power_on()
        shell(machine, "dpkg -i /srv/shoal.deb")
        assert state() == ["enabled", "enabled", "active", "active"]
        shell(machine, f"{DOCKER} run -d --name stays busybox sleep 1d")
        before = shell(machine, "systemctl show -P MainPID shoald")
        shell(machine, "dpkg -i /srv/shoal.deb")
        assert shell(machine, "systemctl show -P MainPID shoald") not in (before, "0")
        assert shell(machine, f"{DOCKER} ps --format '{{{{.Names}}}}'") == "stays"

        shell(machine, "systemctl disable --now shoald.socket shoald.service; dpkg -i /srv/shoal.deb")
        assert state() == ["disabled", "disabled", "inactive", "inactive"]
        # Version 0.1.0 kept no record of its links.
        shell(machine, "rm /var/lib/systemd/deb-systemd-helper-enabled/shoald.*.dsh-also; dpkg -i /srv/shoal.deb")
        assert state() == ["disabled", "disabled", "inactive", "inactive"]

        shell(machine, "dpkg --purge shoal; dpkg -i /srv/shoal.deb")
        assert state() == ["enabled", "enabled", "active", "active"]
    finally:
        machine.power_off()


def test_the_package_survives_the_upgrade_from_debian_12_to_13(package: Path, tmp_path: Path) -> None:
    add_package(tmp_path, package)
    check_upgrade(tmp_path, "apt-get install -y /srv/shoal.deb", "/usr/lib/shoal/python")


def test_a_clone_survives_the_upgrade_from_debian_12_to_13(tmp_path: Path) -> None:
    check_upgrade(tmp_path, "cd /opt/shoal; script/bootstrap; .venv/bin/shoal install", "/opt/shoal/.python")


def check_upgrade(tmp_path: Path, install: str, prefix: str) -> None:
    with fresh.machine(tmp_path, "bookworm", "upgrade") as machine:
        shell(machine, f"apt-get update; apt-get install -y --no-install-recommends curl; {install}")
        body = '{"Image": "busybox", "Cmd": ["sleep", "1d"]}'
        shell(machine, f"{API} --json '{body}' http://shoal/containers/create?name=stays")
        shell(machine, f"{API} -X POST http://shoal/containers/stays/start")

        machine.write("/etc/apt/sources.list", f"deb {fresh.mirror()} trixie main\n")
        shell(machine, "apt-get update; apt-get full-upgrade -y --no-install-recommends")
        shell(
            machine,
            "apt-get autoremove -y '?and(?installed,?exact-name(python3.11-minimal))'; systemctl restart shoald",
        )

        assert shell(machine, "readlink /proc/$(systemctl show -P MainPID shoald)/exe") == f"{prefix}/bin/python3.15"
        assert '"Running":true' in shell(machine, f"{API} http://shoal/containers/stays/json")
        shell(machine, f"{API} -X POST http://shoal/containers/stays/restart?t=0")
        shell(machine, f"""{API} --json '{{"ListenAddr": "127.0.0.1"}}' http://shoal/swarm/init""")
