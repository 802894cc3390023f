"""The fence stops a real process when its lease has ended."""

import os
import signal
import subprocess
import time

import pytest

from api.types.lease import FENCED_AFTER_NS, STOP_GRACE_S
from base.clock import NS
from worker.engine.runtime.fence import POLL_SECONDS, Fence
from worker.exec.lease import Lease


@pytest.fixture
def process():
    """It prints a line for SIGTERM, and goes on."""
    script = "trap 'echo term' TERM; echo ready; while :; do read -r line; done"
    with subprocess.Popen(["bash", "-c", script], stdin=subprocess.PIPE, stdout=subprocess.PIPE) as started:
        started.stdout.readline()
        yield started
        started.kill()


def fence(tmp_path, ends_in_s, grace_s):
    if ends_in_s is not None:
        (tmp_path / "lease").write_text(str(time.clock_gettime(time.CLOCK_BOOTTIME) + ends_in_s))
    return Fence({"file": str(tmp_path / "lease"), "signal": signal.SIGTERM, "grace_s": grace_s})


@pytest.mark.parametrize("ends_in_s", [-100, None], ids=["ended", "missing"])
def test_a_process_that_ignores_its_signal_is_killed_after_the_grace_period(tmp_path, process, ends_in_s):
    fence(tmp_path, ends_in_s, grace_s=0.001).check(process.pid)
    assert process.wait(10) == -signal.SIGKILL


def test_a_renewal_after_the_end_does_not_save_the_process(tmp_path, process, monkeypatch):
    watching, now_s = fence(tmp_path, -1, grace_s=100), time.clock_gettime(time.CLOCK_BOOTTIME)
    watching.check(process.pid)
    process.stdin.write(b"\n")
    process.stdin.flush()
    assert process.stdout.readline() == b"term\n"
    (tmp_path / "lease").write_text(str(now_s + 1000))
    monkeypatch.setattr(time, "clock_gettime", lambda _: now_s + 100)
    watching.check(process.pid)
    assert process.wait(10) == -signal.SIGKILL


def test_a_valid_lease_sends_no_signal(tmp_path, monkeypatch):
    sent = []
    monkeypatch.setattr(os, "kill", lambda *arguments: sent.append(arguments))
    (watching := fence(tmp_path, 100, grace_s=0)).check(os.getpid())
    assert (sent, watching.tripped) == ([], False)


async def test_a_task_is_killed_before_the_managers_count_it_as_fenced(tmp_path):
    """A node counts as down one period after its last heartbeat, at the earliest."""
    Lease(tmp_path / "lease").renew(sent_s=1000, period_s=5)
    killed_s = float((tmp_path / "lease").read_text()) + STOP_GRACE_S + POLL_SECONDS
    assert killed_s < 1000 + 5 + FENCED_AFTER_NS / NS
