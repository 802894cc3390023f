"""The program that searches logs. It is a process of its own, because a regular expression holds Python's global lock
for as long as it takes, and a thread cannot be stopped.

It reads a `Job` from its input, and writes `LogMatches`, each after its length.
"""

import gzip
import os
import re
import resource
import struct
import sys
import zlib
from collections import deque
from collections.abc import Iterable, Iterator
from contextlib import closing
from pathlib import Path
from typing import Final

import msgspec

from api.types.logsearch import LoggedTask, LogMatches, LogSearch, MatchedLine
from api.wire.loglines import visible_text
from base import decoding
from worker.engine.logs.entries import LogLine, Selection, parse_all
from worker.engine.logs.reader import MAX_LINE, LogReader
from worker.tasklogs import files

LENGTH: Final = struct.Struct("!I")
CPU_S: Final = 120
BATCH_CHARACTERS: Final = 32 << 10
LINE_CHARACTERS_MAX: Final = 256 << 10
"""A longer line is searched and sent in parts."""
LATE_LINES_NS: Final = 60 * 10**9
"""The last lines of a container can be logged after its exit."""
TAIL_MAX: Final = 10_000
"""A longer tail is found by reading the log twice."""


class Job(msgspec.Struct, frozen=True):
    search: LogSearch
    root: str
    """Of the kept logs."""
    present: list[tuple[LoggedTask, str]]
    """The selected tasks that have a container, each with its log file."""


def scan(job: Job) -> Iterator[LogMatches]:
    """Kept logs come last, so that a container that is removed meanwhile is found among them."""
    seen = set()
    for task, path in job.present:
        if job.search.removed_only or Path(path).exists():
            seen.add(task.container_id)
            if not job.search.removed_only:
                yield from _find_matches(task, Path(path), job.search)
    for directory in files.list_directories(Path(job.root)):
        kept = files.task_of(directory)
        if kept is not None and kept.container_id not in seen and job.search.selects(kept):
            if 0 < kept.ended_ns < job.search.since_ns - LATE_LINES_NS:
                yield LogMatches(task=kept)
            else:
                yield from _find_matches(kept, directory / files.PLAIN, job.search)


def _find_matches(task: LoggedTask, path: Path, search: LogSearch) -> Iterator[LogMatches]:
    pattern, batch, size, error = re.compile(search.pattern), [], 0, ""
    try:
        for line in _read_tail(path, search):
            text = line.log.removesuffix("\n").removesuffix("\r")
            if pattern.search(visible_text(text)):
                batch.append(MatchedLine(time=line.time, text=text, stderr=line.stream == "stderr"))
                size += len(text) + len(line.time)
                if size >= BATCH_CHARACTERS:
                    yield LogMatches(task=task, lines=batch)
                    batch, size = [], 0
    except (OSError, EOFError, zlib.error) as failure:
        error = f"cannot read the log of {task.name}: {failure}"
    yield LogMatches(task=task, lines=batch, error=error)


def _read_tail(path: Path, search: LogSearch) -> Iterator[LogLine]:
    lines = _join_partial_lines(_read_entries(path, search), search.since_ns)
    if search.tail is None:
        yield from lines
    elif search.tail <= TAIL_MAX:
        yield from deque(lines, maxlen=search.tail)
    else:
        skipped = sum(1 for _ in lines) - search.tail
        lines = _join_partial_lines(_read_entries(path, search), search.since_ns)
        yield from (line for at, line in enumerate(lines) if at >= skipped)


def _join_partial_lines(entries: Iterable[LogLine], since_ns: int) -> Iterator[LogLine]:
    """A long line is logged in parts."""
    begun: dict[str, LogLine] = {}
    for entry in entries:
        if since_ns and entry.time_ns < since_ns:
            continue
        line = entry
        if begun and (first := begun.pop(entry.stream, None)):
            line = LogLine(first.log + entry.log, entry.stream, first.time)
        if line.log.endswith("\n") or len(line.log) >= LINE_CHARACTERS_MAX:
            yield line
        else:
            begun[line.stream] = line
    yield from begun.values()


def _read_entries(path: Path, search: LogSearch) -> Iterator[LogLine]:
    if path.name == files.PLAIN:
        yield from _kept_entries(path.parent)
        return
    with closing(LogReader(path)) as reader:
        if search.tail is not None:
            reader.to_last(Selection(since_ns=search.since_ns, tail=search.tail))
        elif search.since_ns:
            reader.to_time(search.since_ns)
        while entries := reader.read():
            yield from entries


def _kept_entries(directory: Path) -> Iterator[LogLine]:
    """The plain files are opened first: they are deleted only after the compressed one exists."""
    plain = []
    try:
        for part in files.parts_of(directory / files.PLAIN):
            plain.append(part.open("rb"))
    except FileNotFoundError:
        pass
    try:
        sources = [gzip.open(directory / files.COMPRESSED)]  # noqa: SIM115
    except FileNotFoundError:
        sources = []
    try:
        for source in sources or plain:
            rest = b""
            while chunk := source.read1(files.CHUNK_BYTES):
                whole, _, rest = (rest + chunk).rpartition(b"\n")
                rest = rest if len(rest) <= MAX_LINE else b""
                yield from parse_all(whole)
    finally:
        for opened in (*sources, *plain):
            opened.close()


def main() -> None:
    os.nice(10)
    resource.setrlimit(resource.RLIMIT_CORE, (0, 0))
    resource.setrlimit(resource.RLIMIT_CPU, (CPU_S, CPU_S + 1))
    for matches in scan(decoding.from_msgpack(sys.stdin.buffer.read(), Job)):
        data = msgspec.msgpack.encode(matches)
        sys.stdout.buffer.write(LENGTH.pack(len(data)) + data)
        sys.stdout.buffer.flush()
