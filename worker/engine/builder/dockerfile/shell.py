"""Expands words of a Dockerfile: quotes, escapes and variables. Pure.

`expand` returns one word, `split` a list (an unquoted variable can become several words, or none). The rules are in the
Dockerfile reference, "Environment replacement": `$name`, `${name}`, `${name:-word}`, `${name+word}`, `${name?message}`,
`${name#pattern}`, `${name%pattern}`, `${name/pattern/text}` and their doubled forms.
"""

from __future__ import annotations

from collections.abc import Mapping

from api.errors import InvalidArgument
from worker.engine.builder.dockerfile import patterns
from worker.engine.builder.dockerfile.goformat import quoted

_SPECIAL = "@*#?-!$0123456789"


def expand(text: str, env: Mapping[str, str], escape: str = "\\", missing: set[str] | None = None) -> str:
    """Replace variables and remove quotes. Names without a value are added to `missing`, also if the text has a
    default for them. Raises InvalidArgument naming the text."""
    return _Scanner(text, env, escape, missing=missing).run()[0]


def split(text: str, env: Mapping[str, str], escape: str = "\\", missing: set[str] | None = None) -> list[str]:
    """The words of the text, variables replaced, quotes removed. Raises InvalidArgument naming the text."""
    return _Scanner(text, env, escape, missing=missing).run()[1]


def fill(document: str, env: Mapping[str, str], escape: str = "\\", missing: set[str] | None = None) -> str:
    """Like `expand`, but quotes stay. Raises InvalidArgument naming the text."""
    return _Scanner(document, env, escape, quotes=False, missing=missing).run()[0]


class _Scanner:
    def __init__(
        self, text: str, env: Mapping[str, str], escape: str, *, quotes: bool = True, missing: set[str] | None = None
    ) -> None:
        self._text = text
        self._env = env
        self._escape = escape
        self._quotes = quotes
        self._missing = missing if missing is not None else set()
        self._at = 0
        self._words: list[str] = []
        self._word: list[str] | None = None

    def run(self) -> tuple[str, list[str]]:
        result = self._until("")
        self._end_word()
        return result, self._words

    # --- words ---

    def _add(self, text: str, *, quoted: bool) -> None:
        if quoted:
            self._word = [*(self._word or []), text]
            return
        for char in text:
            if char.isspace():
                self._end_word()
            else:
                self._word = [*(self._word or []), char]

    def _end_word(self) -> None:
        if self._word is not None:
            self._words.append("".join(self._word))
        self._word = None

    # --- characters ---

    def _peek(self) -> str:
        return self._text[self._at : self._at + 1]

    def _next(self) -> str:
        char = self._peek()
        self._at += 1
        return char

    def _bad(self, why: str) -> InvalidArgument:
        return InvalidArgument(f"failed to process {quoted(self._text)}: {why}")

    def _until(self, stop: str, *, raw: bool = False) -> str:
        """Read to `stop` and skip it; without `stop`, read to the end. `raw`: keep escapes, for a pattern."""
        result: list[str] = []
        while char := self._peek():
            if stop and char == stop:
                self._at += 1
                return "".join(result)
            quoted = True
            if char == "'" and self._quotes:
                piece = self._single()
            elif char == '"' and self._quotes:
                piece = self._double()
            elif char == "$":
                piece, quoted = self._variable(), False
            else:
                self._at += 1
                piece, quoted = char, False
                if char == self._escape:
                    if not self._peek():
                        break
                    piece, quoted = (char if raw else "") + self._next(), True
            result.append(piece)
            if not stop:
                self._add(piece, quoted=quoted)
        if stop:
            raise self._bad(f"unexpected end of statement while looking for matching {stop}")
        return "".join(result)

    def _single(self) -> str:
        end = self._text.find("'", self._at + 1)
        if end < 0:
            raise self._bad("unexpected end of statement while looking for matching single-quote")
        piece = self._text[self._at + 1 : end]
        self._at = end + 1
        return piece

    def _double(self) -> str:
        self._at += 1
        result: list[str] = []
        while char := self._peek():
            if char == '"':
                self._at += 1
                return "".join(result)
            if char == "$":
                result.append(self._variable())
                continue
            self._at += 1
            if char == self._escape and self._peek() in ('"', "$", self._escape):
                char = self._next()
            result.append(char)
        raise self._bad("unexpected end of statement while looking for matching double-quote")

    def _name(self) -> str:
        start = self._at
        first = self._peek()
        if first.isalpha() or first == "_":
            while (char := self._peek()).isalnum() or char == "_":
                self._at += 1
        elif first.isdigit():
            while self._peek().isdigit():
                self._at += 1
        elif first and first in _SPECIAL:
            self._at += 1
        return self._text[start : self._at]

    def _variable(self) -> str:
        self._at += 1
        if self._peek() != "{":
            name = self._name()
            return self._value(name) or "" if name else "$"
        self._at += 1
        if not self._peek():
            raise self._bad("syntax error: missing '}'")
        if self._peek() in "{}:":
            raise self._bad("syntax error: bad substitution")
        name = self._name()
        value, char = self._value(name), self._next()
        if char == "}":
            return value or ""
        if char in ("#", "%"):
            return self._trimmed(value or "", char)
        if char == "/":
            return self._replaced(value or "")
        if char == ":":
            value, char = value or None, self._next()  # "" counts as not set
            if char not in ("-", "+", "?"):
                raise self._bad(f"unsupported modifier ({char}) in substitution")
        if char not in ("-", "+", "?"):
            raise self._bad("missing ':' in substitution")
        word = self._until("}")
        if char == "+":
            return word if value is not None else ""
        if value is None and char == "?":
            raise self._bad(f"{name}: {word or 'is not allowed to be unset'}")
        return value if value is not None else word

    def _value(self, name: str) -> str | None:
        if name not in self._env:
            self._missing.add(name)
        return self._env.get(name)

    def _trimmed(self, value: str, mark: str) -> str:
        longest = self._peek() == mark
        self._at += longest
        pattern = self._until("}", raw=True)
        trim = patterns.without_prefix if mark == "#" else patterns.without_suffix
        try:
            return trim(value, pattern, self._escape, longest=longest)
        except ValueError as error:
            raise self._bad(str(error)) from None

    def _replaced(self, value: str) -> str:
        every = self._peek() == "/"
        self._at += every
        pattern = self._until("/", raw=True)
        by = self._until("}")
        try:
            return patterns.replaced(value, pattern, by, self._escape, every=every)
        except ValueError as error:
            raise self._bad(str(error)) from None
