"""A sequence of docker commands as data that can be cut down, and as shell steps. Pure."""

import re
from collections.abc import Mapping
from dataclasses import dataclass

_PLAIN = re.compile(r"(?:[\w@%+=:,./^-]|\$(?:N|DIR|SINCE|NOW)\b)+")
_KNOWN = re.compile(r"\$(N|DIR|LOOK|SINCE|NOW)\b")
_VARIABLE = re.compile(r"\$(?!(?:N|DIR|LOOK|SINCE|NOW)\b)")


@dataclass(frozen=True)
class Command:
    """`docker VERB FLAGS REST`. Words may name `$N`, `$DIR` (see run.py), `$LOOK` (see snapshot.py), and
    `$SINCE` and `$NOW`: when the sequence began, and when the command does."""

    verb: tuple[str, ...]
    flags: tuple[tuple[str, ...], ...] = ()
    """Each can be left out by itself."""
    rest: tuple[str, ...] = ()

    @property
    def words(self) -> tuple[str, ...]:
        """All words after `docker`."""
        return (*self.verb, *(word for flag in self.flags for word in flag), *self.rest)

    def filled(self, values: Mapping[str, str]) -> list[str]:
        """The words with the values of their variables, as a shell would hand them to the program."""
        return [_KNOWN.sub(lambda match: values[match[1]], word) for word in self.words]

    def __str__(self) -> str:
        return " ".join(map(quote_word, ("docker", *self.words)))


Sequence = tuple[Command, ...]


def quote_word(word: str) -> str:
    """The word for a shell; its known variables are still filled in."""
    if _PLAIN.fullmatch(word):
        return word
    return '"' + _VARIABLE.sub(r"\\$", re.sub(r'([\\"`])', r"\\\1", word)) + '"'
