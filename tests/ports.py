"""Ports for tests that give a port away and take it again.

A port that the kernel chooses may go to any outgoing connection in between. These lie below the kernel's range.
"""

import collections
import random
import socket

_CHOICE = range(20_000, 32_000)
_recent: collections.deque[int] = collections.deque(maxlen=1000)
"""The kernel takes a port for free until its server listens, and servers on the simulated network never tell it."""


def free_port() -> int:
    """A TCP port that nobody has, on any address of either family."""
    for port in random.SystemRandom().sample(_CHOICE, 100):
        if port in _recent:
            continue
        try:
            socket.create_server(("::", port), family=socket.AF_INET6, dualstack_ipv6=True).close()
        except OSError:
            continue
        _recent.append(port)
        return port
    raise RuntimeError("a hundred ports are taken")
