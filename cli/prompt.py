"""Questions for a user at a terminal."""

from __future__ import annotations

import os
import sys
from pathlib import Path

from cli import output


def is_interactive() -> bool:
    """Whether someone can see a question and answer it. A CI job has neither."""
    return sys.stdin is not None and sys.stdin.isatty() and sys.stderr.isatty()


def is_typed_by_person() -> bool:
    """Whether a person has typed this command. A question that earlier releases did not ask is put only then, because
    it would stop a script that runs in a terminal.

    An interactive shell makes each command the leader of the terminal's foreground process group. A script or `make`
    leads that group itself. Under `ssh -t` or `docker run -t`, the command also leads the session.
    """
    if not is_interactive():
        return False
    try:
        foreground_group = os.tcgetpgrp(sys.stdin.fileno())
    except OSError:  # it is not this process's controlling terminal
        return False
    return foreground_group == os.getpid() and os.getsid(0) != os.getpid() and not _is_started_by_wrapper()


def _is_started_by_wrapper() -> bool:
    """These programs also make their command the leader of the foreground group, whoever has started them."""
    try:
        parent = Path(f"/proc/{os.getppid()}/comm").read_text(errors="replace").strip()
    except OSError:  # macOS
        return "SUDO_COMMAND" in os.environ
    return parent in ("sudo", "sudo-rs", "docker-init", "tini")


def confirm(statement: str = "") -> bool:
    """Only a clear yes counts, so the end of the input is a no."""
    output.write(sys.stderr, f"{output.make_printable(statement)} Continue? [y/N] ".lstrip())
    return sys.stdin.readline().strip().lower() in ("y", "yes")
