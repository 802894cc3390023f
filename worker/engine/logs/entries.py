"""The entries of Docker's json-file logs, and a reader's selection of them. Pure."""

import functools
import itertools

import msgspec

from base import decoding
from base.clock import parse_time


class LogLine(msgspec.Struct, gc=False):
    """An entry: a line with its newline, or a part of a long line without, in the file's words. Most readers want only
    the text, so the time is computed on demand."""

    log: str = ""
    stream: str = "stdout"
    """Or `stderr`."""
    time: str = ""

    @property
    def data(self) -> bytes:
        return self.log.encode("utf-8", "replace")

    @property
    def time_ns(self) -> int:
        """0 for a damaged time."""
        try:
            return _time_ns(self.time)
        except ValueError:
            return 0


_decoder = decoding.json_decoder(LogLine)


def _time_ns(text: str) -> int:
    """`parse_time` for entries of our monitor and of dockerd: the second is looked up, since many lines share it."""
    fraction = text[20:-1]
    if text[-1:] == "Z" and len(fraction) == 9 and fraction.isdecimal() and text[19] == ".":
        return _second_ns(text[:19]) + int(fraction)
    return parse_time(text)


@functools.lru_cache(maxsize=16)
def _second_ns(text: str) -> int:
    return parse_time(text + "Z")


def parse_all(whole: bytes) -> list[LogLine]:
    """Complete lines of a log file; damaged lines are passed over."""
    try:
        return _decoder.decode_lines(whole)
    except msgspec.DecodeError, ValueError:
        lines = (parse_entry(piece) for piece in whole.split(b"\n") if piece)
        return [line for line in lines if line is not None]


def parse_entry(line: bytes) -> LogLine | None:
    """A line of a log file; None for a damaged line."""
    try:
        return _decoder.decode(line)
    except msgspec.DecodeError, ValueError:
        return None


class Selection(msgspec.Struct, frozen=True):
    """A reader's choice of entries."""

    since_ns: int = 0
    """Only entries at or after this time; 0 for all."""
    until_ns: int = 0
    """Only entries before or at this time, and then the end; 0 for all."""
    tail: int = -1
    """Only the last entries, so many, after `since_ns` and `streams` have chosen; -1 for all. Later entries do not
    count."""
    streams: frozenset[str] = frozenset(("stdout", "stderr"))

    def has(self, line: LogLine) -> bool:
        """Whether the entry counts for `tail`."""
        return line.stream in self.streams and not (self.until_ns and line.time_ns > self.until_ns)

    def of(self, lines: list[LogLine]) -> tuple[list[LogLine], bool]:
        """The wanted entries of the next `lines`, and whether `until_ns` has passed with them."""
        passed = bool(self.until_ns) and any(line.time_ns > self.until_ns for line in lines)
        if passed:
            lines = list(itertools.takewhile(lambda line: line.time_ns <= self.until_ns, lines))
        if len(self.streams) < 2:
            lines = [line for line in lines if line.stream in self.streams]
        if self.since_ns:
            lines = [line for line in lines if line.time_ns >= self.since_ns]
        return lines, passed
