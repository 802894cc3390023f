"""Patterns in variables: `${x#…}`, `${x%…}`, `${x/…/…}`. `*` is any text, `?` is one character, and an escape makes
both literal. Pure.

Patterns are compiled without backtracking, except for the last `*`, and one with a `*` is tried at a single place. So
the time is at most the length of the text times that of the pattern.
"""

import re

_ANY = None
"""A `*` among the tokens of a pattern."""


def without_prefix(value: str, pattern: str, escape: str, *, longest: bool) -> str:
    """Remove the matching prefix of the value. Raises ValueError for an invalid pattern."""
    match = _compile_tokens(_tokenize(pattern, escape), longest=longest).match(value)
    return value[match.end() :] if match is not None else value


def without_suffix(value: str, pattern: str, escape: str, *, longest: bool) -> str:
    """Remove the matching suffix of the value. Raises ValueError for an invalid pattern."""
    match = _compile_tokens(_tokenize(pattern, escape)[::-1], longest=longest).match(value[::-1])
    return value[: len(value) - match.end()] if match is not None else value


def split_at(value: str, pattern: str, escape: str, *, every: bool) -> list[str]:
    """The parts of the value around the first and longest match, or with `every` around all. Raises ValueError."""
    tokens = _tokenize(pattern, escape)
    if _ANY not in tokens:
        return _compile_tokens(tokens, longest=True).split(value, maxsplit=0 if every else 1)
    # If there is no match where the text before the first `*` first occurs, there is none later. Nor does the longest
    # match leave room for a second one.
    start = _compile_tokens(tokens[: tokens.index(_ANY)], longest=True).search(value)
    match = _compile_tokens(tokens, longest=True).match(value, start.start()) if start is not None else None
    return [value[: match.start()], value[match.end() :]] if match is not None else [value]


def _tokenize(pattern: str, escape: str) -> list[str | None]:
    """Regular expressions for single characters, and None for `*`."""
    tokens: list[str | None] = []
    at = 0
    while at < len(pattern):
        char = pattern[at]
        at += 1
        if char == "*":
            if not tokens or tokens[-1] is not _ANY:
                tokens.append(_ANY)
        elif char == "?":
            tokens.append(".")
        elif char == escape:
            char = pattern[at : at + 1]
            if not char or char not in ("*", "?", "/", "}", escape):
                raise ValueError(f"invalid pattern ({pattern}) in substitution: invalid escape '{escape}{char}'")
            tokens.append(re.escape(char))
            at += 1
        else:
            tokens.append(re.escape(char))
    return tokens


def _compile_tokens(tokens: list[str | None], *, longest: bool) -> re.Pattern[str]:
    pieces: list[list[str]] = [[]]
    for token in tokens:
        if token is _ANY:
            pieces.append([])
        else:
            pieces[-1].append(token)
    first, *rest = map("".join, pieces)
    last = rest.pop() if rest else None
    text = first + "".join(f"(?>.*?{piece})" for piece in rest)
    if last is not None:
        text += (".*" if longest else ".*?") + last
    return re.compile(text, re.DOTALL)
