"""Thaws frozen containers if the daemon dies or hangs during a freeze. A program of its own, with the standard library
only. Arguments: seconds, then pairs of a cgroup file and the value that thaws it."""

import contextlib
import os
import select


def main(seconds: str, *pairs: str) -> None:
    readable, _, _ = select.select([0], [], [], float(seconds))
    if not (readable and os.read(0, 1)):
        for path, value in zip(pairs[::2], pairs[1::2], strict=True):
            with contextlib.suppress(OSError), open(path, "w", encoding="ascii") as file:
                file.write(value)
