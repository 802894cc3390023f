"""One project with `docker compose up` on one host, and with `shoal deploy` from another machine on three."""

import json
import os
import subprocess
from collections.abc import Callable, Iterator
from pathlib import Path

import pytest

from lab import swarm
from lab.lab import Lab, running
from tests.e2e.client import ModernDocker
from tests.e2e.conftest import RUN
from tests.integration import shoald
from tests.integration.cli import Cli
from tests.support.deploy import SHOAL, Project
from tests.support.waiting import until

HOSTS = ("m1", "m2", "m3")
FILES = {
    "compose.yaml": """
name: same
x-app: &app
  init: true
  stop_grace_period: 1s
  entrypoint: [sh, -c, 'wget -qO- "db/cgi-bin/started?$$0" && exec "$$@"']
services:
  db:
    build: db
    init: true
    hostname: database
    command: httpd -f -h /www
    healthcheck: {test: "wget -qO- http://db/cgi-bin/started?", interval: 200ms, retries: 50}
    environment: {RELEASE: "${RELEASE}"}
    volumes: ["data:/data:z", /anonymous]
    networks: {default: {aliases: [sql]}}
    deploy: {update_config: {monitor: 300ms}}
  migrate:
    <<: *app
    image: busybox
    command: [migrate, echo, "${RELEASE}"]
    depends_on: {db: {condition: service_healthy}}
  web:
    <<: *app
    build: {context: web, args: [GREETING]}
    command: [web, sleep, 1d]
    user: "999:70"
    working_dir: /conf
    env_file: web.env
    environment: {PRICE: "5 $$", PAGE: "{{ title }}", EMPTY: ""}
    volumes: ["./conf:/conf:ro", "./key.pem:/key.pem:ro", "./motd:/motd:ro"]
    depends_on: {migrate: {condition: service_completed_successfully}}
    deploy: {update_config: {monitor: 300ms}, placement: {constraints: [node.hostname == m3]}}
  cache:
    <<: *app
    image: busybox
    command: [cache, sleep, 1d]
    depends_on: {db: {condition: service_healthy, restart: true}, web: {condition: service_started}}
    deploy: {update_config: {monitor: 300ms}}
volumes: {data: }
""",
    ".env": "RELEASE=1\n",
    "web.env": "FROM_FILE='a b'\n",
    "db/Dockerfile": "FROM busybox\nCOPY --chmod=755 started /www/cgi-bin/\nVOLUME /declared\n",
    "db/started": '#!/bin/sh\n[ -z "$QUERY_STRING" ] || echo "$QUERY_STRING" >>/data/starts\nprintf "\\r\\n"\n',
    "web/Dockerfile": "FROM busybox\nARG GREETING\nRUN mkdir /conf && touch /conf/hidden && echo $GREETING >/built\n"
    "VOLUME /conf\n",
    "conf/site.conf": "one\n",
    "conf/empty": "",
    "conf/sub/run.sh": "true\n",
    "key.pem": "key\n",
    "motd": "hello\n",
}
WITH_A_DIRECTORY = """
services:
  db:
    image: busybox
    init: true
    command: sleep 1d
    volumes: ["/var/lib/app:/data"]
    deploy: {update_config: {monitor: 300ms}}
"""
SCRIPTS = {
    "db": "hostname; echo $RELEASE; cat /anonymous/* /declared/* /data/row",
    "web": """
        id; pwd; cat /built /key.pem /motd /conf/link; touch /conf/new /motd 2>&1
        env | grep -v ^HOSTNAME= | sort
        find /conf /key.pem /motd | sort | xargs stat -c '%N %F %a %u:%g'
        for name in db sql database; do wget -qO- $name/cgi-bin/started && echo reached $name; done
    """,
}
Exec = Callable[[str, str], str]


@pytest.fixture(scope="module")
def lab() -> Iterator[Lab]:
    with running(f"{RUN}-same", managers=len(HOSTS), registry=False) as found:
        swarm.form(found)
        yield found


def project_on(api: shoald.Api, home: Path) -> Project:
    home.mkdir(exist_ok=True)
    return Project(api, home)


def in_tasks(lab: Lab, stack: str) -> Exec:
    def run(service: str, script: str) -> str:
        label = f"--filter=label=com.docker.swarm.service.name={stack}_{service}"
        ((host, container),) = [(h, c) for h in HOSTS for c in lab.docker(h, "ps", "-q", label).split()]
        return lab.docker(host, "exec", container, "sh", "-c", script)

    return run


def seen(run: Exec, starts: int) -> dict[str, str]:
    """Compose does not wait for `web` to run its first command before it starts `cache`, nor does Shoal."""
    order = until(lambda: (found := run("db", "cat /data/starts").split())[starts - 1 :] and found, what="starts")
    rounds = [(order[at], sorted(order[at + 1 : at + 3])) for at in range(0, len(order), 3)]
    return {"starts": str(rounds), **{name: run(name, f"{script}\ntrue") for name, script in SCRIPTS.items()}}


def test_containers_see_the_same_as_under_compose(lab: Lab, tmp_path: Path) -> None:
    project = project_on(shoald.Api(lab.socket("m1")), tmp_path)
    project.write(FILES)
    (project.directory / "conf/link").symlink_to("site.conf")
    for name, mode in {"key.pem": 0o600, "conf/sub": 0o750, "conf/sub/run.sh": 0o711}.items():
        os.chown(project.directory / name, 999, 70)
        (project.directory / name).chmod(mode)
    (tmp_path / "single").mkdir()
    with shoald.running() as single:
        compose = Cli(single, tmp_path / "single", "compose", f"--project-directory={project.directory}")
        sides: list[Exec] = [
            lambda name, script: compose("exec", "-T", name, "sh", "-c", script),
            in_tasks(lab, "same"),
        ]

        def release(greeting: str, starts: int) -> dict[str, str]:
            compose("build", f"--build-arg=GREETING={greeting}")
            compose("up", "--detach")
            project.deploy("--timeout=60", f"--build-arg=GREETING={greeting}")
            expected, found = (seen(side, starts) for side in sides)
            assert found == expected
            assert "same_web_conf" not in lab.docker("m3", "volume", "ls"), "the copy takes the place of the VOLUME"
            return found

        try:
            assert "/key.pem regular file 600 999:70" in release("hi", 3)["web"]
            for side in sides:
                side("db", "echo a >/anonymous/row; echo b >/declared/row; echo c >/data/row")
            project.write({".env": "RELEASE=2\n", "conf/site.conf": "two\n", "key.pem": "new key\n"})
            assert release("ho", 6)["db"].split() == ["database", "2", "a", "b", "c"]
        finally:
            compose("down", "--timeout=0")

    # Another manager returns to the first release, whose images no name refers to and no prune has removed.
    project.write({"conf/site.conf": "three\n"})
    project.deploy("--build-arg=GREETING=hu", "--no-deps", "same", "web")
    for host in HOSTS:
        ModernDocker(lab.socket(host)).ok("system", "prune", "-f")
    emptiest = min(HOSTS, key=lambda host: len(lab.docker(host, "images", "-aq")))
    project_on(shoald.Api(lab.socket(emptiest)), tmp_path).command("rollback", "same", "1", "--yes")
    assert sides[1]("web", "cat /built /conf/site.conf /key.pem").split() == ["hi", "one", "key"]
    assert sides[1]("db", "echo $RELEASE; cat /anonymous/row; grep -c migrate /data/starts").split() == ["1", "a", "2"]


def test_a_service_starts_where_its_directory_has_data(lab: Lab, tmp_path: Path) -> None:
    project = project_on(shoald.Api(lab.socket("m1")), tmp_path)
    project.write({"compose.yaml": WITH_A_DIRECTORY})
    for host in ("m2", "m3"):
        lab.run(host, "sh", "-c", f"mkdir /var/lib/app; echo {host} >/var/lib/app/row")
    assert "directory /var/lib/app is on m2 and m3" in project.deploy("bind", status=1)
    lab.run("m2", "rm", "/var/lib/app/row")
    project.deploy("bind")
    assert in_tasks(lab, "bind")("db", "cat /data/row") == "m3\n"


NETWORKS = """
x-server: &server
  image: busybox
  init: true
  command: sh -c 'httpd -p 81 -h /etc; exec httpd -f -p $$PORT -h /etc'
  environment: {PORT: "80"}
  deploy: {update_config: {monitor: 300ms}}
services:
  db: {<<: *server, ports: ["127.0.0.1:15432:80"]}
  web: {<<: *server, ports: ["18080:80"]}
  open: {<<: *server, ports: ["18081:80"]}
  host: {<<: *server, network_mode: host, environment: {PORT: "18082"}, ports: ["18083:18082"]}
"""


def test_loopback_ports_and_the_network_of_the_host(lab: Lab, tmp_path: Path) -> None:
    def reaches(service: str, port: int) -> bool:
        """From `web` over the ingress network, which all stacks share."""
        (task,) = lab.docker("m1", "service", "ps", "-q", f"net_{service}").split()
        attachments = json.loads(lab.docker("m1", "inspect", task))[0]["NetworksAttachments"]
        (address,) = (
            attachment["Addresses"][0]
            for attachment in attachments
            if attachment["Network"]["Spec"]["Name"] == "ingress"
        )
        url = f"{address.partition('/')[0]}:{port}/hostname"
        return "yes" in in_tasks(lab, "net")("web", f"timeout 2 wget -qO- {url} && echo yes; true")

    def fetch(host: str, url: str) -> str:
        return lab.docker(host, "run", "--rm", "--network=host", "busybox", "wget", "-qO-", f"{url}/hostname")

    project = project_on(shoald.Api(lab.socket("m2")), tmp_path)
    project.write({"compose.yaml": NETWORKS})
    output = project.deploy("net")
    assert "run net_host on this manager" in output
    assert "net_host: ports has no effect" in output
    assert fetch("m1", f"{lab.host('m2').address}:18082")
    assert len({fetch(host, f"{lab.host(host).address}:18081") for host in HOSTS}) == 1
    assert len({fetch(host, "127.0.0.1:15432") for host in HOSTS}) == 1
    assert in_tasks(lab, "net")("web", "wget -qO- db:81/hostname")
    assert (reaches("open", 81), reaches("db", 80), reaches("db", 81)) == (False, False, False)
    assert "nothing would change" in project_on(shoald.Api(lab.socket("m3")), tmp_path).deploy("net", "--dry-run")
    project.docker("stack", "rm", "net")


SHARED = """
x-server: &server
  image: busybox
  init: true
  command: sh -c 'echo $STACK >/tmp/stack; exec httpd -f -h /tmp'
  deploy: {update_config: {monitor: 300ms}}
services:
  db: {<<: *server, networks: [shared]}
  app: {<<: *server, networks: [shared], ports: ["$PORT:80"]}
networks: {shared: {external: true}}
"""


def test_stacks_on_a_shared_internal_network(lab: Lab, tmp_path: Path) -> None:
    lab.docker("m1", "network", "create", "-d", "overlay", "--internal", "shared")
    project = project_on(shoald.Api(lab.socket("m2")), tmp_path)
    ports = {"one": 18091, "two": 18092}
    for stack, port in ports.items():
        project.write({"compose.yaml": SHARED, ".env": f"STACK={stack}\nPORT={port}\n"})
        project.deploy(stack)
    assert "nothing would change" in project.deploy("two", "--dry-run")
    for stack, port in ports.items():
        in_task = in_tasks(lab, stack)
        assert set(in_task("app", "for i in $(seq 20); do wget -qO- db/stack; done").split()) == {stack}
        for host in HOSTS:
            assert lab.run("m1", "curl", "-sf", f"{lab.host(host).address}:{port}/stack").stdout.strip() == stack
        outside = f"{lab.host('m1').address}:{port}/stack"
        assert "unreachable" in in_task("app", f"wget -qO- {outside} 2>&1; true")
    one_off = project.run("two_app", "--", "sh", "-c", "for i in $(seq 20); do wget -qO- db/stack; done")
    assert set(one_off.split()) == {"two"}
    project.docker("stack", "rm", *ports)


def test_a_deployment_outlasts_the_leader(lab: Lab, tmp_path: Path) -> None:
    leader = next(row["Hostname"] for row in swarm.nodes(lab, "m1") if row["ManagerStatus"] == "Leader")
    follower = next(host for host in HOSTS if host != leader)
    project = project_on(shoald.Api(lab.socket(follower)), tmp_path)
    place = f"{{placement: {{constraints: [node.hostname=={follower}]}}}}"
    services = (f"  s{n}: {{image: busybox, init: true, command: sleep 1d, deploy: {place}}}\n" for n in range(12))
    project.write({"compose.yaml": "services:\n" + "".join(services)})
    command = [SHOAL, "deploy", "many"]
    with subprocess.Popen(command, cwd=project.directory, env=project.environment, stdout=subprocess.PIPE) as process:
        assert process.stdout is not None
        assert any(b"/1 running" in line for line in process.stdout)
        lab.kill(leader)
        process.communicate(timeout=120)
    lab.start(leader)
    assert process.returncode == 0
    assert project.command("history", "many").count("succeeded") == 1
