"""Checks whether a pool accepts connections again, without waiting for a client's request."""

import socket
from pathlib import Path
from typing import Final

from worker.engine.syscalls import netns

CONNECT_S: Final = 0.5


def accepts_connections(namespace: Path, target: str) -> bool:
    """`target`: `ADDRESS:PORT`, and options. Blocking."""
    address, _, port = target.split()[0].partition(":")
    try:
        with netns.call(namespace, socket.socket) as client:
            client.settimeout(CONNECT_S)
            client.connect((address, int(port)))
    except OSError:
        return False
    return True
