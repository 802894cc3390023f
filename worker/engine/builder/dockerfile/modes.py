"""Parses permissions of `--chmod`: `755`, or changes like `u=rwX,go-w`. Pure."""

import re
import stat
from collections.abc import Callable

from api.errors import InvalidArgument

Mode = Callable[[int], int]
"""Takes the mode of a file or directory (as in `st_mode`), and returns its new permission bits."""
_OCTAL = re.compile(r"[0-7]{1,5}")
_CLAUSE = re.compile(r"([ugoa]*)((?:[-+=](?:[rwxXst]*|[ugo]))+)")
_CHANGE = re.compile(r"([-+=])([rwxXstugo]*)")
_TEXT_MAX = 256
"""The changes are applied to each copied file."""
_SHIFTS = {"u": 6, "g": 3, "o": 0}
_SPECIAL = {"u": stat.S_ISUID, "g": stat.S_ISGID, "o": stat.S_ISVTX}


def parse_mode(text: str) -> Mode:
    """Raises InvalidArgument."""
    if _OCTAL.fullmatch(text) and int(text, 8) <= 0o7777:
        bits = int(text, 8)
        return lambda _: bits
    if len(text) > _TEXT_MAX:
        raise InvalidArgument(f"invalid chmod parameter: it is longer than {_TEXT_MAX} characters")
    changes: list[tuple[str, str, str]] = []
    for clause in text.split(","):
        match = _CLAUSE.fullmatch(clause)
        if match is None:
            raise InvalidArgument(
                f"invalid chmod parameter: '{text}'. it should be octal string and between 0 and 07777, or changes "
                "like u=rwX,go=rX"
            )
        who = match[1].replace("a", "ugo") or "ugo"
        changes += [(who, action, what) for action, what in _CHANGE.findall(match[2])]
    return lambda mode: _apply_changes(mode, changes)


def _apply_changes(mode: int, changes: list[tuple[str, str, str]]) -> int:
    bits = stat.S_IMODE(mode)
    for who, action, what in changes:
        runs = stat.S_ISDIR(mode) or bits & 0o111
        for whose in dict.fromkeys(who):
            wanted, whole = _permission_bits(whose, what, bits, runs=bool(runs)), 7 << _SHIFTS[whose]
            if action == "=":
                # Like chmod, this keeps the setuid and setgid bits of directories.
                special = 0 if stat.S_ISDIR(mode) and whose != "o" else _SPECIAL[whose]
                bits &= ~(whole | special)
            bits = bits & ~wanted if action == "-" else bits | wanted
    return bits


def _permission_bits(whose: str, what: str, now: int, *, runs: bool) -> int:
    shift, bits = _SHIFTS[whose], 0
    for letter in what:
        if letter in _SHIFTS:
            bits |= (now >> _SHIFTS[letter] & 7) << shift
        elif letter in "rwx":
            bits |= {"r": 4, "w": 2, "x": 1}[letter] << shift
        elif letter == "X":
            bits |= (1 << shift) if runs else 0
        elif (letter == "s") == (whose != "o"):
            bits |= _SPECIAL[whose]
    return bits
