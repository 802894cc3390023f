"""Runs rsync, restic and find as children that end with their caller, and with the daemon.

They count against the containers' memory, and the kernel kills them first: the host's reserve has no room for them.
"""

import asyncio
import os
import shutil
import signal
import socket
import subprocess
from collections.abc import AsyncIterator, Callable, Iterator, Mapping, Sequence
from contextlib import asynccontextmanager, contextmanager, suppress
from contextvars import ContextVar
from pathlib import Path
from typing import Any, NamedTuple

from api.errors import NotSupported, Unavailable
from api.types.victims import COPY_PROGRAM
from base.supervise import run_alongside, to_its_end
from worker.engine.runtime import bubblewrap

INTERRUPT_S = 3.0
"""restic removes its lock when it is interrupted."""
ERROR_BYTES = 4096
_PACKAGES = {"bwrap": "bubblewrap", "ssh": "openssh-client"}
_PLACING = f'{{ echo {COPY_PROGRAM} >/proc/self/oom_score_adj; echo 0 >"$0"; }} 2>/dev/null; exec "$@"'
"""The child does this itself, before it can fork or allocate. It also runs where the kernel refuses either step."""
_PROGRESS_BYTES = 16 * 1024
_PROGRESS_CPU_SHARE = 0.02
"""Both are more than a waiting restic uses in two minutes to renew its lock and to collect garbage."""

cgroup: Path | None = None
"""The directory of the cgroup for the children. The daemon sets it once."""

_listeners: ContextVar[tuple[Callable[[str], None], ...]] = ContextVar("listeners", default=())


class Stalled(Unavailable):
    """A program has made no progress."""


class Child(NamedTuple):
    name: str
    process: asyncio.subprocess.Process
    errors: asyncio.Task[str]
    """The beginning and the end of its standard error."""
    sandboxed: bubblewrap.Command | None = None

    def find_worker(self) -> int:
        """Return the ID of the process that does the work. In a sandbox, `process` only waits for it."""
        inner = None if self.sandboxed is None else self.sandboxed.find_child()
        return inner or self.process.pid

    async def result(self) -> tuple[int, str]:
        code, errors = await self.process.wait(), await self.errors
        if code in bubblewrap.KILLED:
            errors = f"{self.name} was killed: node {socket.gethostname()} may be out of memory\n{errors}"
        return code, errors


@contextmanager
def listening(listener: Callable[[str], None]) -> Iterator[None]:
    """`listener` gets each line of standard error as it is printed, from all children that the block and its tasks
    start. So a caller that ends them at a time limit knows what they were waiting for."""
    token = _listeners.set((*_listeners.get(), listener))
    try:
        yield
    finally:
        _listeners.reset(token)


def require(program: str) -> str:
    """The program's path. Raises NotSupported."""
    if (path := shutil.which(program)) is None:
        package = _PACKAGES.get(program, program)
        raise NotSupported(f"{program} is not installed on node {socket.gethostname()} (sudo apt install {package})")
    return path


@asynccontextmanager
async def run_child(
    argv: Sequence[str],
    environment: Mapping[str, str] | None = None,
    *,
    sandbox: bubblewrap.Sandbox | None = None,
    pass_fds: Sequence[int] = (),
    **options: Any,
) -> AsyncIterator[Child]:
    """Leaving the block ends the child and its descendants.

    `options`: for `asyncio.create_subprocess_exec`, and `error_bytes`, the size of each end of `Child.errors`.
    """
    if sandbox is None:
        async with _start_child(argv[0], argv, environment, pass_fds=pass_fds, **options) as child:
            yield child
        return
    program = require(argv[0])
    require("bwrap")
    async with bubblewrap.sandbox_command(program, argv[1:], sandbox) as command:
        descriptors = [*pass_fds, *command.descriptors]
        async with _start_child(argv[0], command.argv, environment, pass_fds=descriptors, **options) as child:
            yield child._replace(sandboxed=command)


@asynccontextmanager
async def _start_child(
    name: str,
    argv: Sequence[str],
    environment: Mapping[str, str] | None,
    *,
    error_bytes: int = ERROR_BYTES,
    **options: Any,
) -> AsyncIterator[Child]:
    options = {"stdin": subprocess.DEVNULL, "stdout": subprocess.DEVNULL, **options}
    process = await to_its_end(
        asyncio.create_subprocess_exec(
            *(require("setpriv"), "--pdeathsig", "INT", "--", "/bin/sh", "-c", _PLACING, _processes_file()),
            *(require(argv[0]), *argv[1:]),
            env={"PATH": os.environ.get("PATH", os.defpath), "LC_ALL": "C.UTF-8", **(environment or {})},
            stderr=subprocess.PIPE,
            start_new_session=True,
            **options,
        )
    )
    try:
        assert process.stderr is not None
        async with run_alongside(_read_excerpt(process.stderr, error_bytes)) as errors:
            yield Child(name, process, errors)
    finally:
        await to_its_end(_terminate_process(process))


def _processes_file() -> str:
    if cgroup is None:
        return os.devnull
    with suppress(OSError):
        cgroup.mkdir(exist_ok=True)
    return str(cgroup / "cgroup.procs")


async def _terminate_process(process: asyncio.subprocess.Process) -> None:
    if process.returncode is None:
        with suppress(ProcessLookupError, TimeoutError):
            os.killpg(process.pid, signal.SIGINT)
            async with asyncio.timeout(INTERRUPT_S):
                await _wait_until_drained(process)
        with suppress(ProcessLookupError):
            os.killpg(process.pid, signal.SIGKILL)
        await _wait_until_drained(process)


async def _wait_until_drained(process: asyncio.subprocess.Process) -> None:
    """Until no descendant holds the child's pipes: none of them writes to a copy any more."""
    for pipe in filter(None, (process.stdout, process.stderr)):
        while await pipe.read(1 << 16):
            pass
    await process.wait()


async def _read_excerpt(pipe: asyncio.StreamReader, size: int) -> str:
    first, last, unfinished = bytearray(), b"", b""
    while data := await pipe.read(1 << 16):
        *lines, unfinished = (unfinished[:ERROR_BYTES] + data).split(b"\n")
        for listener in _listeners.get():
            for line in filter(bytes.strip, lines):
                listener(line.decode(errors="replace"))
        room = size - len(first)
        first += data[:room]
        last = (last + data[room:])[-size:]
    return (first + last).decode(errors="replace")


async def output(
    argv: Sequence[str], environment: Mapping[str, str] | None = None, *, stall_s: float = 0, **options: Any
) -> tuple[int, bytes, str]:
    """Exit code, standard output, and standard error. Raises Stalled after `stall_s` without progress."""
    async with run_child(argv, environment, stdout=subprocess.PIPE, **options) as child:
        assert child.process.stdout is not None
        async with run_alongside(child.process.stdout.read()) as reading:
            if stall_s:
                await _watch_progress(child, reading, stall_s)
            data = await reading
        code, errors = await child.result()
    return code, data, errors


async def _watch_progress(child: Child, reading: asyncio.Task[bytes], stall_s: float) -> None:
    """The kernel's counters show progress for every command and release of a program, whatever it prints."""
    loop = asyncio.get_running_loop()
    last, last_at = (0, 0.0), loop.time()
    while not (await asyncio.wait([reading], timeout=stall_s / 10))[0]:
        work = _work_of(child.find_worker())
        if work is None or work[0] - last[0] >= _PROGRESS_BYTES or work[1] - last[1] >= _PROGRESS_CPU_SHARE * stall_s:
            last, last_at = work or last, loop.time()
        elif loop.time() - last_at >= stall_s:
            raise Stalled(f"{child.name} made no progress for {stall_s:g} s")


def _work_of(pid: int) -> tuple[int, float] | None:
    """The bytes that a process has read and written, and its CPU seconds. None if the kernel does not tell."""
    try:
        counters = dict(line.split(": ") for line in Path(f"/proc/{pid}/io").read_text().splitlines())
        user, system = Path(f"/proc/{pid}/stat").read_text().rpartition(") ")[2].split()[11:13]
    except OSError:
        return None
    return int(counters["rchar"]) + int(counters["wchar"]), (int(user) + int(system)) / os.sysconf("SC_CLK_TCK")


def first_lines(errors: str, count: int = 2) -> str:
    return "; ".join([line.strip() for line in errors.splitlines() if line.strip()][:count])[:600]
