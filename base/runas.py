"""A child process that runs a program as an unprivileged user.

The daemon can't change the user between fork and exec: Python then copies the whole process, and with it the state of
all other threads.
"""

import os
import sys

from base import privileges


def run(user: int, argv: list[str]) -> None:
    """The program may lie below a directory that only root can enter, such as /root. Raises OSError."""
    program = os.open(argv[0], os.O_PATH)
    privileges.become(user)
    os.execve(argv[0] if os.access(argv[0], os.X_OK) else program, argv, os.environ)


def main(user: str, *argv: str) -> None:
    try:
        run(int(user), list(argv))
    except OSError as error:
        sys.exit(f"cannot run {argv[0]} as the unprivileged user {user}: {error.strerror}")
