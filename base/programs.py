"""Runs a short program to its end. Programs that stream, stay, or need a terminal are started by their owners."""

from __future__ import annotations

import subprocess
from collections.abc import Sequence


class ProgramError(Exception):
    """The text says why. The caller adds what it was trying to do."""


def run_program(command: Sequence[str], *, timeout_s: float, stdin: str = "") -> str:
    """Returns the standard output. Blocking.

    Raises ProgramError if the program cannot be started, fails, or is killed at the time limit.
    """
    try:
        done = subprocess.run(command, input=stdin, capture_output=True, text=True, timeout=timeout_s, check=False)
    except subprocess.TimeoutExpired:
        raise ProgramError(f"{command[0]} did not end in {timeout_s:g} s") from None
    except OSError as error:
        raise ProgramError(str(error)) from error
    if done.returncode != 0:
        raise ProgramError(done.stderr.strip() or f"{command[0]} exited with {done.returncode}")
    return done.stdout
