"""`shoald deploy` and `shoald run` on two nodes without a registry, with the README's example."""

from __future__ import annotations

import json
import shlex
import shutil
from pathlib import Path

import pytest

from lab import swarm
from lab.lab import running
from lab.paths import NEWER, ROOT, newer
from lab.wait import until
from tests.e2e.conftest import RUN
from tests.support.deploy import SHOALD

pytestmark = pytest.mark.thorough

ON_THE_WORKER = """
services:
  db:
    build: .
    init: true
    volumes: ["data:/data"]
    deploy: {placement: {constraints: [node.role == worker]}, update_config: {monitor: 1s}}
volumes: {data: }
"""


def test_an_app_from_source_runs_on_two_nodes(tmp_path: Path) -> None:
    project = shutil.copytree(ROOT / "examples/hello", tmp_path / "hello")
    (project / "compose.override.yaml").write_text(ON_THE_WORKER)
    plugins = {"cliPluginsExtraDirs": [str(NEWER / "usr/libexec/docker/cli-plugins")]}
    (tmp_path / "config.json").write_text(json.dumps(plugins))
    prologue = f"cd {project}; unset DOCKER_API_VERSION; export DOCKER_CONFIG={tmp_path}"
    with running(f"{RUN}-deploy", managers=1, workers=1, registry=False) as lab:
        swarm.form(lab)

        def shoald(*words: str) -> str:
            command = f"{prologue}; PATH={newer('docker').parent}:$PATH {shlex.join([SHOALD, *words])} </dev/null"
            done = lab.run("m1", "bash", "-ec", command, timeout_s=100)
            assert done.returncode == 0, done.stdout + done.stderr
            return done.stdout

        def pages(host: str) -> set[str]:
            tasks = lab.docker(host, "ps", "-qf", "name=hello_web").split()
            return {lab.docker(host, "exec", task, "cat", "/www/index.html") for task in tasks}

        shoald("deploy", "hello")
        assert pages("m1") == pages("w1") == {(project / "index.html").read_text()}
        shoald("run", "hello_db", "--", "sh", "-c", "echo row >/data/table")
        assert "hello_data" in lab.docker("w1", "volume", "ls")

        (project / "index.html").write_text("new\n")
        assert "PinnedImage: sha256:" in shoald("deploy", "hello")
        until(lambda: pages("m1") == pages("w1") == {"new\n"} or None, timeout_s=30, what="only the new build")
        assert lab.run("w1", "curl", "-sS", "http://127.0.0.1:8080/").stdout == "new\n"
        assert shoald("run", "hello_db", "--", "cat", "/data/table", "/www/index.html") == "row\nnew\n"
        assert "nothing would change" in shoald("deploy", "--dry-run", "hello")
