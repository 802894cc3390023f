"""Reads docs/reference/commands.md, also as earlier releases have written it."""

import re

CONNECTION_FLAGS = {"-H", "--host", "--context"}
FLAG_LINE = re.compile(r"^(?:[|-] `(-[^`]*)`|(?:- )?\[Common flags\]\S+ (.*))", re.MULTILINE)
"""Up to 0.8.0, the flags were rows of tables."""


def find_flags_by_command(reference: str) -> dict[str, set[str]]:
    """The daemon's flags are under the name `The daemon`."""
    exceptions = re.search(r"^The exceptions are (.*)", reference, re.MULTILINE)
    flags = {}
    for command, text in re.findall(r"^## ([^\n]*)\n(.*?)(?=^## |\Z)", reference, re.MULTILINE | re.DOTALL):
        names = " ".join(own or common for own, common in FLAG_LINE.findall(text))
        flags[command] = set(re.findall(r"(?<![\w-])--?\w[\w-]*", names))
        if exceptions and command.startswith("shoal ") and f"`{command}`" not in exceptions[1]:
            flags[command] |= CONNECTION_FLAGS
    return flags
