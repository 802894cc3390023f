"""compose-test/provision makes a node of a machine that systemd runs, and the scenarios' ways to break it work there.

The machine has no network: Debian packages come from .tools/compose, and the locked wheels are downloaded for it."""

import hashlib
import subprocess
import sys
from collections.abc import Iterator
from pathlib import Path

import pytest

from lab.cluster.cluster import Done, docker, wait_answers
from lab.cluster.drivers import COMPOSE_TEST, VagrantCluster
from lab.paths import ROOT, TOOLS
from tests.integration.systemd import PROGRAM, Machine
from tests.support.waiting import DEADLINE_S, until

PACKAGES = TOOLS / "compose/debs"
WHEELS = "/srv/wheels"
PATH = "PATH=/usr/local/sbin:/usr/local/bin:/usr/sbin:/usr/bin:/sbin:/bin"
NOT_SYNCED = (".git", ".venv", ".python", ".tools", "*.egg-info", "__pycache__")

pytestmark = [
    pytest.mark.root,
    pytest.mark.skipif(not PROGRAM.exists(), reason="this machine has no systemd"),
    pytest.mark.skipif(not PACKAGES.exists(), reason="no packages in .tools/compose: run script/bootstrap --test"),
]


class OneMachine(VagrantCluster):
    """A single node, which is reached without Vagrant."""

    managers, workers = ("m1",), ()

    def __init__(self, machine: Machine) -> None:
        self._machine = machine

    def run(self, host: str, *argv: str, timeout_s: float = DEADLINE_S) -> Done:
        return self._machine.ask("env", PATH, "DOCKER_HOST=unix:///run/shoal/shoal.sock", *argv, timeout_s=timeout_s)


def index_of(packages: Path) -> str:
    """What apt reads of a directory of packages."""
    found = []
    for package in sorted(packages.glob("*.deb")):
        about = subprocess.run(["dpkg-deb", "-f", package], check=True, capture_output=True, text=True).stdout
        digest = hashlib.sha256(package.read_bytes()).hexdigest()
        found.append(f"{about.strip()}\nFilename: ./{package.name}\nSize: {package.stat().st_size}\nSHA256: {digest}\n")
    return "\n".join(found)


@pytest.fixture(scope="module")
def machine(tmp_path_factory: pytest.TempPathFactory) -> Iterator[Machine]:
    """As Vagrant leaves it: the repository is in /srv/shoal, without what git ignores."""
    disk = tmp_path_factory.mktemp("machine") / "disk"
    locks = ["-r", "requirements/build.txt", "-r", "requirements/run.txt"]
    download = [sys.executable, "-m", "pip", "download", "-q", "--only-binary=:all:"]
    subprocess.run([*download, *locks, "-d", f"{disk}/up{WHEELS}"], cwd=ROOT, check=True)
    machine = Machine(disk)
    try:
        machine.power_on()
        machine.run("rm", "-f", "/usr/local/bin/docker", "/usr/bin/docker")  # it has to bring its own
        synced = " ".join(f"--exclude='{name}'" for name in NOT_SYNCED)
        machine.run("sh", "-c", f"mkdir -p /srv/shoal && tar -C {ROOT} {synced} -c . | tar -C /srv/shoal -x")
        machine.run("sh", "-c", f"mkdir /srv/packages && cp {PACKAGES}/*.deb /srv/packages")
        machine.write("/srv/packages/Packages", index_of(PACKAGES))
        machine.write("/srv/apt.list", "deb [trusted=yes] file:/srv/packages ./\n")
        machine.write("/srv/apt.conf", 'Dir::Etc::sourcelist "/srv/apt.list";\nDir::Etc::sourceparts "/dev/null";\n')
        yield machine
    finally:
        machine.power_off()


def provision(machine: Machine) -> None:
    python = Path(sys.executable).resolve()  # the machine reaches no conda-forge
    here = ("APT_CONFIG=/srv/apt.conf", "PIP_NO_INDEX=1", f"PIP_FIND_LINKS={WHEELS}", f"PYTHON={python}")
    machine.run("env", PATH, "HOME=/root", *here, f"/srv/shoal/{COMPOSE_TEST.name}/provision", timeout_s=200)


def test_a_provisioned_machine_is_a_node_that_scenarios_can_break(machine: Machine) -> None:
    provision(machine)
    cluster = OneMachine(machine)
    docker(cluster, "m1", "swarm", "init", "--advertise-addr", "127.0.0.1")
    docker(cluster, "m1", "run", "-d", "--name", "stays", "busybox", "sleep", "1000")

    cluster.kill("m1")
    assert cluster.run("m1", "docker", "ps").returncode != 0, "neither systemd nor a client starts it again"
    cluster.start("m1")
    wait_answers(cluster, "m1")
    assert docker(cluster, "m1", "ps", "--format", "{{.Names}}") == "stays\n"

    assert cluster.run("m1", "nft", "add table inet cut").returncode == 0
    cluster.heal("m1")

    provision(machine)  # as `vagrant provision` after a change
    assert docker(cluster, "m1", "ps", "--format", "{{.Names}}") == "stays\n"

    machine.power_off()
    machine.power_on()
    wait_answers(cluster, "m1")
    # The API is up before the manager, and the state is "pending" until then.
    state = ("info", "--format", "{{.Swarm.LocalNodeState}}")
    until(lambda: docker(cluster, "m1", *state) == "active\n", what="the node to be in its swarm again")
