"""A child process that runs a stack command as an unprivileged user, for the web UI.

The modules are loaded first, because Python and Shoal may lie below a directory that only root can enter.
"""

import importlib

import cli.main
from base import privileges

COMMANDS = (
    "cli.swarm.deploy.command",
    "cli.swarm.deploy.rollback",
    "cli.swarm.stacks.remove",
    "cli.swarm.stacks.suspension",
)
MODULES = (*COMMANDS, "encodings.idna", "encodings.utf_8_sig", "gzip", "locale", "pwd", "shutil", "_strptime")


def main(user: str, *words: str) -> int:
    for module in MODULES:
        importlib.import_module(module)
    privileges.become(int(user))
    return cli.main.main(words)
