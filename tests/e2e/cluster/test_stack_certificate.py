"""The site of docs/guides/get-started.md, deployed from a CI runner with a stack's certificate, through a follower."""

import re
import shlex
import signal
import subprocess
import time

import pytest

from lab import swarm as swarms
from lab.lab import running
from lab.network import REGISTRY
from lab.paths import VENV_BIN
from tests.e2e.cluster.test_get_started import blocks
from tests.e2e.conftest import RUN
from tests.e2e.services import Swarm
from tests.support.sshlab import Laptop
from tests.support.waiting import DEADLINE_S, until

# On the client's manager, the task of db replaces the local busybox with that of the registry.
OVERRIDE = """cat >compose.override.yaml <<END
services:
  db:
    secrets: [password]
    deploy: {placement: {constraints: [node.hostname==m2]}}
secrets: {password: {file: Dockerfile}}
END
"""
RAW_SOCKET = "busybox arping -c1 -I lo 127.0.0.1"
PRIVATE = f"{REGISTRY}:5000"


class Runner:
    def __init__(self, lab, directory):
        self.lab, self.directory = lab, directory
        self.laptop = Laptop(directory, lab.host("registry").init.pid)
        (directory / "bin/shoal").symlink_to(VENV_BIN / "shoal")
        (directory / "shop").mkdir()

    def start(self, script, context):
        command = self.laptop.command(["bash", "-ec", f"cd ~/shop\n{script}"])
        environment = self.laptop.environment | {"DOCKER_CONTEXT": context}
        pipes = {"stdin": subprocess.DEVNULL, "stdout": subprocess.PIPE, "stderr": subprocess.STDOUT}
        return subprocess.Popen(command, env=environment, text=True, **pipes)

    def __call__(self, script, context="ci", *, fails=False):
        with self.start(script, context) as process:
            output = process.communicate(timeout=300)[0]
        print(script, output, sep="\n")
        assert bool(process.returncode) == fails, output
        return output

    def add(self, name, *flags):
        done = self.lab.run("m2", str(VENV_BIN / "shoal"), "access", "add", name, f"-o/run/{name}", *flags)
        assert done.returncode == 0, done.stderr
        (self.directory / name).write_bytes(subprocess.check_output(self.lab.command("m2", ["cat", f"/run/{name}"])))
        self(f"docker context import {name} ~/{name}", "default")
        return done.stdout

    def build(self, dockerfile, flags="", context="ci", *, fails=False):
        return self(f"echo {shlex.quote(dockerfile)} | docker build --progress=plain {flags} -", context, fails=fails)


@pytest.fixture(scope="module")
def run(tmp_path_factory):
    with running(f"{RUN}-scope", managers=2, workers=0) as lab:
        swarms.form(lab)
        runner = Runner(lab, tmp_path_factory.mktemp("ci"))
        runner.add("admin")
        runner.add("ci", "--stack=shop")
        yield runner


def test_the_site_is_built_deployed_rolled_back_and_removed(run):
    address = run.lab.host("m1").address
    deploy, update = (
        block.replace("m1.example.com", address) for block in blocks("docs/guides/get-started.md", "sh")[1:3]
    )
    deploy = deploy.replace("mkdir shop && cd shop\n", OVERRIDE)
    run(re.search("shoal access allow ci port:8080$", run(deploy, fails=True), re.MULTILINE)[0], "admin")
    assert "version 1" in run(deploy)
    assert "Operation not permitted" in run(f"shoal exec shop_db -- {RAW_SOCKET}", "admin", fails=True)
    output = run(update)
    assert re.findall("^version .", output, re.MULTILINE) == ["version 2", "version 1"]
    assert "update service shop_db" not in output
    assert run("shoal deploy --pull; shoal rollback").count("update service shop_db") == 2
    run("shoal scale shop_web=1; shoal restart shop_web; shoal status shop; shoal ps shop; shoal logs shop")
    assert len(Swarm(run.lab).get("/audit?result=denied")["Entries"]) == 1, "the commands need no other route"
    assert "secret" not in run("shoal deploy --dry-run --no-build", "admin"), "both find the same version"
    assert "allow port:8080 for shop_web" in run.add("next", "--stack=shop", "--yes")
    assert re.search(r"next +stack .* shop +port:8080", run("shoal access ls", "admin"))
    privileged = "--name shop_z --label com.docker.stack.namespace=shop --cap-add ALL --replicas 0"
    run(f"docker service create --detach --no-resolve-image {privileged} busybox", "admin")
    assert "nothing was removed" in run("shoal rm shop --yes", "next", fails=True)
    run("docker service inspect shop_db && docker service rm shop_z", "admin")
    run("shoal rm shop --volumes --yes", "next")
    assert Swarm(run.lab).get("/swarm/volumes")["Volumes"] == []


def test_one_refusal_before_the_build_has_all_grants(run):
    run.add("notes", "--stack=notes")
    labels = "{shoal.http.host: 'a.test,b.test', shoal.http.port: '80', shoal.http.tls: 'off'}"
    build = f"{{dockerfile_inline: 'FROM {PRIVATE}/base'}}"
    web = f"{{image: mynotes, build: {build}, ports: ['127.0.0.1:8081:80'], deploy: {{labels: {labels}}}}}"
    (run.directory / "notes.yaml").write_text(f"services: {{web: {web}}}")
    output = run("shoal deploy notes -f ~/notes.yaml", "notes", fails=True)
    assert output.endswith(f"allow notes host:a.test host:b.test port:8081 registry:{PRIVATE} tag:mynotes\n")
    assert "FROM" not in output, "no build has begun"


def test_previews_run_images_of_a_registry(run):
    run.add("previews", "--stack=shop-pr-*", "--allow=host:*.preview.test")
    labels = "{shoal.http.host: a.preview.test, shoal.http.port: '80', shoal.http.tls: 'off'}"
    web = f"{{image: alpine, init: true, command: [httpd, -f], deploy: {{labels: {labels}}}}}"
    (run.directory / "preview.yaml").write_text(f"services: {{web: {web}}}")
    run("shoal deploy shop-pr-1 -f ~/preview.yaml --atomic --prune", "previews")
    (run.directory / "preview.yaml").write_text(f"services: {{front: {web}}}")
    assert "outage" not in run("shoal deploy shop-pr-1 -f ~/preview.yaml --atomic --prune", "previews")
    assert "no grant allows the stack shop-pr-1" in run("shoal rm shop-pr-1 --yes", fails=True)
    check = "{test: echo the cause; false, interval: 100ms, retries: 1}"
    deploy = "{restart_policy: {condition: none}}"
    web = f"{{image: alpine, init: true, command: sleep 1d, healthcheck: {check}, deploy: {deploy}}}"
    (run.directory / "unhealthy.yaml").write_text(f"services: {{web: {web}}}")
    assert "the cause" in run("shoal deploy shop-pr-3 -f ~/unhealthy.yaml --atomic", "previews", fails=True)
    run(
        "shoal rm shop-pr-1 --yes; docker stack deploy -c ~/preview.yaml shop-pr-2; docker stack rm shop-pr-2",
        "previews",
    )


def test_a_build_cannot_use_caches_or_images_of_other_stacks(run):
    cached = "FROM busybox\nRUN --mount=type=cache,target=/cache mkdir /cache/first"
    run.build(cached, "-t blog-web -t shop-private", "admin")
    assert "CACHED" not in run.build(cached).partition("mkdir")[2]
    assert "CACHED" in run.build(cached).partition("mkdir")[2]
    for dockerfile, flags, grant in (
        ("FROM blog-web", "", "image:blog-web"),
        ("FROM busybox\nCOPY --from=blog-web /bin /b", "", "image:blog-web"),
        ("FROM base", "--build-context base=docker-image://blog-web", "image:blog-web"),
        ("FROM 127.0.0.1:9/base", "", "registry:127.0.0.1:9"),
        ("FROM busybox", "-t blog-web", "tag:blog-web"),
        ("FROM busybox", "-t shop-private", "tag:shop-private"),
        ("FROM busybox", "--cache-to type=registry,ref=registry/blog", "tag:registry/blog"),
        ("FROM busybox\nRUN true", "--network=host", "build:host-network"),
        ("FROM busybox\nRUN --network=host true", "--allow network.host", "build:host-network"),
        ("FROM busybox\nADD http://registry/file /", "", "download:registry"),
    ):
        assert f"shoal access allow ci {grant}" in run.build(dockerfile, flags, fails=True)
    assert "Operation not permitted" in run.build(f"FROM busybox\nRUN {RAW_SOCKET}", fails=True)
    assert "no cache from blog-web" in run.build("FROM busybox", "--cache-from blog-web")
    assert "allow ci registry:127.0.0.1:9" in run.build("FROM busybox", "--cache-from 127.0.0.1:9/cache")
    assert "allow ci download:registry" in run("docker build http://registry/context.tar", fails=True)
    assert "access denied" in run("docker buildx prune -af", fails=True)
    assert "allow ci image:blog-web" in run("docker push blog-web", fails=True)
    run(f"shoal access allow ci image:blog-web registry:{PRIVATE} tag:{PRIVATE}/shop", "admin")
    run(f"docker login -u ci -p password {PRIVATE}")
    run.build("FROM blog-web\nLABEL a=b", f"--push -t {PRIVATE}/shop")


def test_a_stalled_manager_ends_no_build(run):
    with run.start("printf 'FROM busybox\\nRUN sleep 6' | docker build -", "ci") as build:
        until(lambda: run.lab.run("m2", "pgrep", "-fx", "sleep 6").returncode == 0, what="the step")
        run.lab.kill("m2", signal.SIGSTOP)
        time.sleep(5)  # the stall: longer than a manager may go without a leader
        run.lab.kill("m2", signal.SIGCONT)
        output = build.communicate(timeout=DEADLINE_S)[0]
    assert build.returncode == 0, output
    assert "pausing the clients" in run.lab.log("m2").read_text()


def test_a_revocation_ends_an_exec_on_another_node(run):
    run.add("leaving")
    run("docker service create -q --name box --constraint node.hostname==m1 --init busybox sleep 1d", "admin")
    try:
        run("shoal exec -T box -- sh -c 'setsid sleep 4711 >/dev/null 2>&1 &'", "leaving")
        listing = "shoal exec -T box -- sh -c 'cat /proc/[0-9]*/cmdline; true'"
        until(lambda: "4711" in run(listing, "admin"), what="the command")
        run("shoal access revoke leaving", "admin")
        until(lambda: "4711" not in run(listing, "admin"), what="the end of the command")
    finally:
        run("docker service rm box", "admin")
