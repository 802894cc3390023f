"""An import's report to the user: a line for each object, the progress of a large object, and a summary."""

import time
from collections.abc import Callable, Iterable, Iterator, Sequence
from typing import TextIO

from cli.host.dockerimport.source import KINDS, Kind, Skipped

INTERVAL_S = 2.0
_INDENT = "    "
_NAMES_SHOWN = 8


class Reporter:
    """Writes during the work, for people and for logs alike: no line is written over."""

    def __init__(self, out: TextIO, total: int, clock: Callable[[], float] = time.monotonic) -> None:
        self._out = out
        self._total = total
        self._clock = clock
        self._number = 0
        self._bytes = 0
        self._notified = 0.0
        self.name = ""
        """The present object."""

    def begin_object(self, kind: Kind, name: str) -> None:
        self._number += 1
        self.name = name
        self._bytes, self._notified = 0, self._clock()
        self._write_line(f"[{self._number}/{self._total}] {kind} {name}")

    def note(self, text: str) -> None:
        """A remark on the present object."""
        self._write_line(f"{_INDENT}note: {text}")

    def report_failure(self, why: str) -> None:
        self._write_line(f"{_INDENT}failed: {why}")

    def count(self, size: int) -> None:
        """More bytes were copied."""
        self._bytes += size
        if self._clock() - self._notified >= INTERVAL_S:
            self._notified = self._clock()
            self._write_line(f"{_INDENT}{self._bytes / 1e6:,.0f} MB")

    def count_bytes(self, pieces: Iterable[bytes]) -> Iterator[bytes]:
        """The same pieces."""
        for piece in pieces:
            self.count(len(piece))
            yield piece

    def _write_line(self, text: str) -> None:
        self._out.write(text + "\n")
        self._out.flush()


def format_summary(done: Sequence[tuple[Kind, str]], left: Sequence[Skipped]) -> str:
    """The objects taken over, and the others: a line for each reason. Pure."""
    counts = [(sum(done_kind == kind for done_kind, _ in done), kind) for kind in KINDS]
    came = ", ".join(f"1 {kind}" if count == 1 else f"{count} {kind}s" for count, kind in counts if count)
    lines = [f"imported: {came or 'nothing'}"]
    for damaged, verb in ((False, "skipped"), (True, "failed")):
        reasons: dict[str, list[str]] = {}
        for skipped in left:
            if skipped.damaged == damaged:
                reasons.setdefault(skipped.why, []).append(f"{skipped.kind} {skipped.name}")
        lines += [f"{verb}: {_format_names(names)}: {why}" for why, names in reasons.items()]
    return "\n".join(lines)


def _format_names(names: Sequence[str]) -> str:
    more = len(names) - _NAMES_SHOWN
    return ", ".join(names[:_NAMES_SHOWN]) + (f" and {more} more" if more > 0 else "")
