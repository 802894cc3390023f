"""Real processes that wait for a CPU, are stopped, or sleep."""

import os
import signal
import subprocess
import time
from contextlib import ExitStack
from types import SimpleNamespace

import pytest

from base import starvation
from tests.support.waiting import until

SPIN = ["sh", "-c", "while :; do :; done"]


@pytest.fixture
def start():
    """All processes share one CPU."""
    with ExitStack() as stack:

        def start_process(argv):
            process = stack.enter_context(subprocess.Popen(argv))
            stack.callback(process.kill)
            os.sched_setaffinity(process.pid, [min(os.sched_getaffinity(0))])
            return process

        yield start_process


def test_a_process_that_gets_no_cpu_is_starved_for_a_limited_time(start, monkeypatch):
    start(SPIN)
    starved = start(SPIN)
    os.setpriority(os.PRIO_PROCESS, starved.pid, 19)
    silence = starvation.Silence(starved.pid)
    until(silence.is_starvation, what="the process to count as starved")
    monkeypatch.setattr(starvation, "PATIENCE_S", 0)
    assert not silence.is_starvation()


def test_a_process_that_runs_and_does_not_respond_hangs(start, monkeypatch):
    silence = starvation.Silence(start(SPIN).pid)
    # The time stands still, so that the process gets its share on a busy machine too.
    soon = time.monotonic() + 0.05
    monkeypatch.setattr(starvation, "time", SimpleNamespace(monotonic=lambda: soon))
    until(lambda: not silence.is_starvation(), what="the process to count as hung")


@pytest.mark.parametrize("argv", [["sleep", "1d"], SPIN])
def test_a_sleeping_or_stopped_process_hangs(start, argv):
    process = start(argv)
    if argv is SPIN:
        process.send_signal(signal.SIGSTOP)
    silence = starvation.Silence(process.pid)
    until(lambda: not silence.is_starvation(), what="the process to count as hung")
