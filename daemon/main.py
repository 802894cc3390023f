"""`shoald`: runs the daemon."""

import shlex
import signal
import sys
from collections.abc import Sequence

from base import interpreter


def main(argv: Sequence[str] | None = None) -> int:
    """Returns the process's exit status."""
    if not __debug__:
        print("shoald: refuses to run under python -O: assertions guard its invariants", file=sys.stderr)
        return 2
    words = list(sys.argv[1:] if argv is None else argv)
    if words and not words[0].startswith("-"):
        print(f"shoald: this is the daemon, which has no commands. Run shoal {shlex.quote(words[0])}", file=sys.stderr)
        return 2
    if {"-h", "--help"} & set(words):
        signal.signal(signal.SIGPIPE, signal.SIG_DFL)  # no traceback for `shoald --help | head`
    interpreter.import_eagerly()
    from daemon import process

    return process.run(words)


if __name__ == "__main__":
    sys.exit(main())
