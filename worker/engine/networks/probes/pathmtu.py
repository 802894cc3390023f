"""Measures the path MTU to each node with padded probes that may not be fragmented (RFC 8899). Pure.

The measurement needs no ICMP errors, which many networks drop. Every CHECK_S it tries the known size, and all sizes
only if that is lost. Every RAISE_S it begins with the largest size instead.
"""

from collections.abc import Collection
from dataclasses import dataclass

SIZES = (1500, 1492, 1480, 1476, 1460, 1450, 1440, 1420, 1410, 1400, 1392, 1380, 1370, 1350, 1320, 1300, 1280, 1200)
"""The usual MTUs of Ethernet, PPPoE, tunnels, clouds and VPNs."""
TOO_SMALL = (1000, 576, 256)
"""Networks do not adapt to these. They are measured so that such a path is reported."""
TRIES = 3
"""First one size is tried this often, then all sizes."""
TRY_S, REPLY_S = 0.4, 2.0
CHECK_S, RAISE_S = 10.0, 300.0
CHECKS_PER_SECOND, CHECK_MAX_S = 1.2, 30.0
"""With more paths than this rate allows, each is checked less often."""


@dataclass
class _Path:
    mtu: int = 0
    """The last result; 0 without one."""
    due_s: float = float("-inf")
    raise_s: float = float("-inf")
    first: int = SIZES[0]
    """The size with which the current measurement has begun."""
    tries: int = 0
    largest: int = 0
    """The largest size with a reply in the current measurement."""


class PathMtu:
    """The paths to all nodes, by underlay address."""

    def __init__(self) -> None:
        self._paths: dict[str, _Path] = {}

    def set_nodes(self, nodes: Collection[str]) -> None:
        self._paths = {node: self._paths.get(node) or _Path() for node in nodes}

    def next_sizes(self, node: str, now_s: float) -> tuple[int, ...]:
        """The sizes to send now. Call only while the node responds to other probes."""
        path = self._paths.get(node)
        if path is None or now_s < path.due_s:
            return ()
        if path.tries == 2 * TRIES:
            self._finish_measurement(path, now_s)
            return ()
        if not path.tries:
            path.first = path.mtu
            if not path.mtu or now_s >= path.raise_s:
                path.first, path.raise_s = SIZES[0], now_s + RAISE_S
        path.tries += 1
        path.due_s = now_s + (REPLY_S if path.tries == 2 * TRIES else TRY_S)
        return (
            (path.first,) if path.tries <= TRIES else tuple(size for size in SIZES + TOO_SMALL if size > path.largest)
        )

    def record_reply(self, node: str, size: int, now_s: float) -> None:
        path = self._paths.get(node)
        if path is not None and path.tries:
            path.largest = max(path.largest, size)
            if size >= path.first:
                self._finish_measurement(path, now_s)

    def of(self, node: str) -> int:
        """0 while unknown."""
        return self._paths[node].mtu if node in self._paths else 0

    def smallest_mtu(self, responding: Collection[str]) -> int:
        """The MTU that fits all paths; 0 until the paths to all responding nodes are measured."""
        if not all(self.of(node) for node in responding if node in self._paths):
            return 0
        return min((path.mtu for path in self._paths.values() if path.mtu), default=0)

    def narrowest(self) -> list[str]:
        """The nodes with the smallest path MTU; none if all measured paths are equal."""
        mtus = {path.mtu for path in self._paths.values() if path.mtu}
        return sorted(node for node, path in self._paths.items() if len(mtus) > 1 and path.mtu == min(mtus))

    def _finish_measurement(self, path: _Path, now_s: float) -> None:
        check_s = min(max(CHECK_S, len(self._paths) / CHECKS_PER_SECOND), CHECK_MAX_S)
        path.mtu = path.largest or path.mtu
        path.due_s, path.tries, path.largest = now_s + check_s, 0, 0
