"""Questions for a user at a terminal."""

from __future__ import annotations

import sys

from cli import output


def is_interactive() -> bool:
    """Whether someone can see a question and answer it. A CI job has neither."""
    return sys.stdin is not None and sys.stdin.isatty() and sys.stderr.isatty()


def confirm(statement: str = "") -> bool:
    """Only a clear yes counts, so the end of the input is a no."""
    output.write(sys.stderr, f"{output.make_printable(statement)} Continue? [y/N] ".lstrip())
    return sys.stdin.readline().strip().lower() in ("y", "yes")
