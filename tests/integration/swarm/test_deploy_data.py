"""`shoal deploy`, `rollback`, `run` and `volume backup` keep a service's data, across releases."""

import json
import shutil
import subprocess
import sys
from pathlib import Path

import pytest

from api.types.volumelocations import LOCATION_LABEL
from lab.paths import ROOT
from tests.integration.shoald import running
from tests.integration.swarm import test_deploy_history
from tests.releases import V0_2_0, V0_3_1, unpack
from tests.support import earlierclients
from tests.support.waiting import until

pytestmark = pytest.mark.root
project = test_deploy_history.project


@pytest.fixture(scope="module")
def api():
    with running(before=earlierclients.START, checkout=ROOT) as found:
        found.ok("POST", "/swarm/init", {"AdvertiseAddr": "127.0.0.1", "ListenAddr": "127.0.0.1"})
        yield found.at("1.44")


def write_file(project, **services):
    base = {"image": "busybox", "command": "sleep 1d", "stop_signal": "KILL"}
    quick = {"update_config": {"monitor": "1ms"}, "rollback_config": {"monitor": "1ms"}}
    services = {name: base | keys | {"deploy": quick | keys.get("deploy", {})} for name, keys in services.items()}
    project.write({"compose.yaml": json.dumps({"services": services, "volumes": {"data": {}}})})


def deploy_with(release, project, tmp_path, stack):
    (tree := tmp_path / release.version).mkdir()
    command = [*unpack(release, tree), "deploy", stack]
    done = subprocess.run(command, cwd=project.directory, env=project.environment, capture_output=True, check=False)
    assert done.returncode == 0, done.stderr


def containers(project, name):
    return sorted(project.docker("ps", "-qf", f"name={name}").split())


def test_the_constraints_of_the_last_release_become_a_location_without_a_restart(api, project, tmp_path):
    write_file(project, web={"volumes": ["data:/data"]}, worker={"volumes": ["data:/data"]})
    deploy_with(V0_3_1, project, tmp_path, "old")
    before = containers(project, "old_")
    assert "node.id==" in json.dumps(api.ok("GET", "/services/old_web")["Spec"])
    project.deploy("old")
    spec = api.ok("GET", "/services/old_web")["Spec"]
    assert spec["Labels"][LOCATION_LABEL] == "old_data"
    assert "node.id==" not in json.dumps(spec)
    assert "nothing would change" in project.deploy("--dry-run", "old")
    project.command("rollback", "old", "1")
    assert containers(project, "old_") == before


def test_an_empty_volume_of_an_older_client_does_not_replace_the_data(project, tmp_path):
    write_file(project, app={"volumes": ["/data"]})
    project.deploy("undone")
    project.run("undone_app", "--", "touch", "/data/row")
    deploy_with(V0_2_0, project, tmp_path, "undone")
    assert "its data is in volume undone_app_data-" in project.deploy("undone", status=1)


def test_a_renamed_volume_is_refused_also_after_its_service_was_removed(project):
    write_file(project, db={"volumes": ["data:/data"]})
    project.deploy("gone")
    project.run("gone_db", "--", "touch", "/data/row")
    project.docker("service", "rm", "gone_db")
    project.replace("compose.yaml", '"data": {}', '"data": {"name": "other"}')
    assert "its data is in volume gone_data, but it would mount volume other" in project.deploy("gone", status=1)


def test_a_mistyped_volume_can_be_corrected_until_it_has_data(api, project):
    def deploy(volume, status=0):
        write_file(project, db={"volumes": ["data:/data"]})
        project.replace("compose.yaml", '"data": {}', f'"data": {{"name": "{volume}"}}')
        return project.deploy("corrected", status=status)

    def is_recorded(volume):
        return any(row["Name"] == volume and row["Current"] for row in api.ok("GET", "/swarm/volumes")["Volumes"])

    for volume in ("right", "wrong", "right"):
        deploy(volume)
        until(lambda volume=volume: is_recorded(volume), what=f"the record of {volume}")
    project.run("corrected_db", "--", "touch", "/data/row")
    assert "lacks what was written since" in deploy("wrong", status=1)


def test_a_rollback_removes_a_service_before_its_directory_is_used_under_another_name(project, tmp_path_factory):
    directory = tmp_path_factory.mktemp("data")
    (directory / "row").touch()
    (link := tmp_path_factory.mktemp("links") / "data").symlink_to(directory)
    write_file(project, db={"volumes": [f"{directory}:/data"]})
    project.deploy("link")
    write_file(project, pg={"volumes": [f"{link}:/data"]})
    assert "link_db is not in the file, and still writes" in project.deploy("link", status=1)
    project.deploy("--prune", "link")
    plan = project.command("rollback", "link")
    assert plan.index("remove service link_pg") < plan.index("create service link_db")


def test_a_mistyped_stack_name_starts_no_second_server_on_a_directory(project):
    write_file(project, db={"volumes": ["./data:/data"]})
    project.deploy("typo")
    assert "use the stack name typo." in project.deploy("tpyo", status=1)
    write_file(project, db={"volumes": ["./data:/data"], "deploy": {"labels": {"shoal.share-volumes": "true"}}})
    project.deploy("tpyo")


def test_a_checkout_with_only_a_placeholder_does_not_replace_the_data(project):
    for name in ("first/.gitkeep", "first/row", "second/.gitkeep", "second/uploads/.gitignore"):
        (project.directory / name).parent.mkdir(exist_ok=True)
        (project.directory / name).touch()
    write_file(project, db={"volumes": ["./first:/data"]})
    project.deploy("keep")
    write_file(project, db={"volumes": ["./second:/data"]})
    assert "second, which is empty" in project.deploy("keep", status=1)
    (project.directory / "second/row").touch()
    assert "/first -> " in project.deploy("keep")


def test_a_restored_stack_is_not_said_to_continue(project):
    write_file(project, db={"volumes": ["data:/data"]})
    project.deploy("late")
    write_file(
        project,
        pg={
            "volumes": ["data:/data"],
            "healthcheck": {"test": ["CMD", "false"], "interval": "1h", "start_period": "1h"},
        },
    )
    report = project.deploy("--prune", "--atomic", "--timeout=8", "late", status=1)
    assert "late was restored" in report
    assert "continues in the background" not in report


def test_a_second_server_cannot_write_to_the_data(project):
    write_file(
        project,
        db={
            "volumes": ["data:/data"],
            "entrypoint": ["sh", "-c"],
            "command": ["touch /data/pid && sleep $${T:-1d}"],
            "deploy": {"labels": {"shoal.volumes": "move"}},
        },
    )
    project.deploy("live")
    assert "Read-only file system" in project.command("run", "-eT=0", "live_db", status=1)
    project.command("run", "-eT=0", "--write", "live_db")
    assert "can write to /data" in project.command("run", "live_db", "--", "touch /data/import")


def test_a_rollback_to_a_build_that_no_node_has_is_refused(project):
    write_file(project, app={"build": ".", "image": "lost-app"})
    images = []
    for version in "12":
        project.write({"Dockerfile": f"FROM busybox\nENV VERSION={version}\n"})
        project.deploy("lost")
        images.append(project.docker("image", "inspect", "-f", "{{.Id}}", "lost-app").strip())
    project.command("rollback", "--dry-run", "lost")
    project.docker("container", "prune", "-f")
    project.docker("rmi", "-f", images[0])
    before = containers(project, "lost_")
    assert f"no node that is up has its image {images[0]}" in project.command("rollback", "lost", status=1)
    assert containers(project, "lost_") == before


def test_a_backup_reports_its_own_run_after_a_replica_was_removed(project, tmp_path):
    (repository := tmp_path / "repository").mkdir()
    (tmp_path / "backup.env").write_text("RESTIC_PASSWORD=secret\n")
    project.docker("secret", "create", "backup", str(tmp_path / "backup.env"))
    labels = {"shoal.backup": "@yearly", "shoal.backup.repository": str(repository), "shoal.backup.secret": "backup"}
    labels["shoal.share-volumes"] = "true"
    shared = {"volumes": ["data:/data"]}
    write_file(project, api=shared, web=shared | {"deploy": {"replicas": 2, "labels": labels}})
    project.deploy("bk")
    assert project.command("volume", "backup", "bk_web").count("made snapshot") == 2
    project.docker("service", "scale", "-d", "bk_web=1")
    until(lambda: len(containers(project, "bk_web")) == 1 or None, what="one replica")
    (line,) = project.command("volume", "backup", "bk_web").splitlines()[:1]
    assert "of bk_web.1;" in line
    assert line.split()[2] in project.command("volume", "backups", "bk_web")
    assert "restored snapshot" in project.command("volume", "restore", "bk_web"), "the only slot is the default"
    shutil.rmtree(repository)
    assert "the backup of bk_web.1 failed" in project.command("volume", "backup", "bk_web", status=1)


@pytest.fixture
def empty_registry(project):
    """Its address, in the network namespace of the test's daemon."""
    script = "mkdir -p /www/v2; touch /www/v2/index.html; httpd -p 127.0.0.1:5077 -h /www; touch /up; exec sleep 1d"
    project.docker("run", "-d", "--name", "registry", "--network", "host", "busybox", "sh", "-c", script)
    project.docker("exec", "registry", "sh", "-c", "until [ -e /up ]; do sleep 0.1; done")
    yield "127.0.0.1:5077"
    project.docker("rm", "-f", "registry")


def test_a_renamed_service_returns_if_its_successor_cannot_get_its_image(project, empty_registry):
    project.docker("kill", "registry")  # so the plan cannot know
    write_file(project, db={"volumes": ["data:/data"]}, other={})
    project.deploy("pull")
    project.run("pull_db", "--", "touch", "/data/row")
    successor = {"volumes": ["data:/data"], "image": f"{empty_registry}/app"}
    write_file(project, other={"environment": {"VERSION": "2"}}, pg=successor)
    assert "pull_pg: cannot read the VOLUME paths" in project.deploy("--prune", "pull", status=1)
    assert "pull_db was restored" in project.deploy("--prune", "pull", "--allow-empty-volumes", status=1)
    assert project.docker("service", "ls", "-q", "--filter=name=pull_pg") == ""
    assert "VERSION=2" in project.docker("service", "inspect", "--format={{json .Spec}}", "pull_other")
    assert containers(project, "pull_db")
    project.run("pull_db", "--", "test", "-e", "/data/row")


def test_a_rename_to_an_image_that_does_not_exist_removes_nothing(project, empty_registry):
    write_file(project, db={"volumes": ["data:/data"]})
    project.deploy("absent")
    before = containers(project, "absent_db")
    write_file(project, pg={"volumes": ["data:/data"], "image": f"{empty_registry}/app:typo"})
    assert "replaces absent_db, but no node can get" in project.deploy("--prune", "absent", status=1)
    assert containers(project, "absent_db") == before


def test_a_task_does_not_start_without_the_directory_that_had_its_files(project):
    data = project.directory / "data"
    write_file(project, db={"volumes": ["./data:/data"], "deploy": {"restart_policy": {"delay": "100ms"}}})
    project.deploy("lost")
    project.run("lost_db", "--", "touch", "/data/row")
    project.command("restart", "lost_db")
    data.rename(project.directory / "elsewhere")
    project.docker("kill", *containers(project, "lost_db"))
    flag = f"--allow-empty-volumes={data}"
    until(lambda: flag in project.command("alerts"), what="the fault")
    assert not data.exists()
    output = project.deploy("lost", flag)
    assert containers(project, "lost_db"), output


WRITER = """
import sqlite3, time
database = sqlite3.connect("/app.db", autocommit=True)
database.executescript("PRAGMA journal_mode=wal; CREATE TABLE IF NOT EXISTS starts (n); INSERT INTO starts VALUES (1)")
print("start", *database.execute("SELECT count(*) FROM starts").fetchone(), flush=True)
time.sleep(86400)
"""


def test_a_single_sqlite_file_keeps_the_rows_in_the_journal_of_a_killed_task(project):
    python = Path(sys.executable).resolve()
    (project.directory / "app.db").touch()
    programs = [f"{path}:{path}:ro" for path in {"/usr", "/lib", "/lib64", str(python.parents[1])}]
    write_file(project, db={"command": [str(python), "-Ic", WRITER], "volumes": ["./app.db:/app.db", *programs]})
    project.deploy("journal")
    until(lambda: "start 1" in project.command("logs", "journal_db"), what="the first row")
    project.command("restart", "journal_db")
    until(lambda: project.command("logs", "journal_db").count("start ") == 2, what="the second row")
    assert "start 2" in project.command("logs", "journal_db"), "the first task's row is lost"
