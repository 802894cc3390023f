"""The targets of proxied ports. Pure; standard library only, because the proxy and the daemon share this module."""

from typing import Any, NamedTuple

MOST_TRIES = 8
"""Tasks to try for one connection."""


class Entry(NamedTuple):
    """The tasks behind a published port, by their addresses on the ingress network."""

    port: int
    """Where the tasks listen."""
    near: tuple[str, ...] = ()
    """Tasks of this host, which are tried first."""
    far: tuple[str, ...] = ()
    plain: bool = False
    """Connections begin without a header."""

    @staticmethod
    def decode(value: Any) -> Entry:
        """An entry from JSON. Raises TypeError or ValueError for other values."""
        port, near, far, plain = value
        return Entry(int(port), tuple(map(str, near)), tuple(map(str, far)), bool(plain))


def in_turn(entry: Entry, turn: int) -> list[str]:
    """The tasks to try for connection number `turn`, best first. Consecutive connections start with consecutive tasks,
    so all tasks get the same number of connections."""
    order: list[str] = []
    for tasks in (entry.near, entry.far):
        first = turn % len(tasks) if tasks else 0
        order += tasks[first : first + MOST_TRIES] + tasks[: min(first, MOST_TRIES)]
    return order[:MOST_TRIES]
