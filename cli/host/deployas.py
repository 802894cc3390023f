"""`python -I -m cli.host.deployas USER COMMAND ARGUMENT...`: a stack command as an unprivileged user, for the web UI.

The modules are loaded first, because Python and Shoal may lie below a directory that only root can enter.
"""

from __future__ import annotations

import importlib
import sys

from base import privileges
from cli.main import main

COMMANDS = ("cli.swarm.deploy.command", "cli.swarm.deploy.rollback", "cli.swarm.stacks.remove")
MODULES = (*COMMANDS, "encodings.idna", "gzip", "locale", "pwd", "shutil", "_strptime")

if __name__ == "__main__":
    for module in MODULES:
        importlib.import_module(module)
    privileges.become(int(sys.argv[1]))
    sys.exit(main(sys.argv[2:]))
