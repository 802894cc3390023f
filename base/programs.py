"""Runs a short program to its end. Programs that stream, stay, or need a terminal are started by their owners."""

import subprocess
from collections.abc import Sequence

QUOTE_CHARACTERS_MAX = 600


class ProgramError(Exception):
    """The text says why. The caller adds what it was trying to do."""


def quote_last_line(output: str | bytes | None) -> str:
    """The end of an error about a program that was ended at a time limit; empty if it has printed nothing. A program
    that retries has usually said why."""
    text = output.decode(errors="replace") if isinstance(output, bytes) else output or ""
    line = text.strip().rpartition("\n")[2].strip()
    return f". Its last message: {line[:QUOTE_CHARACTERS_MAX]}" if line else ""


def run_program(command: Sequence[str], *, timeout_s: float, stdin: str = "") -> str:
    """Returns the standard output. Blocking.

    Raises ProgramError if the program cannot be started, fails, or is killed at the time limit.
    """
    try:
        done = subprocess.run(command, input=stdin, capture_output=True, text=True, timeout=timeout_s, check=False)
    except subprocess.TimeoutExpired as error:
        raise ProgramError(f"{command[0]} did not end in {timeout_s:g} s{quote_last_line(error.stderr)}") from None
    except OSError as error:
        raise ProgramError(str(error)) from error
    if done.returncode != 0:
        raise ProgramError(done.stderr.strip() or f"{command[0]} exited with {done.returncode}")
    return done.stdout
