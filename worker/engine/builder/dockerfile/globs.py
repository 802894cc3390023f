"""Patterns for file names: in COPY and ADD (one path component), and in .dockerignore. Pure."""

import posixpath
import re
from collections.abc import Callable, Sequence

from api.errors import InvalidArgument
from base import regex
from worker.engine.builder.dockerfile.budget import check_count

PATTERNS_MAX = 50_000
"""Of a .dockerignore."""
_WILD = re.compile(r"[*?\[\\]")
_OPEN = re.compile(r"(?<!\\)[*?\[]")


def has_wildcards(path: str) -> bool:
    """Whether a path is a pattern."""
    return _WILD.search(path) is not None


def may_match_nothing(path: str) -> bool:
    """Whether a pattern can match any number of names. A pattern whose only special characters are escapes stands for
    one name."""
    return _OPEN.search(path) is not None


def component_matcher(pattern: str) -> Callable[[str], bool]:
    """A function that tells whether a file name matches. Raises InvalidArgument for an invalid pattern."""
    return _compile_regex(_glob_to_regex(pattern), pattern).covers


def _compile_regex(text: str, pattern: str) -> regex.Pattern:
    try:
        return regex.compile_pattern(text, dot_all=True)
    except regex.BadPattern as error:
        raise InvalidArgument(f"syntax error in pattern {pattern!r}: {error}") from error


def _glob_to_regex(pattern: str) -> str:
    """A pattern as a regular expression; `*` and `?` stop at slashes, `**` does not."""
    parts: list[str] = []
    at = 0
    while at < len(pattern):
        char = pattern[at]
        if pattern.startswith("**", at):
            at += 2
            if pattern.startswith("/", at):
                at += 1
                parts.append("(?:.*/)?")
            else:
                parts.append(".*")
            continue
        if char == "*":
            parts.append("[^/]*")
        elif char == "?":
            parts.append("[^/]")
        elif char == "\\" and at + 1 < len(pattern):
            at += 1
            parts.append(re.escape(pattern[at]))
        elif char == "[":
            end = pattern.find("]", at + 2)
            if end < 0:
                raise InvalidArgument(f"syntax error in pattern {pattern!r}")
            inside = pattern[at + 1 : end].replace("[", "\\[")
            parts.append(f"[{inside}]")
            at = end
        else:
            parts.append(re.escape(char))
        at += 1
    return "".join(parts)


def patterns_of(text: str) -> list[str]:
    """The patterns of a .dockerignore in the form for clients: normalized paths, relative to the context. Raises
    InvalidArgument."""
    patterns = []
    for line in text.removeprefix("\ufeff").splitlines():
        pattern = line.strip()
        if not pattern or line.startswith("#"):
            continue
        mark = "!" if pattern.startswith("!") else ""
        pattern = pattern.removeprefix("!").strip()
        if pattern:
            pattern = posixpath.normpath(pattern)
            pattern = pattern.lstrip("/") or "/"
        patterns.append(mark + pattern)
        check_count(len(patterns), PATTERNS_MAX, "patterns in .dockerignore")
    return patterns


class Ignored:
    """The patterns of a .dockerignore. The last pattern that matches a path or a directory above it decides."""

    def __init__(self, lines: Sequence[str]) -> None:
        """Raises InvalidArgument."""
        self._ignores: list[bool] = []
        """For each pattern, whether it leaves its matches out."""
        self._plain: dict[str, int] = {}
        """The position of each pattern that is only a path. Generated files have thousands of them."""
        self._compiled: list[tuple[int, regex.Pattern]] = []
        for line in lines:
            text = line.strip()
            if not text or text.startswith("#"):
                continue
            pattern = text.removeprefix("!").strip().strip("/").removeprefix("./")
            if not pattern:
                continue
            position = len(self._ignores)
            self._ignores.append(not text.startswith("!"))
            check_count(len(self._ignores), PATTERNS_MAX, "patterns in .dockerignore")
            if has_wildcards(pattern):
                self._compiled.append((position, _compile_regex(_glob_to_regex(pattern) + "(?:/.*)?", pattern)))
            else:
                self._plain[pattern] = position
        self.has_exceptions = not all(self._ignores)
        """Whether a pattern begins with `!`."""

    def __call__(self, path: str) -> bool:
        """True when the path (relative, no leading slash) is to be left out."""
        last = -1
        above = path if self._plain else ""
        while above:
            last = max(last, self._plain.get(above, -1))
            above = above.rpartition("/")[0]
        for position, pattern in reversed(self._compiled):
            if position < last:
                break
            if pattern.covers(path):
                return self._ignores[position]
        return last >= 0 and self._ignores[last]
