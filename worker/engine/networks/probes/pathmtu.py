"""Measures the path MTU to each node with padded probes that may not be fragmented (RFC 8899). Pure.

The measurement needs no ICMP errors, which many networks drop.
"""

from __future__ import annotations

from collections.abc import Collection
from dataclasses import dataclass

SIZES = (1500, 1492, 1480, 1476, 1460, 1450, 1440, 1420, 1410, 1400, 1392, 1380, 1370, 1350, 1320, 1300, 1280, 1200)
"""The usual MTUs of Ethernet, PPPoE, tunnels, clouds and VPNs."""
TRIES = 3
"""First the largest size is tried this often, then all sizes."""
REPLY_S = 2.0
REPEAT_S = 300.0


@dataclass
class _Path:
    mtu: int = 0
    """The last result; 0 without one."""
    due_s: float = float("-inf")
    tries: int = 0
    largest: int = 0
    """The largest size with a reply in the current measurement."""


class PathMtu:
    """The paths to all nodes, by underlay address."""

    def __init__(self) -> None:
        self._paths: dict[str, _Path] = {}

    def keep(self, nodes: Collection[str]) -> None:
        self._paths = {node: self._paths.get(node) or _Path() for node in nodes}

    def sizes(self, node: str, now_s: float) -> tuple[int, ...]:
        """The sizes to send now. Call with each regular probe of a node that has replied to the one before."""
        path = self._paths.get(node)
        if path is None or now_s < path.due_s:
            return ()
        if path.tries == 2 * TRIES:
            self._finish(path, now_s)
            return ()
        path.tries += 1
        if path.tries == 2 * TRIES:
            path.due_s = now_s + REPLY_S
        return SIZES[:1] if path.tries <= TRIES else tuple(size for size in SIZES if size > path.largest)

    def replied(self, node: str, size: int, now_s: float) -> None:
        path = self._paths.get(node)
        if path is not None and path.tries:
            path.largest = max(path.largest, size)
            if size == SIZES[0]:
                self._finish(path, now_s)

    def of(self, node: str) -> int:
        """0 while unknown."""
        return self._paths[node].mtu if node in self._paths else 0

    def smallest(self, responding: Collection[str]) -> int:
        """The MTU that fits all paths; 0 until the paths to all responding nodes are measured."""
        if not all(self.of(node) for node in responding if node in self._paths):
            return 0
        return min((path.mtu for path in self._paths.values() if path.mtu), default=0)

    @staticmethod
    def _finish(path: _Path, now_s: float) -> None:
        path.mtu = path.largest or path.mtu
        path.due_s, path.tries, path.largest = now_s + REPEAT_S, 0, 0
