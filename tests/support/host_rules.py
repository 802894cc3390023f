"""Shared by the tests of host rules."""

import subprocess

from lab.paths import base_environment, program
from worker.engine.networks.kernel.nft import Context


def listed() -> str:
    context = Context()
    try:
        return context.run("list ruleset")
    finally:
        context.free()


def nft(commands: str) -> None:
    """Change the rules of the calling thread's namespace as another program: shoald ignores its own changes."""
    subprocess.run([program("nft"), "-f", "-"], input=commands.encode(), env=base_environment(), check=True)
