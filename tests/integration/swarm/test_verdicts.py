"""The search for changes of data and the checks of ports, with a real daemon and real files."""

import pytest

from tests.integration.shoald import running
from tests.support.deploy import Project

pytestmark = pytest.mark.root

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


@pytest.mark.parametrize(("address", "served", "closed"), [("127.0.0.1", 8095, 8096), ("0.0.0.0", 8093, 8094)])
def test_a_port_with_an_address_is_tried_too(api, tmp_path, address, served, closed):
    project = Project(api, tmp_path)
    ports = f'["{address}:{served}:80", "{address}:{closed}:81"]'
    project.write(
        {"compose.yaml": f"services: {{web: {{image: busybox, command: httpd -f, init: true, ports: {ports}}}}}"}
    )
    output = project.deploy(f"local{served}")
    assert (f"port {served}/tcp refuses" in output, f"port {closed}/tcp refuses" in output) == (False, True)


WITH_A_DECLARED_PORT = """
services:
  web:
    image: busybox
    init: true
    command: [nc, -ll, -p, "8000", -e, sh, -c, 'read request; echo "HTTP/1.0 $$STATUS X"; echo; sleep 0.1']
    environment: {STATUS: "${STATUS}"}
    ports: [{published: 8097, target: 8000, app_protocol: http}]
    deploy: {update_config: {monitor: 300ms, order: stop-first}, rollback_config: {monitor: 300ms}}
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
