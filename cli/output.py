"""What all commands print: lines, warnings, tables, JSON and colour. `progress.py` has live progress."""

from __future__ import annotations

import os
import sys
from collections.abc import Sequence
from typing import Final, TextIO

BOLD: Final = "1"
RED: Final = "31"
GREEN: Final = "32"
YELLOW: Final = "33"

program = "shoal"
"""The name by which the user has called us, for usage and hints: `shoal` or `shoald`."""


def make_printable(text: str) -> str:
    """Labels, logs and error messages are users' text, and must not control the terminal."""
    return "".join(char if char.isprintable() else " " for char in text)


def is_terminal(stream: TextIO) -> bool:
    return stream.isatty() and os.environ.get("TERM") != "dumb"


def apply_style(text: str, style: str, stream: TextIO) -> str:
    """Only on a terminal, and not with NO_COLOR."""
    return f"\x1b[{style}m{text}\x1b[0m" if is_terminal(stream) and not os.environ.get("NO_COLOR") else text


def write(stream: TextIO, text: str) -> None:
    """A reader that leaves (`| head`) must not stop a command half-way."""
    try:
        stream.write(text)
        stream.flush()
    except BrokenPipeError:
        os.dup2(os.open(os.devnull, os.O_WRONLY), stream.fileno())  # takes the rest of the buffer


def print_line(line: str) -> None:
    write(sys.stdout, f"{make_printable(line)}\n")


def note(line: str) -> None:
    """To standard error, so that it is no part of a result."""
    write(sys.stderr, f"{make_printable(line)}\n")


def warn(*warnings: str) -> None:
    for warning in filter(None, warnings):
        write(sys.stderr, f"{apply_style('warning:', YELLOW, sys.stderr)} {make_printable(warning)}\n")


def print_error(message: str) -> None:
    lines = "\n".join(map(make_printable, message.split("\n")))
    write(sys.stderr, f"{apply_style(f'{program}:', RED, sys.stderr)} {lines}\n")


def format_table(rows: Sequence[Sequence[str]]) -> str:
    """The first row has the titles."""
    cells = [[make_printable(cell) or "-" for cell in row] for row in rows]
    widths = [max(map(len, column)) for column in zip(*cells, strict=True)]
    return "\n".join("  ".join(map(str.ljust, row, widths)).rstrip() for row in cells)


def as_json(value: object) -> str:
    """`value`: a struct, or a response's bytes, which keep the fields of newer daemons."""
    import msgspec  # late: --help does without

    content = value if isinstance(value, bytes) else msgspec.json.encode(value)
    return msgspec.json.format(content, indent=2).decode().rstrip()


def format_time(time: str) -> str:
    """Of a time in RFC 3339 and UTC."""
    return f"{time[:10]} {time[11:19]} UTC" if time else ""
