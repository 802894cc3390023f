"""A revocation finds the processes of execs that the engine no longer keeps."""

import signal
import subprocess
from types import SimpleNamespace

from tests.support.waiting import DEADLINE_S
from worker.engine.containers.lifecycle.execs import Execs


def start_for(certificate):
    process = subprocess.Popen(
        ["/bin/cat"], env={"SHOAL_CERTIFICATE": certificate}, bufsize=0, stdin=subprocess.PIPE, stdout=subprocess.PIPE
    )
    process.stdin.write(b"\n")
    process.stdout.readline()  # its environment is readable once it runs
    return process


async def test_the_process_of_a_forgotten_exec_is_killed(tmp_path):
    with start_for("bob") as revoked, start_for("ann") as valid:

        async def pids(_):
            return [revoked.pid, valid.pid]

        store = SimpleNamespace(all=lambda: [SimpleNamespace(id="web", running=True)])
        deps = SimpleNamespace(layout=SimpleNamespace(execs=tmp_path), store=store, runtime=SimpleNamespace(pids=pids))
        await Execs(deps).revoke(["bob"])
        assert revoked.wait(DEADLINE_S) == -signal.SIGKILL
        assert valid.poll() is None
