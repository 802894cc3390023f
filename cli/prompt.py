"""Questions for a user at a terminal."""

import contextlib
import sys
import time
from typing import Final

from cli import output

_PIPE_DELAY_S: Final = 0.2


def has_terminal() -> bool:
    """Whether an answer can be typed. A CI job and a pipe have none."""
    return sys.stdin is not None and sys.stdin.isatty()


def ask(question: str) -> bool:
    """Only a clear yes counts, so the end of the input is a no."""
    with contextlib.ExitStack() as stack:
        stream = sys.stderr
        if not stream.isatty():  # as with 2>&1 | tee, or 2>log, where the user would not see the question
            with contextlib.suppress(OSError):
                stream = stack.enter_context(open("/dev/tty", "w", errors="backslashreplace"))
                time.sleep(_PIPE_DELAY_S)  # so that tee shows the plan first
        output.write(stream, f"{output.make_printable(question)} [y/N] ")
    return sys.stdin.readline().strip().lower() in ("y", "yes")
