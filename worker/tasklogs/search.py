"""Runs searches in this node's logs, each in a process of its own (`scan.py`)."""

import asyncio
import signal
from collections.abc import AsyncGenerator, Callable, Iterable
from contextlib import suppress
from pathlib import Path
from typing import Final

import msgspec

from api.errors import Internal, Unavailable
from api.types.logsearch import LogMatches, LogSearch
from base import decoding, interpreter
from base.supervise import run_alongside
from worker.engine.containers.model import ContainerRecord
from worker.tasklogs.archive import logged_task
from worker.tasklogs.scan import CPU_S, LENGTH, Job

SEARCHES_MAX: Final = 8
KEEPALIVE_S: Final = 3.0


class LogSearcher:
    """One per daemon."""

    def __init__(self, root: Path, containers: Callable[[], Iterable[tuple[ContainerRecord, Path]]]) -> None:
        """`containers`: all of the engine, each with its log file."""
        self._root = root
        self._containers = containers
        self._running = 0

    async def search(self, search: LogSearch) -> AsyncGenerator[LogMatches]:
        """Yields at least every `KEEPALIVE_S`. Closing the generator ends the process. Raises ShoalError."""
        if self._running >= SEARCHES_MAX:
            raise Unavailable(f"it is already running {SEARCHES_MAX} searches")
        tasks = ((logged_task(record), str(path)) for record, path in self._containers())
        job = Job(search, str(self._root), [(task, path) for task, path in tasks if task and search.selects(task)])
        self._running += 1
        try:
            process = await _start_search_process()
            try:
                assert process.stdin is not None
                process.stdin.write(msgspec.msgpack.encode(job))
                process.stdin.close()
                while True:
                    async with run_alongside(_receive_result(process)) as receiving:
                        while not (await asyncio.wait([receiving], timeout=KEEPALIVE_S))[0]:
                            yield LogMatches()
                    if (matches := receiving.result()) is None:
                        return
                    yield matches
            finally:
                with suppress(ProcessLookupError):
                    process.kill()
                await process.communicate()
        finally:
            self._running -= 1


async def _start_search_process() -> asyncio.subprocess.Process:
    pipe = asyncio.subprocess.PIPE
    try:
        return await asyncio.create_subprocess_exec(
            *interpreter.command("worker.tasklogs.scan", libraries=True), stdin=pipe, stdout=pipe, stderr=pipe
        )
    except OSError as error:
        raise Internal(f"cannot start the search: {error}") from None


async def _receive_result(process: asyncio.subprocess.Process) -> LogMatches | None:
    """None after the last. Raises ShoalError."""
    assert process.stdout is not None
    assert process.stderr is not None
    with suppress(asyncio.IncompleteReadError):
        (length,) = LENGTH.unpack(await process.stdout.readexactly(LENGTH.size))
        return decoding.from_msgpack(await process.stdout.readexactly(length), LogMatches)
    reason = (await process.stderr.read()).decode(errors="replace").strip().rpartition("\n")[2]
    status = await process.wait()
    if status == -signal.SIGXCPU:
        raise Unavailable(f"the search used more than {CPU_S} s of CPU time: simplify the pattern, or use --since")
    if status:
        raise Internal(f"the search failed with status {status}: {reason}")
    return None
