"""What a deployment looks at on a real host: the ports of its tasks and of other programs, and Compose's variables."""

import subprocess

import pytest

from tests.integration.swarm.test_deploy import SLEEPER, api, project

__all__ = ["api", "project"]
pytestmark = pytest.mark.root

SITE = """
services:
  web:
    image: busybox
    init: true
    restart: always
    command: [httpd, -f, -p, "${LISTEN}", -h, /etc]
    healthcheck: {test: [CMD, pidof, httpd], interval: 1s}
    ports: ["8098:80"]
    deploy:
      update_config: {monitor: 300ms}
      labels: {shoal.http.host: shop.test, shoal.http.port: "80", shoal.http.path: /, shoal.http.tls: internal}
"""
LATE_FAILURES = """
services:
  web:
    image: busybox
    init: true
    restart: always
    command:
      - sh
      - -c
      - |
        nc -ll -p 80 -e sh -c 'read request; echo "HTTP/1.0 ${STATUS:-200} X"; echo; sleep 0.1' &
        sleep ${LIFE:-1000}
        exit 1
    healthcheck: {test: [CMD, pidof, nc], interval: 6s}
    deploy:
      update_config: {monitor: 300ms, order: "${ORDER:-start-first}"}
      labels:
        shoal.http.host: shop.test
        shoal.http.port: "80"
        shoal.http.tls: "off"
        shoal.http.route.debug.host: debug.shop.test
        shoal.http.route.debug.port: "9229"
"""


def running(project):
    return project.docker("ps", "-q", "--filter=name=s_web").split()


def test_a_version_that_listens_on_loopback_does_not_replace_the_site(project):
    project.write({"compose.yaml": SITE})
    project.environment["LISTEN"] = "80"
    done = project.shoald("deploy", "s")
    assert b"warning" not in done.stderr
    *_, port, url, last = [" ".join(line.split()) for line in done.stdout.decode().splitlines()]
    assert url.startswith("https://shop.test 404 Not Found, certificate valid until 20")
    assert (port, last) == ("s_web port 8098/tcp on every node", "s is deployed")
    serving = running(project)
    project.environment["LISTEN"] = "127.0.0.1:80"
    printed = project.deploy("s", "--timeout=6", status=1)
    assert "s_web: rolled back" in printed
    assert "the program listens on 127.0.0.1:80. Let it listen on 0.0.0.0:80" in printed
    assert serving[0] in running(project)


def test_the_end_of_maintenance_fails_if_no_task_accepts_connections(project):
    project.write({"compose.yaml": SITE.replace("shoal.http.path: /", "shoal.http.maintenance: 'true'")})
    project.environment["LISTEN"] = "127.0.0.1:80"
    assert "port 8098/tcp refuses connections" in project.deploy("s")
    project.write({"compose.yaml": SITE})
    printed = project.deploy("s", "--timeout=8", status=1)
    assert "no task accepts connections to port 80" in printed
    assert "s is live but broken" in printed


def test_deploy_reports_mistakes_that_the_file_and_the_host_show(project):
    variables = "    environment: {URL: 'pg://u:${PASSWORD}@db', AGAIN: '${PASSWORD}'}\n    cpu_shares: 2${UNSET}\n"
    project.write({"compose.yaml": SLEEPER + variables, ".env": "PASSWORD=x\n"})
    assert "cpu_shares: has no effect" in project.deploy("s", "--allow-unset=UNSET")
    assert "cpu_shares" not in project.deploy("s")

    for name in ("app", "s_app"):
        assert "run shoal deploy s app" in project.deploy(name, status=1)

    (project.directory / ".env").unlink()
    printed = project.deploy("s", status=1)
    assert "PASSWORD came from .env, which is now missing or empty" in printed
    assert "environment.URL: changed" in project.deploy("s", "--dry-run", "--allow-unset=PASSWORD")
    project.environment["PASSWORD"] = ""
    assert "environment.URL: changed" in project.deploy("s", "--dry-run")

    server = ("busybox", "httpd", "-f", "-p")
    containers = [project.docker("run", "-d", "--network=host", *server, "8096")]
    containers.append(project.docker("run", "-d", "-p8097:80", *server, "80"))
    project.write({"compose.yaml": SLEEPER + "    ports: ['8096:80', '8097:80', '8095:80']\n"})
    printed = project.deploy("s", "--dry-run", status=1)
    assert [f"listens on port {port}/tcp" in printed for port in (8096, 8097, 8095)] == [True, True, False]
    project.docker("rm", "-f", *(container.strip() for container in containers))


@pytest.mark.parametrize("count", ["1", "${COUNT:-1}"], ids=["plain", "a file that is invalid without interpolation"])
def test_defaults_do_not_replace_the_values_of_a_lost_env_file(project, count):
    variables = "    environment: ['ADMIN=${PASSWORD:-admin}', MAINTENANCE]\n    env_file: [app.env]\n"
    compose = SLEEPER + variables + f"    cpu_count: {count}\n"
    project.write({"compose.yaml": compose, ".env": "PASSWORD=long\n", "app.env": "KEY=k\n"})
    project.environment["MAINTENANCE"] = "1"
    project.deploy("s", "--detach", "--ignore-unsupported")
    del project.environment["MAINTENANCE"]
    assert "the variable MAINTENANCE is no longer set" in project.deploy("s", "--dry-run", "--ignore-unsupported")
    project.write({".env": "\n", "app.env": "\n"})
    printed = project.deploy("s", "--ignore-unsupported", status=1)
    assert "PASSWORD came from .env" in printed
    assert "KEY came from app.env" in printed


def test_a_site_that_gives_500_or_crashes_late_is_rolled_back(project):
    project.write({"compose.yaml": LATE_FAILURES})
    project.deploy("s")
    project.environment |= {"STATUS": "500", "ORDER": "stop-first"}
    printed = project.deploy("s", "--timeout=8", status=1)
    assert "it gets no traffic, because http://shop.test gives 500" in printed
    last_line = "s is still down at http://debug.shop.test, as before this deployment. Its other addresses work"
    assert printed.endswith(f"s_web: rolled back\n{last_line}\n")
    serving = running(project)
    project.environment |= {"STATUS": "200", "LIFE": "3", "ORDER": "start-first"}
    assert "s_web: failed, rolled back" in project.deploy("s", status=1)
    assert set(serving) & set(running(project)), "the old task was kept"


NOTES = """
services:
  web:
    image: busybox
    init: true
    restart: always
    command: [httpd, -f, -h, /uploads]
    volumes: ["uploads:/uploads"]
    labels: {note: one}
    deploy:
      update_config: {monitor: 300ms}
volumes:
  uploads:
"""


def test_the_plan_names_a_new_service_its_first_port_and_its_outage(project):
    project.write({"compose.yaml": NOTES})
    printed = project.deploy("s")
    assert "create service s_web\n    image: busybox\n    volumes: s_uploads:/uploads\n    node: " in printed
    project.replace("compose.yaml", "    volumes: [", '    ports: ["8097:80"]\n    volumes: [')
    before = running(project)
    printed = project.deploy("s")
    assert "its tasks will be replaced" in printed
    assert "s_web is down meanwhile" in printed
    assert "port 8097 is down" not in printed
    assert running(project) != before
    project.replace("compose.yaml", "note: one", "shaol.http.host: notes.test")
    assert "unknown label shaol.http.host: did you mean shoal.http.host?" in project.deploy("s", status=1)
    assert "port 8097 is down meanwhile" in project.deploy("s", "--dry-run", "--allow-unknown-labels")


PAUSING = """
services:
  web:
    image: busybox
    init: true
    restart: always
    command: [sleep, 1d]
    deploy:
      replicas: 2
      update_config: {failure_action: pause, monitor: 3s, parallelism: 1, delay: 1m}
"""


def test_scaling_during_a_paused_update_ends_at_once_with_the_reason(project):
    project.write({"compose.yaml": PAUSING})
    project.deploy("s")
    project.replace("compose.yaml", "[sleep, 1d]", '["false"]')
    project.deploy("s", status=1)
    assert "its update is paused" in project.command("scale", "s_web=3", "--timeout=30", status=1)
    assert "scaled s_web" in project.command("scale", "s_web=0")


SLOW_SSH = """#!/bin/sh
sleep 0.5
exec docker -H unix://{socket} system dial-stdio
"""


def test_a_build_over_a_slow_connection_prints_no_error_of_a_session(project, api):
    """Each session of buildx has its own connection, which may open after a short request has ended."""
    project.write({"bin/ssh": SLOW_SSH.format(socket=api.path), "Dockerfile": "FROM busybox\n"})
    project.write({"compose.yaml": "services: {app: {build: .}}"})
    (project.directory / "bin/ssh").chmod(0o755)
    path = f"{project.directory / 'bin'}:{project.environment['PATH']}"
    environment = project.environment | {"PATH": path, "DOCKER_HOST": "ssh://node"}
    done = subprocess.run(
        ["docker", "compose", "build"],
        cwd=project.directory,
        env=environment,
        capture_output=True,
        text=True,
        check=True,
    )
    assert "http2" not in done.stdout + done.stderr, done.stderr


def test_a_first_deployment_names_the_url_of_a_port_that_responds_to_http(project):
    web = "{image: busybox, init: true, command: [httpd, -f, -p, '80'], ports: ['8096:80']}"
    project.write({"compose.yaml": f"services: {{web: {web}}}"})
    *_, url, last = project.shoald("deploy", "u").stdout.decode().splitlines()
    assert (url, last) == ("u_web  responds at http://127.0.0.1:8096", "u is deployed")
    assert "responds at" not in project.deploy("u")
