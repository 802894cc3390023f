"""Runs the programs that read or write a volume's files in a sandbox of bubblewrap.

A container controls those files, and another node controls what the programs receive. So they see only the volume and
the installed programs, cannot open devices, and have no network.
"""

import os
import tempfile
from collections.abc import AsyncIterator, Mapping, Sequence
from contextlib import asynccontextmanager
from pathlib import Path
from typing import Any

from api.errors import Internal
from base import interpreter
from worker.engine.runtime.bubblewrap import Sandbox
from worker.volumes import programs

CODE = {str(path): path for path in (Path(interpreter.LAUNCHER), Path(interpreter.ROOT, "worker/volumes"))}
"""What a sandbox needs to run a module of this package that imports only the standard library."""
READ = ("DAC_OVERRIDE", "SYS_CHROOT")
WRITE = ("DAC_OVERRIDE", "CHOWN", "FOWNER", "FSETID")
"""Capabilities."""

_OTHER_USER = 1000


def tree_at(inside: str, tree: Path) -> dict[str, Path]:
    """Return the mount that shows a tree at this path of a sandbox. A single file appears as a directory with it."""
    return {f"{inside}/{tree.name}" if tree.is_file() else inside: tree}


@asynccontextmanager
async def run_child(
    argv: Sequence[str],
    capabilities: Sequence[str],
    *,
    readable: Mapping[str, Path] | None = None,
    writable: Mapping[str, Path] | None = None,
    files: Mapping[str, str | bytes] | None = None,
    pass_fds: Sequence[int] = (),
    **options: Any,
) -> AsyncIterator[programs.Child]:
    """As `programs.run_child`. Directories and the content of files are given by their paths in the sandbox."""
    sandbox = Sandbox(capabilities, {**CODE, **(readable or {})}, writable or {}, files or {})
    async with programs.run_child(argv, sandbox=sandbox, pass_fds=pass_fds, **options) as child:
        yield child


async def try_once() -> None:
    """Write a file as a copy would: as root, into another user's directory. Raises ShoalError or OSError."""
    with tempfile.TemporaryDirectory(prefix="shoal-sandbox-") as directory:
        os.chown(directory, _OTHER_USER, _OTHER_USER)
        # Python and Shoal's code must work in the sandbox too, because copies need both.
        write = interpreter.command("worker.volumes.writetest", "/volume/file")
        async with run_child(write, WRITE, writable={"/volume": Path(directory)}) as child:
            code, errors = await child.result()
    if code:
        raise Internal(programs.first_lines(errors) or f"exit status {code}")
