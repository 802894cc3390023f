"""`shoald`: runs the daemon. For `shoald COMMAND` and `shoald --help` it starts the program `shoal` in its place."""

from __future__ import annotations

import os
import sys
from collections.abc import Sequence

from base import interpreter


def main(argv: Sequence[str] | None = None) -> int:
    """Returns the process's exit status."""
    if not __debug__:
        print("shoald: refuses to run under python -O: assertions guard its invariants", file=sys.stderr)
        return 2
    words = list(sys.argv[1:] if argv is None else argv)
    if words and (not words[0].startswith("-") or {"-h", "--help"} & set(words)):
        command = interpreter.command("cli.shoald", sys.argv[0], *words, libraries=True)
        os.execv(command[0], command)
    from daemon import process

    return process.run(words)


if __name__ == "__main__":
    sys.exit(main())
