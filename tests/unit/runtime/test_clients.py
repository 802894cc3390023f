"""A monitor's connections."""

import subprocess
import sys
from pathlib import Path

from lab.paths import ROOT

PROGRAM = """
import resource, socket, sys, time
from worker.engine.runtime.clients import Peers, listen
from worker.engine.runtime.reactor import Reactor

reactor, listener, client = Reactor(""), listen(sys.argv[1]), socket.socket(socket.AF_UNIX)
peers = Peers(reactor, print, bool, print)
peers.serve(listener)
client.connect(sys.argv[1])
limits = resource.getrlimit(resource.RLIMIT_NOFILE)
resource.setrlimit(resource.RLIMIT_NOFILE, (3, limits[1]))
turns, end = 0, time.monotonic() + 0.1
while time.monotonic() < end:
    reactor.turn(0)
    turns += 1
resource.setrlimit(resource.RLIMIT_NOFILE, limits)
reactor.turn(0)
print(turns, len(peers))
"""


def test_without_descriptors_a_monitor_does_not_spin_and_accepts_later(tmp_path: Path) -> None:
    printed = subprocess.check_output([sys.executable, "-c", PROGRAM, tmp_path / "s"], cwd=ROOT, timeout=60)
    turns, accepted = map(int, printed.split())
    assert turns <= 6
    assert accepted == 1
