"""Nomad's Docker driver, inside a lab host."""

import json

import pytest

from benchmarks.peers import nodes
from benchmarks.peers.nomad import AGENT, CLIENT, SERVER
from lab.lab import Lab
from tests.site.packages import has_micromamba
from tests.support import programs

pytestmark = [
    pytest.mark.timeout(900),
    pytest.mark.skipif(not has_micromamba(), reason="needs micromamba, to get Nomad from conda-forge"),
]

DRIVER = """
plugin "docker" {
  config {
    endpoint = "unix:///run/shoal/shoal.sock"
  }
}
"""
JOB = """
job "shell" {
  group "shell" {
    task "shell" {
      driver = "docker"
      kill_signal = "SIGKILL"
      config {
        image = "busybox:1.35"
        args = ["sleep", "1000"]
      }
      resources {
        cpu = 20
        memory = 32
      }
    }
  }
}
"""


def test_nomad_reports_the_output_and_exit_code_of_an_exec(single: Lab) -> None:
    """It inspects an exec right after its start, and takes one that is not running for a success."""
    nomad = programs.conda("nomad") / "bin/nomad"
    for directory in ("home", "tmp"):
        nodes.outside(single, "m1", f"/var/lib/{directory}").mkdir(exist_ok=True)
    # CLIENT keeps Nomad from asking the metadata services of cloud providers.
    agent = AGENT + SERVER + CLIENT % single.host("m1").address + DRIVER
    nodes.start(single, "m1", nomad, "agent", f"-config={nodes.write(single, 'm1', '/var/lib/nomad.hcl', agent)}")

    def has_running_task() -> bool:
        allocations = json.loads(nodes.run(single, "m1", nomad, "job", "allocs", "-json", "shell"))
        return any(allocation["ClientStatus"] == "running" for allocation in allocations or ())

    job = nodes.write(single, "m1", "/var/lib/shell.hcl", JOB)
    nodes.wait(lambda: nodes.run(single, "m1", nomad, "job", "run", "-detach", job), "Nomad's leader")
    nodes.wait(has_running_task, "the task")
    run = '"$0" alloc exec -i=false -t=false -job shell sh -c "echo out; sleep 1; exit 5"; echo "exit code $?"'
    assert nodes.run(single, "m1", "sh", "-c", run, nomad).splitlines() == ["out", "exit code 5"]
    nodes.run(single, "m1", nomad, "job", "stop", "-purge", "shell")
