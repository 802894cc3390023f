"""`shoald`: runs the daemon. For `shoald COMMAND` and `shoald --help` it starts the program `shoal` in its place."""

from __future__ import annotations

import os
import sys
from collections.abc import Sequence

CLI = os.path.join(os.path.dirname(os.path.dirname(os.path.abspath(__file__))), "cli/shoald.py")


def main(argv: Sequence[str] | None = None) -> int:
    """Returns the process's exit status."""
    if not __debug__:
        print("shoald: refuses to run under python -O: assertions guard its invariants", file=sys.stderr)
        return 2
    words = list(sys.argv[1:] if argv is None else argv)
    if words and (not words[0].startswith("-") or {"-h", "--help"} & set(words)):
        os.execv(sys.executable, [sys.executable, "-I" if sys.flags.isolated else "-P", CLI, sys.argv[0], *words])
    from daemon import process

    return process.run(words)


if __name__ == "__main__":
    sys.exit(main())
