"""Other people's Compose files deploy from another machine, and the commands that a refusal prints work."""

import re
import subprocess

import pytest

from tests.integration.swarm import test_deploy_history
from tests.integration.swarm.test_deploy_data import write_file
from tests.support.deploy import SHOAL

pytestmark = pytest.mark.root
api, project = test_deploy_history.api, test_deploy_history.project
REMOTE = "--no-project-mounts"


def run_printed(project, command):
    script = f'shoal() {{ {SHOAL} "$@"; }}; {command}'
    options = {"cwd": project.directory, "env": project.environment, "capture_output": True, "timeout": 120}
    done = subprocess.run(["bash", "-o", "pipefail", "-c", script], check=False, stdin=subprocess.DEVNULL, **options)
    assert done.returncode == 0, done


def test_a_missing_directory_becomes_a_volume_and_stays_one(project):
    write_file(project, db={"volumes": ["./data:/db", "./conf:/conf:ro"]}, web={"volumes": ["./data/up/new:/up"]})
    project.replace("compose.yaml", '{"services"', '{"version": "3", "services"')
    output = project.deploy(REMOTE, "far")
    assert output.count("keep ./data in the volume far_data-3a6eb0, which starts empty") == 1
    assert "obsolete" not in output
    project.run("far_web", "--", "touch", "/up/picture")
    assert project.run("far_db", "--", "find", "/db", "/conf", "-type", "f") == "/db/up/new/picture\n"

    project.write({"data/local": "row\n"})
    output = project.deploy("far")
    assert "update service" not in output
    run_printed(project, re.search(r"in that volume, run (.*)", output)[1])
    assert project.run("far_db", "--", "cat", "/db/local") == "row\n"


def test_a_container_of_compose_keeps_the_refusal(project):
    write_file(project, db={"volumes": ["./data:/db"]})
    project.docker("create", "--name=moved-db-1", "--label=com.docker.compose.project=moved", "busybox")
    assert "has containers of the Compose project moved" in project.deploy(REMOTE, "--dry-run", "moved", status=1)
    project.docker("rm", "moved-db-1")
    assert "which starts empty" in project.deploy(REMOTE, "--dry-run", "moved")


def test_the_printed_commands_give_an_unnamed_volume_a_name_with_its_data(project):
    write_file(project, db={"volumes": ["/data"]})
    project.deploy("named")
    project.run("named_db", "--", "sh", "-c", "echo row > /data/row; chown -R 70:70 /data; chmod 700 /data")
    write_file(project, db={"volumes": ["data:/data"]})
    lines = project.deploy("named", status=1).partition("Stop if a command fails:\n")[2].splitlines()
    stop, copy, again, start, *_ = lines
    assert again == "Then deploy again, and run:"
    run_printed(project, f"{stop} && {copy} && shoal deploy named && {start}")
    script = "cat /data/row; stat -c '%u %a' /data"
    assert project.command("exec", "named_db", "--", "sh", "-c", script) == "row\n70 700\n"
    assert "nothing would change" in project.deploy("--dry-run", "named")


def test_a_new_service_that_exits_with_0_is_reported_before_the_verdict(project):
    quick = {"restart_policy": {"delay": "500ms"}, "update_config": {"monitor": "5s"}}
    write_file(project, seed={"command": "true", "ports": ["8096:80"], "deploy": quick})
    output = project.deploy("once", status=1)
    assert (
        'warning: once_seed: exited with 0, and is restarted. If it should run only once, set restart: "no"' in output
    )


def test_a_check_that_needs_a_dependent_service_is_explained(project):
    check = {"test": "test -e /certificate", "interval": "200ms", "start_period": "1h"}
    proxy = {"command": "httpd -f", "ports": ["8097:80"], "healthcheck": check}
    write_file(project, proxy=proxy, acme={"depends_on": ["proxy"]})
    output = project.deploy("--timeout=6", "circle", status=1)
    assert "it gets no connections until it is healthy" in output
    assert "circle_acme waits until it is healthy" in output


def test_removing_a_second_writer_is_no_outage(project):
    shared = {"volumes": ["data:/data"]}
    write_file(project, web=shared, worker=shared)
    project.deploy("fewer")
    write_file(project, web=shared)
    assert "Expect an outage" not in project.deploy("--prune", "--dry-run", "fewer")
