"""Thaws frozen containers if the daemon dies or hangs during a freeze. A program of its own, with the standard library
only. Arguments: seconds, then pairs of a cgroup file and the value that thaws it."""

import contextlib
import os
import select
import sys

if __name__ == "__main__":
    readable, _, _ = select.select([0], [], [], float(sys.argv[1]))
    if not (readable and os.read(0, 1)):
        for path, value in zip(sys.argv[2::2], sys.argv[3::2], strict=True):
            with contextlib.suppress(OSError), open(path, "w", encoding="ascii") as file:
                file.write(value)
