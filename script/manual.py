"""Generates the parts of the manual that come from the command-line parsers.

    script/manual.py reference     docs/reference/commands.md, which begins with script/client.md
    script/manual.py man           the man page shoald(8)
    script/manual.py bash          completion for bash

Run it with the Python of .venv. The text goes to standard output.
"""

import argparse
import sys
from collections import Counter
from collections.abc import Iterator
from pathlib import Path
from typing import NamedTuple

from cli.commands import COMMANDS
from daemon.config import settings
from daemon.config.options import OPTIONS

_FORMS: dict[int | str | None, str] = {"?": "[{}]", "*": "[{}...]", "+": "{}..."}
"""How a usage line shows a positional argument, by its `nargs`."""
COMMON_MIN = 4
"""A flag that so many commands share is described once."""
CONNECTION_FLAGS = ("--host", "--context")
"""Nearly all commands take these, so the reference names only the commands that do not."""


class Argument(NamedTuple):
    names: tuple[str, ...]
    """The flags, or the name of a positional argument."""
    value: str
    help: str
    choices: tuple[str, ...] = ()

    @property
    def usage(self) -> str:
        return " ".join(filter(None, (", ".join(self.names), self.value)))


class Program(NamedTuple):
    name: str
    description: str
    usage: str
    arguments: list[Argument]


def _arguments(parser: argparse.ArgumentParser) -> Iterator[Argument]:
    for action in parser._actions:
        if action.dest == "help" or action.help == argparse.SUPPRESS:
            continue
        choices = tuple(map(str, action.choices or ()))
        if not action.option_strings:
            yield Argument(
                (" | ".join(choices) or str(action.metavar or action.dest.upper()),), "", action.help or "", choices
            )
            continue
        value = "" if action.nargs in (0, "?") else str(action.metavar or action.dest.upper())
        yield Argument(tuple(action.option_strings), value, action.help or "", choices)


def _program(name: str, parser: argparse.ArgumentParser) -> Program:
    arguments = list(_arguments(parser))
    words = [name, "[OPTIONS]"]
    for action in parser._actions:
        if action.option_strings and action.required:
            words.append(f"{action.option_strings[-1]} {action.metavar or action.dest.upper()}")
        elif not action.option_strings:
            word = "|".join(action.choices or ()) or str(action.metavar or action.dest.upper())
            words.append(_FORMS.get(action.nargs, "{}").format(word))
    return Program(name, parser.description or "", " ".join(words), arguments)


def daemon() -> Program:
    return _program("shoald", settings._build_parser())


def commands() -> list[Program]:
    return [_program(f"shoal {name}", command.parser()) for name, command in sorted(COMMANDS.items())]


def with_subcommands() -> Iterator[Program]:
    for name, command in sorted(COMMANDS.items()):
        parser = command.parser()
        yield _program(f"shoal {name}", parser)
        yield from (_program(f"shoal {name} {word}", each) for word, each in parser.subcommands.items())


def find_common_flags(programs: list[Program]) -> list[Argument]:
    """Of the meanings that a flag has in different commands, only the most frequent one can be common."""
    arguments = [argument for program in programs for argument in program.arguments]
    counts = Counter(argument for argument in arguments if argument.names[0].startswith("-"))
    by_names: dict[tuple[str, ...], Argument] = {}
    for flag, count in counts.most_common():
        if count >= COMMON_MIN:
            by_names.setdefault(flag.names, flag)
    return list(by_names.values())


def describe_key(flag: Argument, key: str | None) -> str:
    """Empty if the key in daemon.json is the flag's first long name."""
    if key is None:
        return " (no key)"
    long_name = next(name for name in flag.names if name.startswith("--"))
    return "" if long_name == f"--{key}" else f" (key `{key}`)"


def reference() -> Iterator[str]:
    def items(arguments: list[Argument]) -> list[str]:
        return [f"- `{argument.usage}`: {argument.help}" for argument in arguments if argument.help]

    yield "# Commands and flags\n"
    yield "<!-- Generated: .venv/bin/python script/manual.py reference >docs/reference/commands.md -->\n"
    yield "`shoald` runs the daemon, and `shoal` has the commands. For everything else, use the docker CLI.\n"
    yield Path(__file__).with_name("client.md").read_text()
    programs = list(with_subcommands())
    common = find_common_flags(programs)
    connection = [flag for flag in common if flag.names[-1] in CONNECTION_FLAGS]
    shared = [flag for flag in common if flag not in connection]
    groups = {program.name.rpartition(" ")[0] for program in programs}
    local = [each.name for each in programs if each.name not in groups and not set(connection) <= set(each.arguments)]
    yield "### Common flags\n\nNearly all commands take these two flags:\n"
    yield from items(connection)
    yield f"\nThe exceptions are {', '.join(f'`{name}`' for name in local)}. Some of them have a `-H` of their own.\n"
    yield "A command takes one of the following flags if its section names it:\n"
    yield from items(shared)
    for program in programs:
        yield f"\n## {program.name}\n\n{program.description}\n\n```\n{program.usage}\n```"
        lines = items([argument for argument in program.arguments if argument not in common])
        if names := [f"`{'/'.join(flag.names)}`" for flag in shared if flag in program.arguments]:
            lines.append(f"- [Common flags](#common-flags): {', '.join(names)}")
        if lines:
            yield "\n" + "\n".join(lines)
    keys = {option.flags: option.key for option in OPTIONS}
    yield "\n## The daemon\n\n[Settings](settings.md) explains `daemon.json`. Boolean flags also accept `=false`."
    yield "A flag's key in that file is its long name without `--`, unless the list says otherwise.\n"
    for each in daemon().arguments:
        yield f"- `{', '.join(each.names)}`{describe_key(each, keys.get(each.names))}: {each.help}"


def man() -> Iterator[str]:
    def roff(text: str) -> str:
        return "\\&" + text.replace("\\", "\\e").replace("-", "\\-")

    def options(program: Program) -> Iterator[str]:
        for each in program.arguments:
            yield f".TP\n\\fB{roff(each.usage)}\\fR\n{roff(each.help)}"

    yield '.TH SHOALD 8 "" Shoal\n.SH NAME\nshoald, shoal \\- container engine and swarm orchestrator'
    yield ".SH SYNOPSIS\n.B shoald\n[OPTIONS]\n.br\n.B shoal\nCOMMAND [OPTIONS]"
    yield ".SH DESCRIPTION\nshoald runs the daemon, which serves the Docker Engine API.\n.SH OPTIONS"
    yield from options(daemon())
    yield ".SH COMMANDS"
    for program in with_subcommands():
        yield f".SS {roff(program.usage)}\n{roff(program.description)}"
        yield from options(program)
    yield ".SH FILES\n.TP\n/etc/shoal/daemon.json\nSettings.\n.TP\n/var/lib/shoal\nImages, containers, volumes, swarm."
    yield ".TP\n/usr/share/doc/shoal/manual\nThe manual.\n.SH SEE ALSO\n.BR docker (1)"


def bash() -> Iterator[str]:
    flags = [name for each in daemon().arguments for name in each.names if name.startswith("--")]
    words = " ".join([*flags, "--help"])
    yield f"_shoald() {{\n    mapfile -t COMPREPLY < <(compgen -W '{words}' -- \"${{COMP_WORDS[COMP_CWORD]}}\")\n}}"
    yield "complete -o default -F _shoald shoald"


if __name__ == "__main__":
    outputs = {"reference": reference, "man": man, "bash": bash}
    if len(sys.argv) != 2 or sys.argv[1] not in outputs:
        sys.exit(__doc__)
    print("\n".join(outputs[sys.argv[1]]()))
