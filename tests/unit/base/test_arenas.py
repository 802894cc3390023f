"""The limit of malloc's heaps, as glibc itself reports it."""

import subprocess
import sys

import pytest

from base.libc import libc
from lab.paths import ROOT

PROGRAM = """
import sys, threading
from base.libc import libc, limit_arenas

if sys.argv[1:]:
    limit_arenas(int(sys.argv[1]))
all_started = threading.Barrier(5)
threads = [threading.Thread(target=lambda: (bytearray(10_000), all_started.wait())) for _ in range(5)]
for thread in threads:
    thread.start()
for thread in threads:
    thread.join()
libc.malloc_stats()
"""


def arenas(*limit: str) -> int:
    command = [sys.executable, "-c", PROGRAM, *limit]
    done = subprocess.run(command, cwd=ROOT, env={}, capture_output=True, text=True, check=True, timeout=60)
    return done.stderr.count("Arena ")


@pytest.mark.skipif(not hasattr(libc, "malloc_stats"), reason="needs glibc")
def test_threads_share_the_given_number_of_arenas() -> None:
    assert arenas() > 2
    assert arenas("2") == 2
