"""Heredocs in a Dockerfile: `RUN <<EOF`, `COPY <<one <<-"two" /there/`. Pure."""

import re
from collections.abc import Iterator, Sequence

import msgspec

_MARK = re.compile(r"\d*<<(-?)([^<]*)")
_BARE_MARK = re.compile(r"\d*<<-?")
_TABS = re.compile(r"^\t+", re.MULTILINE)


class Heredoc(msgspec.Struct, frozen=True):
    """One heredoc, with or without its content."""

    name: str
    """The word that ends the heredoc. For `COPY` this is also the name of the file."""
    expand: bool
    """The word had no quotes: variables are replaced."""
    chomp: bool = False
    """`<<-`: leading tabs are removed from each line."""
    content: str = ""
    """The unchanged text, with a newline at the end."""

    @property
    def text(self) -> str:
        return _TABS.sub("", self.content) if self.chomp else self.content


def join_marks(words: Sequence[str]) -> list[str]:
    """Make one word of a `<<` and the name after it: `<< EOF`."""
    joined: list[str] = []
    for word in words:
        if joined and _BARE_MARK.fullmatch(joined[-1]):
            joined[-1] += f" {word}"
        else:
            joined.append(word)
    return joined


def has_blank(word: str) -> bool:
    """Whether a word of `join_marks` was made of two."""
    return _BARE_MARK.fullmatch(word.partition(" ")[0]) is not None


def parse_opening(word: str, escape: str = "\\") -> Heredoc | None:
    """The heredoc that a word of an instruction begins; None for any other word."""
    match = _MARK.fullmatch(word)
    if match is None:
        return None
    written = match[2].lstrip()
    letters: list[str] = []
    quote = ""
    characters = iter(written)
    for char in characters:
        if char == quote:
            quote = ""
        elif char in "'\"" and not quote:
            quote = char
        elif char.isspace() and not quote:
            return None  # more than a word
        elif char == escape and quote != "'":
            letters.append(next(characters, ""))
        else:
            letters.append(char)
    name = "".join(letters)
    return Heredoc(name, name == written, bool(match[1])) if name and not quote else None


def read_content(wanted: Heredoc, following: Iterator[str]) -> Heredoc | None:
    """The heredoc with its content; None if its last line is missing."""
    lines: list[str] = []
    for line in following:
        if (line.lstrip("\t") if wanted.chomp else line) == wanted.name:
            return Heredoc(wanted.name, wanted.expand, wanted.chomp, "".join(f"{line}\n" for line in lines))
        lines.append(line)
    return None
