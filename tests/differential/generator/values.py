"""Values for the flags of docker commands, read from values.txt."""

import shlex
from collections.abc import Mapping
from pathlib import Path

from tests.differential.generator.flags import Flag

Table = Mapping[str, tuple[str, ...]]


def sections(text: str) -> dict[str, list[str]]:
    """The lines below each `=== name`, without comments. Pure."""
    found: dict[str, list[str]] = {}
    for line in text.splitlines():
        if line.startswith("=== "):
            lines = found.setdefault(line[4:], [])
        elif line and not line.startswith("#"):
            lines.append(line)
    return found


def read(text: str) -> dict[str, dict[str, tuple[str, ...]]]:
    """Each section's flags with their values. Pure."""
    return {
        section: {flag: tuple(shlex.split(values)) for flag, _, values in (line.partition(":") for line in lines)}
        for section, lines in sections(text).items()
    }


VALUES = read((Path(__file__).parent / "values.txt").read_text())
_ANY, _NEVER = VALUES["any"], VALUES["never"]


def candidate_values(command: str, flag: Flag) -> tuple[tuple[str, ...], tuple[str, ...]]:
    """What the command's flag may be given: usual values (an empty word for a switch), and odd ones. Neither for a flag
    that is never drawn."""
    if flag.name in _NEVER or f"{command} {flag.name}" in _NEVER:
        return (), ()
    if not flag.kind:
        return ("",), ()
    # `exec --user`, `update --memory` and `network connect --link` mean what they mean for `run`.
    found = VALUES.get(command, {}).get(flag.name) or VALUES["run"].get(flag.name) or _ANY.get(flag.kind) or ("x",)
    border = found.index("|") if "|" in found else len(found)
    return found[:border], found[border + 1 :]
