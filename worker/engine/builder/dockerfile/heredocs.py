"""Heredocs in a Dockerfile: `RUN <<EOF`, `COPY <<one <<-"two" /there/`. Pure."""

from __future__ import annotations

import re
from collections.abc import Iterator

import msgspec

_MARK = re.compile(r"\d*<<(-?)([^<]*)")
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


def announced(word: str, escape: str = "\\") -> Heredoc | None:
    """The heredoc that a word of an instruction begins; None for any other word."""
    found = _MARK.fullmatch(word)
    if found is None:
        return None
    name, quote, at = "", "", 0
    while at < len(found[2]):
        char = found[2][at]
        at += 1
        if char == quote:
            quote = ""
        elif char in "'\"" and not quote:
            quote = char
        elif char.isspace() and not quote:
            return None  # more than a word
        elif char == escape and quote != "'":
            name += found[2][at : at + 1]
            at += 1
        else:
            name += char
    return Heredoc(name, name == found[2], bool(found[1])) if name and not quote else None


def take(wanted: Heredoc, following: Iterator[str]) -> Heredoc | None:
    """The heredoc with its content; None if its last line is missing."""
    lines: list[str] = []
    for line in following:
        if (line.lstrip("\t") if wanted.chomp else line) == wanted.name:
            return Heredoc(wanted.name, wanted.expand, wanted.chomp, "".join(f"{each}\n" for each in lines))
        lines.append(line)
    return None
