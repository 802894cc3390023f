"""The leader's program and the search for changes of data, with a real daemon and real files."""

from __future__ import annotations

import json
import signal
import subprocess

import pytest

from tests.integration.shoald import running
from tests.support.deploy import SHOALD, Project
from tests.support.waiting import DEADLINE_S, until

pytestmark = pytest.mark.root

WITH_A_JOB = """
services:
  api:
    image: busybox
    init: true
    command: sleep 1d
    environment: {VERSION: "${VERSION}"}
    deploy: {update_config: {monitor: 300ms}}
  migrate:
    image: busybox
    command: [sh, -c, "[ ${VERSION} = 1 ] || { until [ -e /end ]; do sleep 0.1; done; exit 1; }"]
    restart: "no"
    deploy: {mode: replicated-job}
    depends_on: [api]
"""
WITH_DATA = """
services:
  app:
    image: busybox
    init: true
    command:
      - sh
      - -c
      - "httpd; for i in $$(seq ${WRITES}); do date >>/data/${FILE}; sleep 0.2; done; touch /ready; exec sleep 1d"
    volumes: ["data:/data"]
    healthcheck: {test: "test -e /ready", interval: 1s, retries: 2}
    deploy: {update_config: {monitor: 300ms}, rollback_config: {monitor: 300ms}}
volumes: {data: }
"""


@pytest.fixture(scope="module")
def api():
    with running() as found:
        found.ok("POST", "/swarm/init", {"AdvertiseAddr": "127.0.0.1", "ListenAddr": "127.0.0.1"})
        yield found.at("1.44")


def test_the_leader_restores_an_atomic_deployment_of_a_cancelled_job(api, tmp_path):
    project = Project(api, tmp_path)
    project.write({"compose.yaml": WITH_A_JOB})
    project.environment["VERSION"] = "1"
    project.deploy("jobs")
    command, environment = [SHOALD, "deploy", "--atomic", "jobs"], project.environment | {"VERSION": "2"}
    with subprocess.Popen(command, cwd=project.directory, env=environment, stderr=subprocess.PIPE, text=True) as client:
        job = until(lambda: project.docker("ps", "-qf", "name=jobs_migrate").strip() or None, what="the job")
        client.send_signal(signal.SIGTERM)
        assert "The leader checks them" in client.communicate(timeout=DEADLINE_S)[1]
    project.docker("exec", "-d", job, "touch", "/end")

    def find_verdict():
        revision = json.loads(project.shoald("history", "--json", "jobs").stdout)[-1]
        return revision if revision["JudgedByLeader"] else None

    revision = until(find_verdict, what="the leader's verdict")
    assert revision["Result"] == "reverted", "\n".join(revision["Failure"]["Reason"])
    assert api.ok("GET", "/services/jobs_api")["Spec"]["TaskTemplate"]["ContainerSpec"]["Env"] == ["VERSION=1"]
    assert "jobs_migrate: failed" in project.command("history", "jobs", "2")


def test_a_migration_with_an_open_port_finishes_and_a_version_that_only_logs_does_not(api, tmp_path):
    project = Project(api, tmp_path)
    project.write({"compose.yaml": WITH_DATA})
    project.environment |= {"WRITES": "0", "FILE": "table"}
    project.deploy("data")
    project.environment["WRITES"] = "40"
    assert "the program is changing its data" in project.deploy("data")
    assert len(project.docker("run", "--rm", "-vdata_data:/data", "busybox", "cat", "/data/table").splitlines()) == 40
    project.environment |= {"WRITES": "100000", "FILE": "app.log"}
    assert "failed, rolled back" in project.deploy("data", status=1)


def test_a_port_on_localhost_is_tried_too(api, tmp_path):
    project = Project(api, tmp_path)
    ports = '["127.0.0.1:8095:80", "127.0.0.1:8096:81"]'
    project.write(
        {"compose.yaml": f"services: {{web: {{image: busybox, command: httpd -f, init: true, ports: {ports}}}}}"}
    )
    output = project.deploy("local")
    assert ("port 8095/tcp refuses" in output, "port 8096/tcp refuses" in output) == (False, True)


WITH_A_DECLARED_PORT = """
services:
  web:
    image: busybox
    init: true
    command: [nc, -ll, -p, "8000", -e, sh, -c, 'read request; echo "HTTP/1.0 $$STATUS X"; echo; sleep 0.1']
    environment: {STATUS: "${STATUS}"}
    ports: [{published: 8097, target: 8000, app_protocol: http}]
    deploy: {update_config: {monitor: 300ms}, rollback_config: {monitor: 300ms}}
"""


def test_a_change_without_the_compose_file_still_knows_the_http_ports(api, tmp_path):
    project = Project(api, tmp_path)
    project.write({"compose.yaml": WITH_A_DECLARED_PORT, ".env": "STATUS=200\n"})
    assert "port 8097 will be open on every node" in project.deploy("declared")
    project.command("env", "import", "--stack=declared")
    (project.directory / "compose.yaml").unlink()
    output = project.command("env", "set", "--stack=declared", "STATUS=500", status=1)
    assert "port 8097/tcp worked before it" in output
    assert "the earlier STATUS is stored again" in output
