"""Each earlier release stores data and makes its own backups. This release opens all of them."""

import shutil

import pytest

from daemon import VERSION
from lab import hosts, swarm
from lab.lab import running
from lab.paths import VENV_BIN
from tests.e2e.client import Docker
from tests.e2e.conftest import RUN
from tests.releases import RELEASES, V0_2_0, V0_3_0, V0_4_0, install, unpack
from tests.support.volumes import CREDENTIALS, docker
from tests.support.waiting import until

pytestmark = pytest.mark.timeout(900)
HOST = "m1"
SHOAL = [str(VENV_BIN / "shoal")]
WAIT = ("sh", "-c", "trap exit TERM; sleep 1d & wait")
SAVED_ROWS, ALL_ROWS = ["saved"], ["saved", "unsaved"]


class Site:
    """One host with the service `db`. Its backups and keys are in a directory outside the host."""

    def __init__(self, lab, directory):
        self.lab, self.directory = lab, directory
        self.docker = Docker(lab.socket(HOST))
        (directory / "volumes").mkdir()
        (directory / "site").mkdir()
        (directory / "backup.env").write_text(CREDENTIALS)
        (directory / "swarm.key").write_text("a long enough passphrase\n")
        self.swarm_backup = (f"--key-file={directory}/swarm.key", f"{directory}/swarm.backup")
        self.site_backup = (
            f"--repository={directory}/site",
            f"--credentials={directory}/backup.env",
            f"--key-file={directory}/site.key",
        )

    def run(self, *command):
        done = self.lab.run(HOST, *command, timeout_s=300)
        assert done.returncode == 0, done.stdout + done.stderr

    def run_in_task(self, script):
        container = until(lambda: self.docker.ok("ps", "-q", "--filter=name=db.1") or None, what="the task")
        return self.docker.ok("exec", container, "sh", "-c", script)

    def read_rows(self):
        return self.run_in_task("cat /data/rows").split()

    def check_service(self):
        until(lambda: self.docker.run("service", "inspect", "db").code == 0, what="the manager")
        service = self.docker.http("GET", "/v1.24/services/db").value["Spec"]
        assert service["Labels"]["team"] == "shop"
        assert service["TaskTemplate"]["ContainerSpec"]["Env"] == ["MODE=live"]
        assert service["TaskTemplate"]["ContainerSpec"]["Mounts"][0]["Source"] == "data"
        network = self.docker.http("GET", "/v1.24/networks/net").value
        assert network["IPAM"]["Config"][0]["Subnet"] == "10.44.0.0/24"

    def erase_host(self):
        self.lab.power_off(HOST)
        shutil.rmtree(hosts.host_lib(self.lab.name, HOST) / "shoal")
        self.lab.start(HOST)


# Release 0.3.1 stands for 0.3.0.
@pytest.mark.parametrize("release", [one for one in RELEASES if one != V0_3_0], ids=lambda release: release.commit)
def test_the_data_and_backups_of_an_earlier_release_open(tmp_path, release):
    (tree := tmp_path / "release").mkdir()
    old_program = unpack(release, tree)
    has_volume_backups, has_site_backups = release.level >= V0_2_0.level, release.level >= V0_4_0.level
    with running(f"{RUN}-earlier", managers=1, workers=0) as lab:
        install(lab, HOST, old_program)
        swarm.form(lab)
        site = Site(lab, tmp_path)
        assert site.docker.http("GET", "/v1.24/version").value["Version"] == release.version
        store_data(site, has_volume_backups)
        if has_volume_backups:
            site.run(*old_program, "volume", "backup", "db")
        site.run(*old_program, "backup", *site.swarm_backup)
        if has_site_backups:
            site.run(*old_program, "site", "set", *site.site_backup, "--yes")
            site.run(*old_program, "site", "backup")
        site.run_in_task("echo unsaved >>/data/rows")
        lab.stop(HOST)
        # This release may add snapshots of its own, which a restore would prefer.
        for repository in ("site", "volumes"):
            shutil.copytree(tmp_path / repository, tmp_path / "original" / repository)

        lab.start(HOST)
        check_data_root(site)

        lose_host(site)
        check_swarm_backup(site, has_volume_backups)

        if has_site_backups:
            lose_host(site)
            check_site_backup(site)


def store_data(site, has_volume_backups):
    site.docker.ok("run", "--name=stopped", "busybox", "sh", "-c", "echo logged; echo committed >/file")
    site.docker.ok("commit", "stopped", "own-image")
    site.docker.ok("network", "create", "--driver=overlay", "--subnet=10.44.0.0/24", "net")
    options = ["--name=db", "--label=team=shop", "--env=MODE=live", "--network=net", "--mount=src=data,dst=/data"]
    if has_volume_backups:
        docker(site.lab, HOST, "secret", "create", "backup", f"{site.directory}/backup.env")
        options += ["--label=shoal.backup=@yearly", "--label=shoal.backup.secret=backup"]
        options += [f"--label=shoal.backup.repository={site.directory}/volumes", "--label=shoal.volumes=stay"]
    site.docker.ok("service", "create", *options, "busybox", *WAIT)
    site.run_in_task("echo saved >/data/rows")


def lose_host(site):
    """Only the backups of the earlier release remain."""
    site.erase_host()
    for repository in ("site", "volumes"):
        shutil.rmtree(site.directory / repository)
        shutil.copytree(site.directory / "original" / repository, site.directory / repository)


def check_data_root(site):
    assert site.docker.http("GET", "/v1.24/version").value["Version"] == VERSION
    site.check_service()
    assert site.read_rows() == ALL_ROWS
    assert site.docker.ok("logs", "stopped") == "logged"
    assert site.docker.ok("run", "--rm", "own-image", "cat", "/file") == "committed"


def check_swarm_backup(site, has_volume_backups):
    site.lab.stop(HOST)
    site.run(*SHOAL, "restore", *site.swarm_backup)
    site.lab.start(HOST)
    swarm.wait_ready(site.lab, 1)
    site.check_service()
    if has_volume_backups:  # the repository's password is a secret from the swarm's backup
        site.run(*SHOAL, "volume", "restore", "--replace", "--yes", "db")
        assert site.read_rows() == SAVED_ROWS
    assert site.run_in_task("echo $MODE") == "live"


def check_site_backup(site):
    swarm.form(site.lab)
    site.run(*SHOAL, "site", "restore", *site.site_backup, "--take-over", "--yes")
    site.check_service()
    assert site.read_rows() == SAVED_ROWS
