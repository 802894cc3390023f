"""The fork server reports each run's own result, and ends with its client."""

import os
import subprocess
import sys

from lab.paths import ROOT
from tests.simulation.system import drains
from tests.simulation.system.processes import play, simulate


def test_each_run_has_its_own_status_and_output():
    refused, crashed, passed = simulate("--seed=x"), play(drains, "no such case"), simulate("--help")
    assert (refused.returncode, crashed.returncode, passed.returncode) == (2, 1, 0)
    assert "invalid int value" in refused.stderr
    assert "KeyError: 'no such case'" in crashed.stderr
    assert (passed.stdout[:6], passed.stderr) == ("usage:", "")


def test_the_server_and_its_run_end_when_the_client_is_killed(tmp_path):
    os.mkfifo(fifo := tmp_path / "fifo")
    endless_run = f"import signal; held = open({str(fifo)!r}, 'w'); signal.pause()"
    client = f"from tests.simulation.system.processes import ForkServer; ForkServer().run('timeit', {endless_run!r})"
    command, environment = [sys.executable, "-c", client], os.environ | {"TMPDIR": str(tmp_path)}
    with subprocess.Popen(command, cwd=ROOT, env=environment, stderr=subprocess.PIPE) as process, fifo.open() as held:
        process.kill()
        # Each read returns when the last writer has ended: first the run, then the server.
        assert held.read() == ""
        assert process.stderr.read() == b""
