"""A process without files reports late imports, and does not spin on an error."""

import subprocess
import sys

from base.chrooted import LATE_IMPORT
from lab.paths import ROOT

PROGRAM = """
import asyncio, contextlib, socket, sys
from base import chrooted

async def main():
    loop = asyncio.get_running_loop()
    chrooted.exit_on_error_loop(loop)
    ours, theirs = socket.socketpair()
    theirs.send(b".")
    def readable():
        if sys.argv[1] == "once":
            loop.remove_reader(ours)
        import wave
    loop.add_reader(ours, readable)
    await asyncio.sleep(0.1 if sys.argv[1] == "once" else 30)

chrooted.preload()
sys.path.clear()
asyncio.run(main())
"""


def run(how: str) -> subprocess.CompletedProcess[str]:
    return subprocess.run([sys.executable, "-c", PROGRAM, how], cwd=ROOT, capture_output=True, text=True, timeout=60)


def test_a_reader_that_keeps_failing_ends_the_process_with_a_short_log() -> None:
    done = run("always")
    assert done.returncode == 1
    assert "a callback keeps failing" in done.stderr.splitlines()[-1]
    assert done.stderr.count(f"{LATE_IMPORT} module='wave'") == 1
    assert done.stderr.count("Traceback") < 20


def test_a_single_failure_is_logged_and_survived() -> None:
    done = run("once")
    assert (done.returncode, done.stderr.count("Traceback")) == (0, 1)
