"""The access log of a node: numbered files of a limited size, of which the oldest are removed. Blocking."""

import contextlib
import os
import re
import threading
from collections import deque
from collections.abc import Iterator
from pathlib import Path
from typing import Final

from api.types.accesslog import AccessCursor, AccessEntry, AccessPage, AccessQuery
from worker.engine.networks.httpproxy import logformat

DIRECTORY: Final = "access-log"
"""Below the data root."""
FILE_BYTES: Final = 10 << 20
FILES: Final = 10
PAGE_ENTRIES: Final = 2000
READ_BYTES: Final = 256 << 10


class LogFiles:
    """Methods raise OSError."""

    def __init__(self, directory: Path) -> None:
        self._directory = directory
        self._lock = threading.Lock()
        self._newest = 0

    def append(self, lines: bytes) -> None:
        with self._lock:
            self._directory.mkdir(mode=0o700, exist_ok=True)
            self._newest = self._newest or max(self._file_numbers(), default=1)
            with self._file_path(self._newest).open("a+b") as file:
                size = file.tell()
                if size and os.pread(file.fileno(), 1, size - 1) != b"\n":  # after a crash or a full disk
                    file.write(b"\n")
                size += file.write(lines)
            if size >= FILE_BYTES:
                self._newest += 1
                for number in self._file_numbers()[: 1 - FILES]:
                    self._file_path(number).unlink()

    def read(self, query: AccessQuery) -> AccessPage:
        """The next entries, in the order in which their requests ended."""
        selector, since_us = logformat.compile_selector(query.service_ids), query.since_ns // 1000
        cursor = query.cursor or self._start(selector, since_us, query.tail)
        entries: list[AccessEntry] = []
        for number in (number for number in self._file_numbers() if number >= cursor.file):
            for offset, chunk in self._read_chunks(number, cursor.offset if number == cursor.file else 0):
                lines = (match[0] for match in selector.finditer(chunk) if int(match[1]) >= since_us)
                entries += filter(None, map(logformat.parse_entry, lines))
                cursor = AccessCursor(file=number, offset=offset + len(chunk))
                if len(entries) >= PAGE_ENTRIES:
                    return AccessPage(entries=entries, cursor=cursor, more=True)
        return AccessPage(entries=entries, cursor=cursor, more=False)

    def _start(self, selector: re.Pattern[bytes], since_us: int, tail: int | None) -> AccessCursor:
        if tail is None:
            return AccessCursor()
        for number in reversed(self._file_numbers()):
            starts, end = deque[int](maxlen=tail), 0
            for offset, chunk in self._read_chunks(number, 0):
                starts.extend(offset + match.start() for match in selector.finditer(chunk) if int(match[1]) >= since_us)
                end = offset + len(chunk)
            if len(starts) == tail:
                return AccessCursor(file=number, offset=starts[0] if starts else end)
            tail -= len(starts)
        return AccessCursor()

    def _read_chunks(self, number: int, offset: int) -> Iterator[tuple[int, bytes]]:
        """Whole lines, and their offset. A file that was removed meanwhile has none."""
        with contextlib.suppress(FileNotFoundError), self._file_path(number).open("rb") as file:
            file.seek(offset)
            while chunk := file.read(READ_BYTES) + file.readline():
                if not chunk.endswith(b"\n"):
                    yield offset, chunk[: chunk.rfind(b"\n") + 1]
                    return
                yield offset, chunk
                offset += len(chunk)

    def _file_numbers(self) -> list[int]:
        return sorted(int(path.stem) for path in self._directory.glob("*.log") if path.stem.isdecimal())

    def _file_path(self, number: int) -> Path:
        return self._directory / f"{number:08}.log"
