"""The argument parser of all commands."""

import argparse
import difflib
import textwrap
from collections.abc import Iterable, Sequence
from typing import Any, Final, NoReturn

from cli import output

DESCRIBE: Final = "\0"
"""As the only argument, it makes a command raise `Described`. No real argument can contain it."""
SERVICE, STACK, NODE = "SERVICE", "STACK", "NODE"
"""The shell completes an argument whose metavar has one of these words with names from the swarm."""


class Described(Exception):
    def __init__(self, parser: Parser) -> None:
        self.parser = parser


class _Formatter(argparse.HelpFormatter):
    def _fill_text(self, text: str, width: int, indent: str) -> str:
        return text if text.startswith("examples:") else textwrap.fill(text, width)


class Parser(argparse.ArgumentParser):
    def __init__(self, name: str = "", description: str = "", examples: Sequence[str] = (), **options: Any) -> None:
        """`examples`: the words after the command's name. `add_parser` passes `prog` instead of `name`."""
        prog = options.pop("prog", None) or f"shoal {name}"
        self.examples = [f"{prog} {example}".rstrip() for example in examples]
        self.advice = ""
        """A further line for errors."""
        self._overrides: argparse._ArgumentGroup | None = None
        epilog = "\n  ".join(["examples:", *self.examples]) if examples else None
        super().__init__(prog, description=description, epilog=epilog, formatter_class=_Formatter, **options)

    def add_target(self, *, nested: bool = False) -> None:
        """For `cli.swarm.common.connection.connect`. `nested`: the parent parser has these flags too."""
        default = argparse.SUPPRESS if nested else None
        self.add_argument(
            "-H",
            "--host",
            default=default,
            help="a manager: unix://, ssh:// or tcp:// (default: DOCKER_HOST, docker's context, this host)",
        )
        self.add_argument("--context", default=default, help="a docker context, instead of --host")

    def add_override(self, *flags: str, **options: Any) -> None:
        """For a flag that lets the command go on where it would refuse. The help lists these after the usual ones."""
        if self._overrides is None:
            self._overrides = self.add_argument_group("overrides, which a refusal names")
        self._overrides.add_argument(*flags, **options)

    def parse(self, words: Sequence[str]) -> argparse.Namespace:
        """Exits for `--help` and for wrong arguments."""
        if list(words) == [DESCRIBE]:
            raise Described(self)
        args, rest = self.parse_known_args(list(words))
        if rest:
            flags = [flag for parser in (self, *self.subcommands.values()) for flag in parser._option_string_actions]
            self.error(f"unrecognized arguments: {' '.join(rest)}{suggest_similar(rest[0].partition('=')[0], flags)}")
        return args

    @property
    def subcommands(self) -> dict[str, Parser]:
        choices = (action.choices for action in self._actions if isinstance(action, argparse._SubParsersAction))
        return dict(next(choices, {}))

    def _check_value(self, action: argparse.Action, value: Any) -> None:
        if action.choices is not None and value not in action.choices:
            names = list(map(str, action.choices))
            hint = suggest_similar(str(value), names) or f". Choose from {', '.join(names)}"
            raise argparse.ArgumentError(action, f"invalid choice: {value!r}{hint}")

    def error(self, message: str) -> NoReturn:
        lines = [
            f"{self.prog}: error: {output.make_printable(message)}",
            self.advice,
            f"Run '{self.prog} --help' for usage.",
        ]
        self.exit(2, "".join(f"{line}\n" for line in lines if line))


def suggest_similar(word: str, names: Iterable[str]) -> str:
    """A sentence to append to an error, or ""."""
    matches = difflib.get_close_matches(word, [name for name in names if name != word], 3, 0.65)
    # difflib counts two swapped letters as two errors, although they are the most common typo.
    matches.sort(key=lambda name: sorted(name) != sorted(word))
    return f". Did you mean {matches[0]}?" if matches else ""
