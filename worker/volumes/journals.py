"""Completes a SQLite database that is mounted as a single file: its copy for a backup, and the file after a task's end.

SQLite keeps committed rows in `FILE-wal`, and the pages that undo a half-written transaction in `FILE-journal`. If only
FILE is mounted, both are in the container's own file system, and a copy without them lacks rows or is corrupt.
"""

import asyncio
import os
import shutil
import tempfile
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
        for pid, destination in await local.list_mounts_of(file):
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
        await _recover(file, {"/volume": copy / name})
        for entry in (copy / name).iterdir():
            if entry.name != file.name:
                entry.unlink()
        has_applied = True
    return has_applied


async def apply_leftovers(file: Path, layer: Path, destination: str, ended_ns: int) -> None:
    """Recover the file itself with the journals in the writable layer of a container that has ended, as its program
    would at its next start. The next task has another layer. Raises Internal and OSError."""
    if not await asyncio.to_thread(_is_unchanged_database, file, ended_ns):
        return  # a journal fits only the state in which its writer has left the file
    with tempfile.TemporaryDirectory(dir=layer.parent, prefix="journals-") as scratch:
        await to_its_end(asyncio.to_thread(_copy_journals, Root(layer), destination, Path(scratch, file.name)))
        if not Root(Path(scratch)).is_empty():
            await to_its_end(_recover(file, {"/volume": Path(scratch), f"/volume/{file.name}": file}))


async def _recover(file: Path, mounts: Mapping[str, Path]) -> None:
    command = interpreter.command("worker.volumes.journalhelper", f"/volume/{file.name}")
    async with sandbox.run_child(command, sandbox.WRITE, writable=mounts) as child:
        code, errors = await child.result()
    if code:
        raise Internal(f"failed to apply SQLite's journal of {file}: {programs.first_lines(errors)}")


def _is_unchanged_database(path: Path, since_ns: int) -> bool:
    return path.is_file() and path.stat().st_ctime_ns <= since_ns and _is_database(path)


def _is_database(path: Path) -> bool:
    with path.open("rb") as file:
        return file.read(len(_MAGIC)) == _MAGIC
