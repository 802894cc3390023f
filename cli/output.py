"""What all commands print: lines, warnings, tables, JSON and colour. `progress.py` has live progress."""

import os
import re
import shlex
import sys
from collections.abc import Sequence
from typing import Final, TextIO
lazy import textwrap

lazy import msgspec

from base.hints import FOR_ADMINISTRATOR, ROOT_PROGRAMS
from cli.commands import COMMANDS

BOLD: Final = "1"
RED: Final = "31"
GREEN: Final = "32"
YELLOW: Final = "33"
TABLE_WIDTH: Final = 100
LOG_PREFIX: Final = "| "
"""Marks a line of a program's own output within a message."""

target_flag: Sequence[str] = ()
"""The user's `--context` or `-H`, with its value. Without it, a command that a hint names would reach another swarm."""
docker_flag: Sequence[str] = ()
"""The same for the docker CLI, whose default is another socket than Shoal's."""
has_named_target = False
"""The command has printed which swarm it changes."""
logins_as_root: set[bool] = set()
"""For each host that the command knows its user's login to, whether that is root. Such a host may lack sudo."""
_SWARM_COMMANDS: Final = "|".join(name for name, command in COMMANDS.items() if command.takes_target)
_SWARM_COMMAND: Final = re.compile(
    rf"(?<![\w./-])(?<!sudo )(?:shoal(?= (?:{_SWARM_COMMANDS})(?![\w-]))"
    r"|docker(?= (?:(?:config|network (?:create|rm)|node|secret|service|stack|swarm update) |swarm init,)))"
)
"""Other commands, such as `shoal doctor` and `docker volume rm`, are meant for a certain host."""
_SUDO: Final = re.compile(rf"\bsudo (?=(?:shoal|{'|'.join(ROOT_PROGRAMS)})\b)")


def with_target(text: str) -> str:
    """Makes the commands in a message work as this user types them: adds `target_flag`, and removes a needless sudo."""
    if not target_flag and not docker_flag and logins_as_root != {True}:
        return text
    return "\n".join(map(_add_target, text.split("\n")))


def _add_target(line: str) -> str:
    if line.lstrip().startswith(LOG_PREFIX):
        return line
    own, marker, others = line.partition(FOR_ADMINISTRATOR)  # who has another name for the swarm
    own = _SWARM_COMMAND.sub(_with_flag, own)
    return (_SUDO.sub("", own) if logins_as_root == {True} else own) + marker + others


def _with_flag(match: re.Match[str]) -> str:
    return shlex.join([match[0], *(docker_flag if match[0] == "docker" else target_flag)])


def note_local_login() -> None:
    logins_as_root.add(os.geteuid() == 0 and "SUDO_USER" not in os.environ)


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


def print_message(line: str) -> None:
    """For Shoal's own words, which may name a command."""
    print_line(with_target(line))


def note(line: str, *, is_verbatim: bool = False) -> None:
    """To standard error, so that it is no part of a result. `is_verbatim`: it is a user's text, and no advice."""
    write(sys.stderr, f"{make_printable(line if is_verbatim else with_target(line))}\n")


def warn(*warnings: str) -> None:
    for warning in filter(None, warnings):
        write(sys.stderr, f"{apply_style('warning:', YELLOW, sys.stderr)} {make_printable(with_target(warning))}\n")


def report_fault(fault: str) -> None:
    """For a problem on which somebody has to act, so that it stands out from the warnings."""
    write(sys.stderr, f"{apply_style('fault:', RED, sys.stderr)} {make_printable(with_target(fault))}\n")


def print_error(message: str) -> None:
    lines = "\n".join(map(make_printable, with_target(message).split("\n")))
    write(sys.stderr, f"{apply_style('shoal:', RED, sys.stderr)} {lines}\n")


def format_table(rows: Sequence[Sequence[str]]) -> str:
    """The first row has the titles."""
    cells = [[make_printable(cell) or "-" for cell in row] for row in rows]
    widths = [max(map(len, column)) for column in zip(*cells, strict=True)]
    return "\n".join("  ".join(map(str.ljust, row, widths, strict=True)).rstrip() for row in cells)


def format_narrow_table(rows: Sequence[Sequence[str]], movable: Sequence[str]) -> str:
    """As `format_table`. Until it fits `TABLE_WIDTH`, the columns with the titles `movable` leave it in this order, and
    their cells follow their rows."""
    titles, moved = rows[0], list[int]()
    candidates = [titles.index(title) for title in movable if title in titles]
    while True:
        lines = format_table([[cell for at, cell in enumerate(row) if at not in moved] for row in rows]).split("\n")
        if len(moved) == len(candidates) or max(map(len, lines)) <= TABLE_WIDTH:
            break
        moved.append(candidates[len(moved)])
    for number, row in enumerate(rows[1:], 1):
        for at in sorted(moved):
            if row[at]:
                text = f"{titles[at].lower()}: {make_printable(row[at])}"
                parts = textwrap.wrap(text, TABLE_WIDTH - 4, break_long_words=False, break_on_hyphens=False)
                lines[number] += "".join(f"\n    {part}" for part in parts)
    return "\n".join(lines)


def as_json(value: object) -> str:
    """`value`: a struct, or a response's bytes, which keep the fields of newer daemons."""
    content = value if isinstance(value, bytes) else msgspec.json.encode(value)
    return msgspec.json.format(content, indent=2).decode().rstrip()


def format_time(time: str) -> str:
    """Of a time in RFC 3339 and UTC."""
    return f"{time[:10]} {time[11:19]} UTC" if time else ""
