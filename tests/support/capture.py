"""Captures the packets of a link."""

import contextlib
import subprocess
import sys
from collections.abc import Iterator, Mapping, Sequence

from tests.support.waiting import DEADLINE_S

_SNIFF = """
import select, socket, sys
sniffer = socket.socket(socket.AF_PACKET, socket.SOCK_RAW, 0)
sniffer.bind((sys.argv[1], 3))
print(flush=True)
while sniffer in select.select([sniffer, sys.stdin], [], [])[0]:
    sys.stdout.buffer.write(sniffer.recv(65536))
"""


@contextlib.contextmanager
def capture_packets(enter: Sequence[str], link: str, env: Mapping[str, str] | None = None) -> Iterator[bytearray]:
    """Yields a buffer that has the packets after the block. `enter` runs a command in the link's namespace."""
    packets, command = bytearray(), [*enter, sys.executable, "-I", "-c", _SNIFF, link]
    with subprocess.Popen(command, stdin=subprocess.PIPE, stdout=subprocess.PIPE, env=env, pipesize=1 << 20) as sniffer:
        sniffer.stdout.readline()
        yield packets
        packets += sniffer.communicate(timeout=DEADLINE_S)[0]
