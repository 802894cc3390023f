"""The log of a task's container in bounded pieces for the managers, from the reader's current cursor on."""

import asyncio
import time
from collections.abc import AsyncGenerator, Iterable, Iterator, Sequence
from contextlib import aclosing
from typing import Protocol

from api.types.logs import LogCursor, LogEntry, LogPiece, LogsWanted
from api.types.stream import LogOptions
from worker.engine.logs.entries import LogLine

PIECE_BYTES, LONG_BYTES = 32 * 1024, 256 * 1024
"""Size of text: a piece ends with the line that passes the first limit, and within a line at the second."""


class ContainerLogs(Protocol):
    """`worker.engine.containers.engine.Containers`, as seen by tasks' logs."""

    def log_lines(self, ref: str, options: LogOptions, over: asyncio.Event) -> AsyncGenerator[Sequence[LogLine]]: ...

    def log_attributes(self, ref: str) -> dict[str, str]: ...


async def read(
    containers: ContainerLogs, task_id: str, container_id: str, wanted: LogsWanted, over: asyncio.Event
) -> AsyncGenerator[LogPiece]:
    """The wanted part of the task's log. Following ends once `over` is set and everything is sent.

    Raises NotFound for a missing container, NotSupported for an unreadable log.
    """
    cursor = wanted.seen.get(task_id)
    options = LogOptions(
        stdout=wanted.stdout,
        stderr=wanted.stderr,
        follow=wanted.follow,
        since_ns=cursor.time_ns if cursor is not None else wanted.since_ns,
        tail=-1 if cursor is not None else wanted.tail,
    )
    attributes, unseen, pieces = containers.log_attributes(container_id), Unseen(cursor), Pieces()
    if cursor is None and wanted.tail == 0:
        # a reader who goes on later must not pass over more than this
        yield LogPiece(task_id=task_id, from_ns=time.time_ns())
    async with aclosing(containers.log_lines(container_id, options, over)) as read_now:
        async for some in read_now:
            lines = unseen.of(LogEntry(line.time_ns, line.data, line.stream == "stderr") for line in some)
            for piece in pieces.of(lines):
                yield LogPiece(task_id=task_id, lines=piece, attributes=attributes)
    if rest := pieces.rest():
        yield LogPiece(task_id=task_id, lines=rest, attributes=attributes)


class Unseen:
    """Leaves out lines sent before: lines with the same time as the reader's cursor."""

    def __init__(self, cursor: LogCursor | None) -> None:
        self._time_ns, self._left = (cursor.time_ns, cursor.lines) if cursor is not None else (0, 0)

    def of(self, lines: Iterable[LogEntry]) -> list[LogEntry]:
        logs = []
        for line in lines:
            if self._left and line.time_ns == self._time_ns:
                self._left -= 1
            else:
                self._left = 0
                logs.append(line)
        return logs


class Pieces:
    """Cuts a log into pieces at ends of lines, so no line of another task comes between the parts of a long line. An
    unfinished line is held, up to LONG_BYTES."""

    def __init__(self) -> None:
        self._held: list[LogEntry] = []
        self._size = 0

    def of(self, lines: Iterable[LogEntry]) -> Iterator[list[LogEntry]]:
        whole = 0
        for line in lines:
            self._held.append(line)
            self._size += len(line.data)
            ends = line.data.endswith(b"\n")
            whole = len(self._held) if ends else whole
            if self._size >= (PIECE_BYTES if ends else LONG_BYTES):
                yield self._take_entries(len(self._held))
                whole = 0
        if whole:
            yield self._take_entries(whole)

    def rest(self) -> list[LogEntry]:
        """The log is over."""
        return self._take_entries(len(self._held))

    def _take_entries(self, count: int) -> list[LogEntry]:
        taken, self._held = self._held[:count], self._held[count:]
        self._size = sum(len(line.data) for line in self._held)
        return taken
