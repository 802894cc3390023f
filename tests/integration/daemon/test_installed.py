"""An installed wheel, with no checkout on its path, runs each kind of child process and finds each data file."""

import json
import os
import signal
import subprocess
import sys
import sysconfig
import tarfile
from io import BytesIO
from pathlib import Path

import pytest

from daemon import source
from tests.integration.daemon.helperprocesses import PAGE_FLAGS, run, use_helper_processes
from tests.integration.shoald import running
from tests.support.deploy import Project, docker_with_compose
from tests.support.doctor import inside
from tests.support.waiting import DEADLINE_S, until
from tests.support.web_ui import CHANGE_STACK, key_link
from tests.wirenames.source import PACKAGES

pytestmark = pytest.mark.root

WITH_A_JOB = """
services:
  api:
    image: busybox
    init: true
    command: [sh, -c, "echo version $$VERSION; sleep 1d"]
    environment: {VERSION: "${VERSION}"}
    deploy: {update_config: {monitor: 300ms}, rollback_config: {monitor: 300ms}}
  migrate:
    image: busybox
    command: [sh, -c, "[ ${VERSION} = 1 ] || { until [ -e /end ]; do sleep 0.1; done; exit 1; }"]
    restart: "no"
    deploy: {mode: replicated-job}
    depends_on: [api]
"""
WITH_DATA = """
services:
  db:
    image: busybox
    init: true
    command: [sh, -c, "echo row >>/data/rows; exec httpd -f"]
    healthcheck: {test: "test -e /data/rows", interval: 1s}
    volumes: ["data:/data"]
    deploy: {update_config: {monitor: 300ms}}
volumes: {data: }
"""


@pytest.fixture(scope="module")
def venv(tmp_path_factory):
    """It gets the checkout's libraries, but not the hook by which the checkout's environment finds Shoal."""
    directory = tmp_path_factory.mktemp("installed")
    (directory / "source").mkdir()
    subprocess.run(["tar", "-xzC", directory / "source"], input=source.build_archive(), check=True)
    pip = (sys.executable, "-m", "pip", "--quiet", "--disable-pip-version-check")
    run(*pip, "wheel", "--no-deps", "--no-index", "--no-build-isolation", "-w", directory, directory / "source")
    run(sys.executable, "-m", "venv", "--without-pip", venv := directory / "venv")
    run(*pip, "--python", venv / "bin/python", "install", "--no-deps", "--no-index", *directory.glob("*.whl"))
    (site,) = venv.glob("lib/*/site-packages")
    (site / "libraries.pth").write_text(sysconfig.get_path("purelib"))
    return venv


@pytest.fixture(scope="module")
def api(venv):
    with docker_with_compose() as programs, pytest.MonkeyPatch.context() as patch:
        patch.setenv("PATH", f"{programs}:{os.environ['PATH']}")
        with running(*PAGE_FLAGS, program=venv / "bin/shoald", checkout=Path("/")) as found:
            found.ok("POST", "/swarm/init", {"AdvertiseAddr": "127.0.0.1", "ListenAddr": "127.0.0.1"})
            yield found.at("1.44")


@pytest.fixture
def project(api, venv, tmp_path):
    """It has packages with the names of Shoal's, on its PYTHONPATH."""
    project = Project(api, tmp_path)
    project.program = str(venv / "bin/shoal")
    project.write({f"{name}/__init__.py": "raise SystemExit('the project has run')" for name in PACKAGES})
    project.environment["PYTHONPATH"] = "."
    return project


def test_it_has_every_file_below_one_name(venv):
    (site,) = venv.glob("lib/*/site-packages")
    assert {path.name.partition("-")[0] for path in site.iterdir()} == {"shoal", "libraries.pth"}
    with tarfile.open(fileobj=BytesIO(source.build_archive())) as archive:
        files = [name for name in archive.getnames() if name.partition("/")[0] in PACKAGES]
    assert "worker/engine/runtime/seccomp.json" in files
    assert [name for name in files if not (site / "shoal" / name).exists()] == []
    assert source.is_complete(site / "shoal"), "shoal node add builds the package from it"
    found = subprocess.run([venv / "bin/python", "-I", "-c", "import api"], capture_output=True, text=True)
    assert "No module named 'api'" in found.stderr


def test_the_helper_processes_of_containers_and_networks(api, venv):
    use_helper_processes(api, [venv / "bin/shoal"], Path("/"))


def test_the_leader_restores_an_interrupted_deployment(api, project):
    project.write({"compose.yaml": WITH_A_JOB})
    project.environment["VERSION"] = "1"
    project.deploy("jobs")
    assert "version 1" in project.command("logs", "jobs", "--grep", "vers.on")
    command, environment = [project.program, "deploy", "--atomic", "jobs"], project.environment | {"VERSION": "2"}
    with subprocess.Popen(command, cwd=project.directory, env=environment, stderr=subprocess.PIPE, text=True) as client:
        job = until(lambda: project.docker("ps", "-qf", "name=jobs_migrate").strip() or None, what="the job")
        client.send_signal(signal.SIGTERM)
        assert "The leader checks them" in client.communicate(timeout=DEADLINE_S)[1]
    project.docker("exec", "-d", job, "touch", "/end")

    def find_verdict():
        revision = json.loads(project.shoald("history", "--json", "jobs").stdout)[-1]
        assert not revision["CheckFailed"], project.command("status", "--all")
        return revision if revision["JudgedByLeader"] else None

    revision = until(find_verdict, what="the leader's verdict")
    assert revision["Result"] == "reverted", "\n".join(revision["Failure"]["Reason"])
    assert api.ok("GET", "/services/jobs_api")["Spec"]["TaskTemplate"]["ContainerSpec"]["Env"] == ["VERSION=1"]
    assert "jobs_migrate: failed" in project.command("history", "jobs", "2")


def test_the_web_ui_deploys_rolls_back_and_removes(api):
    def change(verb, hostname=""):
        text = f"services: {{web: {{image: busybox, hostname: {hostname}, deploy: {{replicas: 0}}}}}}"
        return run(*inside(api), sys.executable, "-I", "-c", CHANGE_STACK, key_link(api), verb, text)

    assert "shop is deployed" in change("deploy", "first")
    assert "shop is deployed" in change("deploy", "second")
    assert "shop is back at revision 1" in change("rollback")
    assert change("remove").strip() == ""
    assert api("GET", "/services/shop_web").status == 404


def test_the_programs_that_copy_and_back_up_a_running_volume(api, project, tmp_path):
    project.write({"compose.yaml": WITH_DATA, "backup.env": "RESTIC_PASSWORD=secret"})
    project.deploy("rows")
    (repository := tmp_path / "repository").mkdir()
    backup = ("volume", "backup", "rows", "--volume", "rows_data", "--credentials", "backup.env", "--repository")
    project.command(*backup, str(repository))
    restore = ("volume", "restore", "rows", "--to", "again", "--credentials", "backup.env", "--yes")
    project.command(*restore, "--repository", str(repository))
    assert project.docker("run", "--rm", "-vagain:/data", "busybox", "cat", "/data/rows") == "row\n"
    # Only the program that stands in for ssh in restic's sandbox can make the daemon try this port.
    assert "Connection refused" in project.command(*backup, "sftp://nobody@127.0.0.1:1//backups", status=1)
