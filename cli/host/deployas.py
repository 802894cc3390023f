"""`python -I -m cli.host.deployas USER ARGUMENT...`: `shoal deploy` as an unprivileged user, for the web UI.

The modules are loaded first, because Python and Shoal may lie below a directory that only root can enter.
"""

from __future__ import annotations

import importlib
import sys

from base import privileges
from cli.main import main

MODULES = ("cli.swarm.deploy.command", "encodings.idna", "gzip", "locale", "pwd", "shutil", "_strptime")

if __name__ == "__main__":
    for module in MODULES:
        importlib.import_module(module)
    privileges.become(int(sys.argv[1]))
    sys.exit(main(["deploy", *sys.argv[2:]]))
