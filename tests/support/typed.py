"""Runs a command on a terminal of its own."""

import contextlib
import os
import subprocess


def run_on_terminal(words, answer="", **options):
    """Returns what the terminal has shown. The command leads the session, as under `ssh -t`."""
    outer, inner = os.openpty()
    with open(outer, "r+b", buffering=0) as terminal:
        with open(inner, "r+b", buffering=0) as device:
            process = subprocess.Popen(["setsid", "-wc", *words], stdin=device, stdout=device, stderr=device, **options)
        terminal.write(answer.encode())
        shown = b""
        with process, contextlib.suppress(OSError):  # EIO, once the command has ended
            while chunk := terminal.read(4096):
                shown += chunk
    return shown.decode()


def type_command(line, answer="", **options):
    """As `run_on_terminal`, in a shell with job control."""
    return run_on_terminal(["bash", "--norc", "-ic", f"{line}; true"], answer, **options)
