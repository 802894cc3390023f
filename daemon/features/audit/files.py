"""A bounded log of JSON lines: `NAME.log`, and older files from `NAME.log.1` on. Blocking."""

import os
import threading
from collections.abc import Iterator, Sequence
from contextlib import ExitStack, suppress
from pathlib import Path
from typing import Final

import msgspec

from api.types.audit import AuditEntry
from base import decoding

FILE_BYTES: Final = 8 << 20
_encode_lines = msgspec.json.Encoder().encode_lines
_decode = decoding.json_decoder(AuditEntry).decode


class RotatedLog:
    """Methods raise OSError."""

    def __init__(self, directory: Path, name: str, files: int) -> None:
        self._paths = [directory / f"{name}.log", *(directory / f"{name}.log.{n}" for n in range(1, files))]
        self._renaming = threading.Lock()

    def append(self, entries: Sequence[AuditEntry]) -> None:
        """From one thread at a time."""
        self._paths[0].parent.mkdir(mode=0o700, exist_ok=True)
        with suppress(FileNotFoundError):
            if self._paths[0].stat().st_size >= FILE_BYTES:
                self._rotate()
        with open(self._paths[0], "a+b", buffering=0, opener=lambda path, flags: os.open(path, flags, 0o600)) as file:
            size, lines = file.tell(), _encode_lines(entries)
            if size and os.pread(file.fileno(), 1, size - 1) != b"\n":  # after a crash
                lines = b"\n" + lines
            try:
                while lines:
                    lines = lines[os.write(file.fileno(), lines) :]
            except OSError:
                file.truncate(size)  # a full disk must leave no part of a line: the entries are written again
                raise

    def _rotate(self) -> None:
        with self._renaming:
            for newer, older in reversed(list(zip(self._paths, self._paths[1:], strict=False))):
                with suppress(FileNotFoundError):
                    newer.replace(older)

    def entries(self) -> Iterator[AuditEntry]:
        """In no order. Damaged lines are skipped."""
        with ExitStack() as stack:
            with self._renaming:
                files = [stack.enter_context(path.open("rb")) for path in self._paths if path.exists()]
            for file in files:
                for line in file:
                    try:
                        yield _decode(line)
                    except msgspec.DecodeError, UnicodeDecodeError:
                        continue
