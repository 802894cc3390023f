"""Expands words of a Dockerfile: quotes, escapes and variables. Pure.

`expand` returns one word, `split` a list (an unquoted variable can become several words, or none). The rules are in the
Dockerfile reference, "Environment replacement": `$name`, `${name}`, `${name:-word}`, `${name+word}`, `${name?message}`,
`${name#pattern}`, `${name%pattern}`, `${name/pattern/text}` and their doubled forms.
"""

import re
from collections.abc import Callable, Iterator

from api.errors import InvalidArgument
from worker.engine.builder.dockerfile import patterns
from worker.engine.builder.dockerfile.budget import DEPTH_MAX, Budget
from worker.engine.builder.dockerfile.goformat import go_quote

Lookup = Callable[[str], str | None]
"""Returns the value of a variable; None if it is not set."""
_SPECIAL = "@*#?-!$0123456789"
_PLAIN = re.compile(r"""[^$'"\\`}/]*""")
"""Characters that never have a meaning."""
_BLANKS = re.compile(r"\s+")
_WORD_CHARACTERS = re.compile(r"\w*")
_DIGITS = re.compile(r"\d*")


def expand(
    text: str, lookup: Lookup, escape: str = "\\", missing: set[str] | None = None, budget: Budget | None = None
) -> str:
    """Replace variables and remove quotes. Names without a value are added to `missing`, also if the text has a
    default for them. Without a `budget`, the text has one of its own. Raises InvalidArgument."""
    return _Scanner(text, lookup, escape, missing, budget).read_word()


def split(
    text: str, lookup: Lookup, escape: str = "\\", missing: set[str] | None = None, budget: Budget | None = None
) -> list[str]:
    """The words of the text, variables replaced, quotes removed. Raises InvalidArgument."""
    return _Scanner(text, lookup, escape, missing, budget).read_words()


def fill(
    document: str, lookup: Lookup, escape: str = "\\", missing: set[str] | None = None, budget: Budget | None = None
) -> str:
    """Like `expand`, but quotes stay. Raises InvalidArgument."""
    return _Scanner(document, lookup, escape, missing, budget, quotes=False).read_word()


class _Scanner:
    def __init__(
        self,
        text: str,
        lookup: Lookup,
        escape: str,
        missing: set[str] | None,
        budget: Budget | None,
        *,
        quotes: bool = True,
    ) -> None:
        self._text = text
        self._lookup = lookup
        self._escape = escape
        self._quotes = quotes
        self._missing = missing if missing is not None else set()
        self._budget = budget or Budget()
        self._budget.spend(1 + len(text) // 128)
        self._at = 0
        self._depth = 0

    def read_word(self) -> str:
        return self._read_until("")

    def read_words(self) -> list[str]:
        words: list[list[str]] = []
        is_open = False
        for piece, is_quoted in self._read_pieces("", raw=False):
            self._budget.spend(len(piece))
            for number, part in enumerate([piece] if is_quoted else _BLANKS.split(piece)):
                is_open = is_open and not number
                if not (part or is_quoted):
                    continue
                if not is_open:
                    words.append([])
                    is_open = True
                words[-1].append(part)
        return ["".join(parts) for parts in words]

    # --- characters ---

    def _peek(self) -> str:
        return self._text[self._at : self._at + 1]

    def _next_char(self) -> str:
        char = self._peek()
        self._at += 1
        return char

    def _syntax_error(self, why: str) -> InvalidArgument:
        return InvalidArgument(f"failed to process {go_quote(self._text)}: {why}")

    def _read_matching(self, pattern: re.Pattern[str]) -> str:
        """Read as far as a pattern matches."""
        match = pattern.match(self._text, self._at)
        assert match is not None, "the pattern matches an empty text"
        self._at = match.end()
        return match[0]

    def _read_until(self, stop: str, *, raw: bool = False) -> str:
        """Read to `stop` and skip it; without `stop`, read to the end. `raw`: keep escapes, for a pattern."""
        return "".join([piece for piece, _ in self._read_pieces(stop, raw=raw)])

    def _read_pieces(self, stop: str, *, raw: bool) -> Iterator[tuple[str, bool]]:
        """The pieces of `_read_until`, each with whether it was quoted."""
        while char := self._peek():
            self._budget.spend(1)
            if stop and char == stop:
                self._at += 1
                return
            if char == "'" and self._quotes:
                yield self._read_single_quoted(), True
            elif char == '"' and self._quotes:
                yield self._read_double_quoted(), True
            elif char == "$":
                yield self._expand_variable(), False
            elif char == self._escape:
                self._at += 1
                if self._peek():
                    yield (char if raw else "") + self._next_char(), True
            else:
                yield self._next_char() + self._read_matching(_PLAIN), False
        if stop:
            raise self._syntax_error(f"unexpected end of statement while looking for matching {stop}")

    def _read_single_quoted(self) -> str:
        end = self._text.find("'", self._at + 1)
        if end < 0:
            raise self._syntax_error("unexpected end of statement while looking for matching single-quote")
        piece = self._text[self._at + 1 : end]
        self._at = end + 1
        return piece

    def _read_double_quoted(self) -> str:
        self._at += 1
        result: list[str] = []
        while char := self._peek():
            self._budget.spend(1)
            if char == '"':
                self._at += 1
                return "".join(result)
            if char == "$":
                result.append(self._expand_variable())
                continue
            self._at += 1
            if char == self._escape and self._peek() in ('"', "$", self._escape):
                char = self._next_char()
            result.append(char + self._read_matching(_PLAIN))
        raise self._syntax_error("unexpected end of statement while looking for matching double-quote")

    def _read_name(self) -> str:
        first = self._peek()
        if first.isalpha() or first == "_":
            return self._read_matching(_WORD_CHARACTERS)
        if first.isdigit():
            return self._read_matching(_DIGITS)
        return self._next_char() if first and first in _SPECIAL else ""

    def _expand_variable(self) -> str:
        self._depth += 1
        if self._depth > DEPTH_MAX:
            raise InvalidArgument(f"variables are nested too deeply: the limit is {DEPTH_MAX} levels")
        value = self._substitute_variable()
        self._depth -= 1
        self._budget.spend_characters(len(value))
        return value

    def _substitute_variable(self) -> str:
        self._at += 1
        if self._peek() != "{":
            name = self._read_name()
            return self._look_up_variable(name) or "" if name else "$"
        self._at += 1
        if not self._peek():
            raise self._syntax_error("syntax error: missing '}'")
        if self._peek() in "{}:":
            raise self._syntax_error("syntax error: bad substitution")
        name = self._read_name()
        value, char = self._look_up_variable(name), self._next_char()
        if char == "}":
            return value or ""
        if char in ("#", "%"):
            return self._trim_value(value or "", char)
        if char == "/":
            return self._replace_in_value(value or "")
        if char == ":":
            value, char = value or None, self._next_char()  # "" counts as not set
            if char not in ("-", "+", "?"):
                raise self._syntax_error(f"unsupported modifier ({char}) in substitution")
        if char not in ("-", "+", "?"):
            raise self._syntax_error("missing ':' in substitution")
        word = self._read_until("}")
        if char == "+":
            return word if value is not None else ""
        if value is None and char == "?":
            raise self._syntax_error(f"{name}: {word or 'is not allowed to be unset'}")
        return value if value is not None else word

    def _look_up_variable(self, name: str) -> str | None:
        value = self._lookup(name)
        if value is None:
            self._missing.add(name)
        return value

    def _pay_for_matching(self, value: str, pattern: str) -> None:
        """No other thread runs during a match, so the price also keeps a single one short."""
        self._budget.spend(100 * len(pattern) + len(value) * (len(pattern) + 1) // 4)

    def _trim_value(self, value: str, mark: str) -> str:
        longest = self._peek() == mark
        self._at += longest
        pattern = self._read_until("}", raw=True)
        self._pay_for_matching(value, pattern)
        trim = patterns.without_prefix if mark == "#" else patterns.without_suffix
        try:
            return trim(value, pattern, self._escape, longest=longest)
        except ValueError as error:
            raise self._syntax_error(str(error)) from None

    def _replace_in_value(self, value: str) -> str:
        every = self._peek() == "/"
        self._at += every
        pattern = self._read_until("/", raw=True)
        by = self._read_until("}")
        self._pay_for_matching(value, pattern)
        try:
            parts = patterns.split_at(value, pattern, self._escape, every=every)
        except ValueError as error:
            raise self._syntax_error(str(error)) from None
        self._budget.spend_characters(len(by) * (len(parts) - 1))  # before the result takes any memory
        return by.join(parts)
