"""Patterns in variables: `${x#…}`, `${x%…}`, `${x/…/…}`. `*` is any text, `?` is one character, and an escape makes
both literal. Pure.

Patterns are compiled without backtracking, except for the last `*`. So the time depends on the length of the text, not
on the number of `*`.
"""

from __future__ import annotations

import re

_ANY = None
"""A `*` among the tokens of a pattern."""


def without_prefix(value: str, pattern: str, escape: str, *, longest: bool) -> str:
    """Remove the matching prefix of the value. Raises ValueError for an invalid pattern."""
    found = _compiled(_tokens(pattern, escape), longest=longest).match(value)
    return value[found.end() :] if found is not None else value


def without_suffix(value: str, pattern: str, escape: str, *, longest: bool) -> str:
    """Remove the matching suffix of the value. Raises ValueError for an invalid pattern."""
    found = _compiled(_tokens(pattern, escape)[::-1], longest=longest).match(value[::-1])
    return value[: len(value) - found.end()] if found is not None else value


def replaced(value: str, pattern: str, by: str, escape: str, *, every: bool) -> str:
    """Replace the longest match, or with `every` all matches. Raises ValueError."""
    return _compiled(_tokens(pattern, escape), longest=True).sub(lambda _: by, value, count=0 if every else 1)


def _tokens(pattern: str, escape: str) -> list[str | None]:
    """Regular expressions for single characters, and None for `*`."""
    found: list[str | None] = []
    at = 0
    while at < len(pattern):
        char = pattern[at]
        at += 1
        if char == "*":
            if not found or found[-1] is not _ANY:
                found.append(_ANY)
        elif char == "?":
            found.append(".")
        elif char == escape:
            char = pattern[at : at + 1]
            if not char or char not in ("*", "?", escape):
                raise ValueError(f"invalid pattern ({pattern}) in substitution: invalid escape '{escape}{char}'")
            found.append(re.escape(char))
            at += 1
        else:
            found.append(re.escape(char))
    return found


def _compiled(tokens: list[str | None], *, longest: bool) -> re.Pattern[str]:
    pieces = [""]
    for token in tokens:
        if token is _ANY:
            pieces.append("")
        else:
            pieces[-1] += token
    first, *rest = pieces
    last = rest.pop() if rest else None
    text = first + "".join(f"(?>.*?{piece})" for piece in rest)
    if last is not None:
        text += (".*" if longest else ".*?") + last
    return re.compile(text, re.DOTALL)
