"""The zygote's warm-up runs a monitor to its end, and leaves nothing that monitors would inherit."""

import json
import subprocess
import sys
from pathlib import Path

import pytest

from lab.paths import ROOT
from tests.support.waiting import DEADLINE_S

SCRIPT = """
import json, os, signal, sys
sys.path.append(sys.argv[1])
from worker.engine.runtime import warmup

def state():
    try:
        children = os.waitpid(-1, os.WNOHANG)
    except ChildProcessError:
        children = None
    return sorted(os.listdir("/proc/self/fd")), signal.getsignal(signal.SIGCHLD), signal.set_wakeup_fd(-1), children

exits, before = [], state()
sys.addaudithook(lambda event, arguments: exits.append(1) if event == "os.rename" else None)
warmup.run(sys.argv[2])
assert state() == before, (state(), before)
print(json.dumps([len(exits), warmup.ROUNDS]))
"""


def warm_up(directory: Path, path: str = "/usr/bin:/bin") -> list[int]:
    """(exit files written, rounds)"""
    command = [sys.executable, "-I", "-S", "-c", SCRIPT, str(ROOT), str(directory)]
    done = subprocess.run(command, env={"PATH": path}, capture_output=True, text=True, timeout=DEADLINE_S, check=False)
    assert (done.returncode, done.stderr) == (0, "")
    assert not directory.exists()
    return list(json.loads(done.stdout))


def test_each_round_monitors_a_process_to_its_end(tmp_path: Path) -> None:
    exits, rounds = warm_up(tmp_path / "warmup")
    assert exits == rounds


def test_the_files_of_a_killed_warm_up_are_removed(tmp_path: Path) -> None:
    (tmp_path / "warmup").mkdir()
    for name in ("exec.fifo", "sock"):
        (tmp_path / "warmup" / name).touch()
    assert warm_up(tmp_path / "warmup")[0] > 0


@pytest.mark.parametrize("missing", ["directory", "program"])
def test_a_failure_does_not_stop_the_zygote(tmp_path: Path, missing: str) -> None:
    (tmp_path / "file").touch()
    directory = tmp_path / "file" / "warmup" if missing == "directory" else tmp_path / "warmup"
    assert warm_up(directory, str(tmp_path) if missing == "program" else "/usr/bin:/bin")[0] == 0
