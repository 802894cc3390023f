"""`shoal deploy` and `shoal run` on two nodes."""

import json
import shlex
import shutil
from functools import partial
from pathlib import Path

from lab import swarm
from lab.lab import Lab, running
from lab.paths import NEWER, ROOT, newer
from tests.e2e.conftest import RUN
from tests.e2e.network_load import SERVER
from tests.support.deploy import SHOAL
from tests.support.https import no_failed_request, wait_served
from tests.support.swarm_cli import wait_running
from tests.support.waiting import DEADLINE_S, until

ON_THE_WORKER = """
services:
  db:
    build: .
    init: true
    volumes: ["data:/data"]
    deploy: {placement: {constraints: [node.role == worker]}, update_config: {monitor: 1s}}
volumes: {data: }
"""

DATABASE = """
services:
  db:
    image: busybox
    init: true
    command: sleep 1d
    volumes: ["data:/data"]
    deploy: {update_config: {monitor: 300ms}}
volumes: {data: }
"""


def on_the_manager(lab: Lab, project: Path, *words: str, status: int = 0, host: str = "m1") -> str:
    """Runs `shoald`. Returns its stdout, or after a failure its stderr."""
    plugins = {"cliPluginsExtraDirs": [str(NEWER / "usr/libexec/docker/cli-plugins")]}
    (project.parent / "config.json").write_text(json.dumps(plugins))
    prologue = f"cd {project}; unset DOCKER_API_VERSION; export DOCKER_CONFIG={project.parent}"
    command = f"{prologue}; PATH={newer('docker').parent}:$PATH {shlex.join([SHOAL, *words])} </dev/null"
    done = lab.run(host, "bash", "-ec", command, timeout_s=DEADLINE_S)
    assert done.returncode == status, done.stdout + done.stderr
    return done.stderr if status else done.stdout


def test_a_service_starts_where_its_data_is(tmp_path: Path) -> None:
    (project := tmp_path / "shop").mkdir()
    (project / "Dockerfile").write_text("FROM busybox\nVOLUME /rows\n")
    with running(f"{RUN}-data", managers=1, workers=1) as lab:
        swarm.form(lab)
        image = f"{lab.host('registry').address}:5000/rows"
        for words in (("build", "-t", image, str(project)), ("push", image), ("rmi", image)):
            lab.docker("m1", *words)
        text = DATABASE.replace("busybox", image)
        (project / "compose.yaml").write_text(text)
        shoald = partial(on_the_manager, lab, project)
        lab.docker("w1", "run", "--rm", "-v", "shop_data:/data", "busybox", "touch", "/data/row")
        lab.docker(
            "m1", "service", "create", "--constraint=node.role==worker", "busybox", "sleep", "1d"
        )  # m1 has fewer
        lab.docker("m1", "volume", "create", "shop_data")
        assert "volume shop_data is on m1 and w1" in shoald("deploy", "shop", status=1)
        lab.docker("m1", "volume", "rm", "shop_data")
        shoald("deploy", "shop")
        assert shoald("run", "shop_db", "--", "ls", "/data") == "row\n"
        assert "nothing would change" in shoald("deploy", "--dry-run", "shop")
        assert "shop_db_rows-" in lab.docker("w1", "volume", "ls"), "the VOLUME of an image that only the registry had"

        (project / "compose.yaml").write_text(text.replace("  db:", "  renamed:"))
        assert "shop_db is not in the file, and still writes" in shoald("deploy", "shop", status=1)
        shoald("run", "shop_db", "--", "touch", "/rows/row")
        assert "the data of shop_db is in volume" in shoald("deploy", "--prune", "shop", status=1)
        shoald("run", "shop_db", "--", "rm", "/rows/row")
        shoald("deploy", "--prune", "shop")
        assert shoald("run", "shop_renamed", "--", "ls", "/data") == "row\n"


def test_a_task_of_an_older_stack_stays_with_its_directory(tmp_path: Path) -> None:
    (project := tmp_path / "shop").mkdir()
    (project / "compose.yaml").write_text(DATABASE.replace("data:/data", "/var/lib/app:/data"))
    with running(f"{RUN}-bind", managers=1, workers=1) as lab:
        swarm.form(lab)
        lab.run("w1", "sh", "-c", "mkdir /var/lib/app; touch /var/lib/app/row")
        options = ("--name=shop_db", "--label=com.docker.stack.namespace=shop", "--constraint=node.role==worker")
        mount = "--mount=type=bind,source=/var/lib/app,target=/data"
        lab.docker("m1", "service", "create", *options, "--stop-grace-period=0s", mount, "busybox", "sleep", "1d")
        wait_running(lab, "shop_db", 1)
        on_the_manager(lab, project, "deploy", "shop")
        assert on_the_manager(lab, project, "run", "shop_db", "--", "ls", "/data") == "row\n"
        lab.docker("m1", "node", "update", "--availability=drain", "w1")
        until(
            lambda: "shoal.volumes" in lab.docker("m1", "service", "ps", "--no-trunc", "shop_db") or None,
            what="a task that waits",
        )
        assert lab.docker("m1", "ps", "-q") == ""


def test_an_app_from_source_runs_on_two_nodes(tmp_path: Path) -> None:
    """The README's example, without a registry."""
    project = shutil.copytree(ROOT / "examples/hello", tmp_path / "hello")
    (project / "compose.override.yaml").write_text(ON_THE_WORKER)
    with running(f"{RUN}-deploy", managers=1, workers=1, registry=False) as lab:
        swarm.form(lab)
        shoald = partial(on_the_manager, lab, project)

        def pages(host: str) -> set[str]:
            tasks = lab.docker(host, "ps", "-qf", "name=hello_web").split()
            return {lab.docker(host, "exec", task, "cat", "/www/index.html") for task in tasks}

        shoald("deploy", "hello")
        assert pages("m1") == pages("w1") == {(project / "index.html").read_text()}
        shoald("run", "hello_db", "--", "sh", "-c", "echo row >/data/table")
        assert "hello_data" in lab.docker("w1", "volume", "ls")

        (project / "index.html").write_text("new\n")
        assert "image: another build of " in shoald("deploy", "hello")
        until(lambda: pages("m1") == pages("w1") == {"new\n"} or None, what="only the new build")
        assert lab.run("w1", "curl", "-sS", "http://127.0.0.1:8080/").stdout == "new\n"
        assert shoald("run", "hello_db", "--", "cat", "/data/table", "/www/index.html") == "row\nnew\n"
        assert "nothing would change" in shoald("deploy", "--dry-run", "hello")


def test_no_request_fails_when_a_web_service_is_renamed(tmp_path: Path) -> None:
    (project := tmp_path / "shop").mkdir()

    def write(name, program):
        labels = {"shoal.http.host": "shop.test", "shoal.http.port": "80", "shoal.http.tls": "internal"}
        service = {
            "image": "busybox",
            "command": ["/usr/bin/python3", "-I", "-c", program],
            "volumes": [f"{path}:{path}:ro" for path in ("/lib", "/lib64", "/usr")],
            "healthcheck": {"test": "wget -q -O /dev/null http://127.0.0.1/", "interval": "500ms", "retries": 60},
            "deploy": {"replicas": 2, "labels": labels, "update_config": {"monitor": "1s"}},
        }
        (project / "compose.yaml").write_text(json.dumps({"services": {name: service}}))

    with running(f"{RUN}-rename", managers=1, workers=1) as lab:
        swarm.form(lab)
        shoald = partial(on_the_manager, lab, project)
        write("web", SERVER)
        shoald("deploy", "shop")
        roots = shoald("http", "ca")
        for node in ("m1", "w1"):
            wait_served(lab, node, "shop.test", roots)
        with no_failed_request(lab, ("m1", "w1"), "shop.test", roots):
            write("www", "raise SystemExit(1)")
            assert "not removed: shop_web" in shoald("deploy", "--prune", "shop", status=1)
            write("front", SERVER)
            shoald("deploy", "--prune", "shop")
            for node in ("m1", "w1"):
                until(lambda node=node: not lab.docker(node, "ps", "-q", "--filter=name=shop_w"), what="the old tasks")
        assert lab.docker("m1", "service", "ls", "--format={{.Name}}").split() == ["shop_front"]


def test_another_manager_does_not_restart_an_unchanged_database(tmp_path: Path) -> None:
    (project := tmp_path / "shop").mkdir()
    (project / "compose.yaml").write_text(DATABASE.replace("image: busybox", "build: ."))
    (project / "Dockerfile").write_text("FROM busybox\nCOPY setting /\nRUN date +%N >/built\n")
    (project / "setting").write_text("1")
    with running(f"{RUN}-builds", managers=2, registry=False) as lab:
        swarm.form(lab)
        shoald = partial(on_the_manager, lab, project, "deploy", "shop")
        shoald()
        assert "update service" not in shoald(host="m2")
        assert "its tasks will be replaced" in shoald("--dry-run", "--no-cache", host="m2")
        (project / "setting").write_text("2")
        assert "its tasks will be replaced" in shoald("--dry-run", host="m2")
