"""`shoal deploy` of release 0.4.0, which decides about data itself, in the same process as today's managers."""

from __future__ import annotations

import importlib
import shutil
import subprocess
import sys

import cli.swarm.common.compose
import cli.swarm.deploy.lock
from api.errors import ShoalError
from cli import output

COMMIT = "799f7482"
PACKAGE = "release_0_4_0"
PATHS = (
    "cli/swarm/deploy",
    "cli/swarm/common",
    "cli/output.py",
    "cli/parser.py",
    "cli/progress.py",
    "api/wire",
    "base/text.py",
    "api/types/mountsharing.py",
)
"""The rest of that client is the same as today's, as far as a deployment needs it."""


def load(directory):
    """Returns a function like `cli.main.main`. None in a tree without that commit."""
    if PACKAGE not in sys.modules and not _unpack(directory):
        return None
    command, compose, lock = (
        importlib.import_module(f"{PACKAGE}.cli.swarm.deploy.{name}") for name in ("command", "compose", "lock")
    )
    present = cli.swarm.common.compose
    compose.docker_program, compose.subprocess = present.docker_program, present.subprocess
    lock.threading = cli.swarm.deploy.lock.threading

    def main(words):
        target, _, *options = words
        try:
            output.print_line(command.main([target, *options]))
        except ShoalError as error:
            output.note(error.message)
            return 1
        return 0

    return main


def _unpack(directory):
    if not shutil.which("git"):
        return False
    git = ["git", "-C", cli.__path__[0] + "/..", "archive", COMMIT, *PATHS]
    archive = subprocess.run(git, capture_output=True, check=False)
    if archive.returncode:
        return False
    tree = directory / PACKAGE
    tree.mkdir()
    subprocess.run(["tar", "-x", "-C", str(tree)], input=archive.stdout, check=True)
    for path in tree.rglob("*.py"):
        text = path.read_text()
        for module in ("cli", "api.wire", "base.text", "api.types.mountsharing"):
            text = text.replace(f"from {module}", f"from {PACKAGE}.{module}")
        path.write_text(text)
    sys.path.append(str(directory))
    return True
