"""A process that holds secrets leaves no core; the programs that it starts may."""

import subprocess
import sys

SCRIPT = """
import ctypes, subprocess, sys
from base.undumpable import leave_no_core
dumpable = "import ctypes; print(ctypes.CDLL(None).prctl(3, 0, 0, 0, 0), flush=True)"
exec(dumpable)
leave_no_core()
exec(dumpable)
subprocess.run([sys.executable, "-c", dumpable], check=True)
"""


def test_only_the_process_itself_becomes_undumpable() -> None:
    done = subprocess.run([sys.executable, "-c", SCRIPT], capture_output=True, text=True, check=True)
    assert done.stdout.split() == ["1", "0", "1"]
