"""`docker run --rm` by the real CLI, many times: it leaves on the destroy event and must have its response by then."""

import subprocess

import pytest

from lab.paths import base_environment, program
from tests.integration.shoald import Api
from tests.support.waiting import DEADLINE_S

pytestmark = pytest.mark.root

RUNS = 20


def test_run_rm_exits_cleanly_and_leaves_no_container(api: Api) -> None:
    command = [
        str(program("docker")),
        "-H",
        f"unix://{api.path}",
        "run",
        "--rm",
        "--network",
        "none",
        "busybox",
        "true",
    ]
    for _ in range(RUNS):
        done = subprocess.run(command, capture_output=True, text=True, env=base_environment(), timeout=DEADLINE_S)
        assert (done.returncode, done.stdout, done.stderr) == (0, "", "")
    assert api.ok("GET", "/containers/json", all=1) == []
