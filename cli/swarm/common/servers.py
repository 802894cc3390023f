"""Recognizes the commands that start a database server. Pure."""

import posixpath
import re
import shlex
from collections.abc import Sequence
from itertools import pairwise
from typing import Final

_SERVERS: Final = frozenset(
    {
        *("postgres", "postmaster", "mysqld", "mysqld_safe", "mariadbd", "mariadbd-safe", "mongod"),
        *("redis-server", "valkey-server", "rabbitmq-server", "clickhouse-server", "influxd", "etcd"),
    }
)
_CONTROLLERS: Final = ("pg_ctl", "pg_ctlcluster")
"""They start a server with `start` or `restart`."""
_LAUNCHERS: Final = ("env", "exec", "nohup", "tini", "dumb-init")
_USER_LAUNCHERS: Final = ("gosu", "su-exec", "su", "runuser")
"""Their first operand is a user, who is often named like the server."""
_SHELLS: Final = ("sh", "ash", "bash", "dash")


def starts_server(command: Sequence[str]) -> bool:
    """Whether the command starts a known database server, itself or through other programs."""
    if not command:
        return False
    name, *arguments = strip_program_directory(command)
    if name in _SERVERS:
        return True
    if name in _CONTROLLERS:
        return "start" in arguments or "restart" in arguments
    if name in (*_SHELLS, "su", "runuser"):
        for option, script in pairwise(arguments):
            if re.fullmatch(r"-[a-z]*c", option):
                return any(map(starts_server, _commands_of(script)))
    while arguments and arguments[0].startswith("-"):
        del arguments[0]
    if name in _USER_LAUNCHERS:
        return starts_server(["exec", *arguments[1:]])
    is_launcher = name in _LAUNCHERS or name in _SHELLS or name.endswith("entrypoint.sh")
    is_assignment = re.match(r"\w+=", command[0]) is not None
    return (is_launcher or is_assignment) and starts_server(arguments)


def _commands_of(script: str) -> list[list[str]]:
    """The simple commands of a shell script. A script with unbalanced quotes has none."""
    words = shlex.shlex(script, posix=True, punctuation_chars="();&|\n")
    words.whitespace, words.whitespace_split = " \t", True
    commands: list[list[str]] = [[]]
    try:
        for word in words:
            if word.strip("();&|\n"):
                commands[-1].append(word)
            else:
                commands.append([])
    except ValueError:
        return []
    return commands


def strip_program_directory(command: Sequence[str]) -> list[str]:
    """The command without the directory of its program."""
    return [posixpath.basename(command[0]), *command[1:]] if command else []
