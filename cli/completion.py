"""`shoal completion bash|zsh`. The scripts ask `shoal __complete`, so they stay valid across releases."""

import argparse
import contextlib
import re
from collections.abc import Iterator, Sequence
from typing import Final

from api.errors import ShoalError
from cli.commands import COMMANDS
from cli.parser import NODE, SERVICE, STACK, Parser
lazy from api.client.client import Client
lazy from api.client.target import resolve
lazy from api.types.swarm_views import NodeView, SpecView
lazy from cli.swarm.deploy import model

TIMEOUT_S: Final = 3.0
SCRIPTS: Final = {
    "bash": """_shoal() {
    local words
    read -ra words <<<"${COMP_LINE:0:COMP_POINT}x"  # COMP_WORDS is also split at : and =
    words[${#words[@]}-1]=${words[${#words[@]}-1]%x}
    COMPREPLY=($(command "$1" __complete "${words[@]:1}" 2>/dev/null </dev/null))
}
complete -o default -F _shoal shoal""",
    "zsh": """#compdef shoal
_shoal() {
    local -a found
    found=(${(f)"$(command ${words[1]} __complete "${(@)words[2,CURRENT]}" 2>/dev/null </dev/null)"})
    if (( $#found )); then compadd -a found; else _files; fi
}
if [[ $funcstack[1] = _shoal ]]; then _shoal; else compdef _shoal shoal; fi""",
}
_SAFE: Final = re.compile(r"[\w.-]+", re.ASCII)
"""Names come from the swarm, and the shell inserts them unquoted."""


def main(words: Sequence[str]) -> str:
    parser = Parser(
        "completion",
        "Print the script that completes commands, options, and the names of stacks, services and nodes.",
        ["bash >~/.local/share/bash-completion/completions/shoal", 'zsh >"${fpath[1]}/_shoal"'],
    )
    parser.add_argument("shell", choices=sorted(SCRIPTS), help="the shell")
    return SCRIPTS[parser.parse(words).shell]


def complete(words: Sequence[str]) -> list[str]:
    """`words`: a command and its arguments, up to the one that is being typed."""
    *before, typed = words or [""]
    return sorted(
        {
            candidate
            for candidate in _iter_candidates(before, typed)
            if candidate.startswith(typed) and _SAFE.fullmatch(candidate)
        }
    )


def _iter_candidates(before: Sequence[str], typed: str) -> Iterator[str]:
    if not before or before == ["help"]:
        yield from COMMANDS
        return
    if before[0] not in COMMANDS or "--" in before:
        return
    parser, position = COMMANDS[before[0]].parser(), 0
    values: dict[str, str] = {}
    action: argparse.Action | None = None
    for word in before[1:]:
        flag, equals, value = word.partition("=")
        if action is not None:
            values[action.dest], action = word, None
        elif flag in ("--host", "--context") and equals:
            values[flag[2:]] = value
        elif word.startswith("-"):
            action = parser._option_string_actions.get(word)
            action = action if action is not None and action.nargs != 0 else None
        elif word in parser.subcommands:
            parser = parser.subcommands[word]
        else:
            position += 1
    if action is None and typed.startswith("-"):
        yield from (flag for flag in parser._option_string_actions if flag.startswith("--"))
        return
    # Unless the word is the value of a flag, it is the next positional argument.
    positionals = [argument for argument in parser._actions if not argument.option_strings]
    if action is None and position < len(positionals):
        action = positionals[position]
    if action is not None:
        yield from map(str, action.choices or ())
        if kinds := {SERVICE, STACK, NODE} & set(str(action.metavar).split("|")):
            with contextlib.suppress(ShoalError):
                yield from _fetch_names(kinds, values.get("host"), values.get("context"))


def _fetch_names(kinds: set[str], host: str | None, context: str | None) -> Iterator[str]:
    with Client(resolve(host, context), timeout_s=TIMEOUT_S) as client:
        if NODE in kinds:
            yield from (node.description.hostname for node in client.get("/nodes", list[NodeView]))
            return
        for service in client.get("/services", list[SpecView]):
            if SERVICE in kinds:
                yield service.spec["Name"]
            if STACK in kinds:
                yield (service.spec.get("Labels") or {}).get(model.STACK, "")
