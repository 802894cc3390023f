"""Runs rsync, restic and find as children that end with their caller, and with the daemon."""

from __future__ import annotations

import asyncio
import os
import shutil
import signal
import socket
import subprocess
from collections.abc import AsyncIterator, Mapping, Sequence
from contextlib import asynccontextmanager, suppress
from typing import Any, NamedTuple

from api.errors import NotSupported
from base import libc
from base.supervise import alongside, to_its_end

INTERRUPT_S = 3.0
"""restic removes its lock when it is interrupted."""
ERROR_BYTES = 4096
_PACKAGES = {"bwrap": "bubblewrap", "ssh": "openssh-client"}


class Child(NamedTuple):
    process: asyncio.subprocess.Process
    errors: asyncio.Task[str]
    """The beginning and the end of its standard error."""

    async def result(self) -> tuple[int, str]:
        return await self.process.wait(), await self.errors


def require(program: str) -> str:
    """The program's path. Raises NotSupported."""
    if (path := shutil.which(program)) is None:
        package = _PACKAGES.get(program, program)
        raise NotSupported(f"{program} is not installed on node {socket.gethostname()} (apt install {package})")
    return path


@asynccontextmanager
async def running(
    argv: Sequence[str], environment: Mapping[str, str] | None = None, **options: Any
) -> AsyncIterator[Child]:
    """`options`: for `asyncio.create_subprocess_exec`. Leaving the block ends the child and its descendants."""
    options = {"stdin": subprocess.DEVNULL, "stdout": subprocess.DEVNULL, **options}
    process = await to_its_end(
        asyncio.create_subprocess_exec(
            *(require("setpriv"), "--pdeathsig", "INT", "--", require(argv[0]), *argv[1:]),
            env={"PATH": os.environ.get("PATH", os.defpath), "LC_ALL": "C.UTF-8", **(environment or {})},
            stderr=subprocess.PIPE,
            start_new_session=True,
            **options,
        )
    )
    try:
        assert process.stderr is not None
        async with alongside(_excerpt(process.stderr)) as errors:
            yield Child(process, errors)
    finally:
        await to_its_end(_end(process))


async def _end(process: asyncio.subprocess.Process) -> None:
    if process.returncode is None:
        with suppress(ProcessLookupError, TimeoutError):
            os.killpg(process.pid, signal.SIGINT)
            async with asyncio.timeout(INTERRUPT_S):
                await _drained(process)
        with suppress(ProcessLookupError):
            os.killpg(process.pid, signal.SIGKILL)
        await _drained(process)


async def _drained(process: asyncio.subprocess.Process) -> None:
    """Until no descendant holds the child's pipes: none of them writes to a copy any more."""
    for pipe in filter(None, (process.stdout, process.stderr)):
        while await pipe.read(1 << 16):
            pass
    await process.wait()


async def _excerpt(pipe: asyncio.StreamReader) -> str:
    first, last = b"", b""
    while data := await pipe.read(1 << 16):
        room = ERROR_BYTES - len(first)
        first, last = first + data[:room], (last + data[room:])[-ERROR_BYTES:]
    return (first + last).decode(errors="replace")


async def output(
    argv: Sequence[str], environment: Mapping[str, str] | None = None, **options: Any
) -> tuple[int, bytes, str]:
    """Exit code, standard output, and standard error."""
    async with running(argv, environment, stdout=subprocess.PIPE, **options) as child:
        assert child.process.stdout is not None
        data = await child.process.stdout.read()
        code, errors = await child.result()
    return code, data, errors


def memory_file(content: str | bytes) -> int:
    """A descriptor of a private file that is never on a disk. The caller closes it."""
    descriptor = libc.memfd_create("shoal")
    os.fchmod(descriptor, 0o600)
    with open(descriptor, "wb", closefd=False) as file:
        file.write(content.encode() if isinstance(content, str) else content)
        file.seek(0)
    return descriptor


def first_lines(errors: str, count: int = 2) -> str:
    return "; ".join([line.strip() for line in errors.splitlines() if line.strip()][:count])[:600]
