"""Completes the copy of a SQLite database that is mounted as a single file.

SQLite keeps committed rows in `FILE-wal`, and the pages that undo a half-written transaction in `FILE-journal`. If only
FILE is mounted, both are in the container's own file system, and a copy without them lacks rows or is corrupt.
"""

import asyncio
import os
import shutil
from collections.abc import Mapping
from pathlib import Path
from typing import Final

from api.errors import Internal
from base import interpreter
from base.supervise import to_its_end
from worker.engine.files.root import Root
from worker.engine.files.tree import remove_tree
from worker.volumes import filesystems, programs, sandbox
from worker.volumes.local import LocalVolumes

_SUFFIXES: Final = ("-wal", "-journal")
_MAGIC: Final = b"SQLite format 3\0"


async def collect(local: LocalVolumes, files: Mapping[str, Path], directory: Path) -> None:
    """Copy the journals of the frozen containers into `directory`. `files`: real paths, by their names in the copy."""
    await to_its_end(asyncio.to_thread(remove_tree, directory))
    for name, file in files.items():
        for pid, destination in await local.list_mounts_of_file(file):
            root = Root(Path(f"/proc/{pid}/root"))
            await to_its_end(asyncio.to_thread(_copy_journals, root, destination, directory / name / file.name))


def _copy_journals(root: Root, database: str, target: Path) -> None:
    for suffix in _SUFFIXES:
        try:
            journal = root.open_file(database + suffix, follow=False)
        except FileNotFoundError:
            continue
        with journal:
            if size := os.fstat(journal.fileno()).st_size:
                target.parent.mkdir(mode=0o700, parents=True, exist_ok=True)
                filesystems.require_space(target.parent, size)
                with open(f"{target}{suffix}", "wb") as copy:
                    shutil.copyfileobj(journal, copy)


async def apply(files: Mapping[str, Path], directory: Path, copy: Path) -> bool:
    """Let SQLite recover each database in `copy` with the journals in `directory`. Returns whether there was one."""
    has_applied = False
    for name, file in files.items():
        journals = list((directory / name).glob("*"))
        if not journals or not _is_database(copy / name / file.name):
            continue
        for journal in journals:
            journal.rename(copy / name / journal.name)
        command = interpreter.command("worker.volumes.journalhelper", f"/volume/{file.name}")
        async with sandbox.run_child(command, sandbox.WRITE, writable={"/volume": copy / name}) as child:
            code, errors = await child.result()
        if code:
            raise Internal(f"failed to apply SQLite's journal to the copy of {file}: {programs.first_lines(errors)}")
        for entry in (copy / name).iterdir():
            if entry.name != file.name:
                entry.unlink()
        has_applied = True
    return has_applied


def _is_database(path: Path) -> bool:
    with path.open("rb") as file:
        return file.read(len(_MAGIC)) == _MAGIC
