"""`shoal COMMAND`: finds the command, runs it, and prints its result or error."""

from __future__ import annotations

import contextlib
import io
import os
import sys
from collections.abc import Sequence

from api.errors import ShoalError
from cli.commands import COMMANDS


def main(argv: Sequence[str] | None = None, program: str = "shoal") -> int:
    """Returns the process's exit status."""
    words = list(sys.argv[1:] if argv is None else argv)
    if isinstance(sys.stdout, io.TextIOWrapper):  # users' text may not fit the locale's encoding
        sys.stdout.reconfigure(errors="backslashreplace")
    if not words or words[0] not in COMMANDS:
        _help()
        return 0 if {"-h", "--help"} & set(words) else 2
    try:
        _print(COMMANDS[words[0]].run(words[1:]))
    except ShoalError as error:
        print(f"{program}: {error.message}", file=sys.stderr)
        return 1
    return 0


def _help() -> None:
    """The commands, and then the long list of the daemon's flags."""
    from daemon.config import settings

    commands = [f"  {name:<14}{command.help}" for name, command in COMMANDS.items()]
    _print(
        "\n".join(["commands (see shoald COMMAND --help):", *commands, "\nWithout a command, it runs the daemon.\n"])
    )
    with contextlib.suppress(SystemExit):
        settings.load(["--help"])
    _print("")  # flushes the flags, which argparse has only buffered


def _print(text: str) -> None:
    """Print for an operator, who may stop reading (`| head`)."""
    try:
        print(text, flush=True)
    except BrokenPipeError:
        os.dup2(os.open(os.devnull, os.O_WRONLY), sys.stdout.fileno())  # takes the rest of the buffer
