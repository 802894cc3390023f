"""Reads what flags a docker command has from its own help. Pure."""

import re
from dataclasses import dataclass

_FLAG = re.compile(r"^ {2,6}(?:-\w, )?--([a-z0-9-]+)(?: ([a-z0-9-]+))?(?: {2,}|$)")


@dataclass(frozen=True)
class Flag:
    """`kind` is the word that the help has for its value; empty for a switch."""

    name: str
    kind: str


def flags(text: str) -> tuple[Flag, ...]:
    """The flags in a command's help, in its order."""
    found = (_FLAG.match(line) for line in text.splitlines())
    return tuple(Flag(match[1], match[2] or "") for match in found if match and match[1] != "help")
