"""The commands of docs/get-started.md, as a reader pastes them. The installation is that of the README's test."""

from __future__ import annotations

import json
import re
from pathlib import Path

from lab.lab import running
from lab.paths import NEWER, ROOT, newer
from tests.e2e.conftest import RUN


def test_get_started(tmp_path: Path) -> None:
    blocks = re.findall(r"^```sh\n(.*?)^```", (ROOT / "docs/get-started.md").read_text(), re.MULTILINE | re.DOTALL)
    prologue = (
        f"cd {tmp_path}; [ ! -d hello ] || cd hello; unset DOCKER_API_VERSION; PATH={newer('docker').parent}:$PATH\n"
    )
    prologue += f"export DOCKER_CONFIG={tmp_path}\n"
    plugins = {"cliPluginsExtraDirs": [str(NEWER / "usr/libexec/docker/cli-plugins")]}
    (tmp_path / "config.json").write_text(json.dumps(plugins))
    with running(f"{RUN}-start", managers=1, workers=1, registry=False) as lab:

        def paste(host: str, commands: str) -> str:
            done = lab.run(host, "bash", "-ec", prologue + commands, timeout_s=100)
            assert done.returncode == 0, f"{commands}\n{done.stdout}{done.stderr}"
            return done.stdout

        output = ""
        for block in blocks:
            output += (latest := paste("m1", block))
            for join in re.findall(r"docker swarm join --token \S+ \S+", latest):
                paste("w1", join)
    for expected in (
        "hello\n",
        " w1 ",
        "version 1",
        "hello_backend.1@",
        "Env.VERSION: changed",
        "version 2",
        "Node left",
    ):
        assert expected in output
