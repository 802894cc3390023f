"""Splits a template into plain text and actions, and each action into tokens."""

import re
from collections.abc import Iterator
from typing import Final, NamedTuple

from base.gotemplate.errors import Failed, TemplateError

OPEN: Final = "{{"
CLOSE: Final = "}}"
SPACE: Final = " \t\r\n"

_GAP = re.compile(rf"[{SPACE}]*+")
_COMMENT = re.compile(rf"[{SPACE}]*+/\*.*?\*/", re.DOTALL)
_TOKEN = re.compile(
    r"""
    (?P<text> "(?:[^"\\\n]|\\.)*+" | `[^`]*+` )
    | (?P<number> [+-]?\d[\w.]*+ )
    | (?P<variable> \$\w*+ )
    | (?P<field> \.\w++ )
    | (?P<word> \w++ )
    | (?P<sign> := | [=|(),.] )
    """,
    re.VERBOSE,
)
_ESCAPE = re.compile(r"\\(?:x([0-9a-fA-F]{2})|([0-7]{3})|u([0-9a-fA-F]{4})|U([0-9a-fA-F]{8})|(.))", re.DOTALL)
_ESCAPED = {"a": "\a", "b": "\b", "f": "\f", "n": "\n", "r": "\r", "t": "\t", "v": "\v", "\\": "\\", '"': '"', "'": "'"}


class Token(NamedTuple):
    kind: str
    """`text`, `number`, `variable`, `field`, `word` or `sign`."""
    text: str
    apart: bool
    """Whether space stands before the token."""


class Action(NamedTuple):
    """What stands between two pairs of braces. Without tokens: a comment."""

    start: int
    text: str
    tokens: list[Token]
    comment: bool = False

    def error(self, reason: str) -> TemplateError:
        return TemplateError(self.start, self.text, reason)


def split(text: str) -> Iterator[str | Action]:
    """Plain texts and actions in their order. Raises TemplateError."""
    end, trimmed = 0, False
    while (start := text.find(OPEN, end)) >= 0:
        plain = text[end:start]
        inside = start + len(OPEN)
        if text[inside : inside + 1] == "-" and text[inside + 1 : inside + 2] in tuple(SPACE):
            plain, inside = plain.rstrip(SPACE), inside + 1
        yield plain.lstrip(SPACE) if trimmed else plain
        action, end, trimmed = _scan_action(text, start, inside)
        yield action
    yield text[end:].lstrip(SPACE) if trimmed else text[end:]


def _scan_action(text: str, start: int, at: int) -> tuple[Action, int, bool]:
    """The action, where it ends, and whether the space behind it is left out."""
    tokens: list[Token] = []
    inside = at
    comment = _COMMENT.match(text, at)
    if comment is not None:
        at = comment.end()
    while True:
        match = _GAP.match(text, at)
        apart = match is not None and match.end() > at
        at = match.end() if match is not None else at
        trims = apart and text.startswith("-" + CLOSE, at)
        if trims or text.startswith(CLOSE, at):
            action = Action(start, text[inside:at].strip(SPACE), tokens, comment is not None)
            return action, at + trims + len(CLOSE), trims
        token = _TOKEN.match(text, at) if comment is None else None
        if token is None:
            raise TemplateError(
                start, text[inside : at + 1].strip(SPACE), _describe_syntax_error(text, at, comment is not None)
            )
        tokens.append(Token(token.lastgroup or "", token[0], apart))
        at = token.end()


def _describe_syntax_error(text: str, at: int, comment: bool) -> str:
    if at >= len(text):
        return "unclosed action"
    if text[at] in '"`':
        return "unclosed quotes"
    if text.startswith("/*", at):
        return "unclosed comment"
    return "a comment must be alone in its braces" if comment else "unexpected character"


def unquote(text: str) -> str:
    """The text between quotes. Raises Failed for an unknown escape."""
    if text[0] == "`":
        return text[1:-1].replace("\r", "")

    def plain(match: re.Match[str]) -> str:
        by_byte, by_octal, short, long, letter = match.groups()
        if letter is not None:
            if letter not in _ESCAPED:
                raise Failed("unknown escape in quotes")
            return _ESCAPED[letter]
        number = int(by_octal, 8) if by_octal else int(by_byte or short or long, 16)
        if by_byte or by_octal:
            return bytes([number & 0xFF]).decode(errors="surrogateescape")
        if number > 0x10FFFF or 0xD800 <= number < 0xE000:
            raise Failed("unknown escape in quotes")
        return chr(number)

    return _ESCAPE.sub(plain, text[1:-1])


def parse_number(text: str) -> int:
    """Raises Failed."""
    try:
        number = int(text, 8 if re.fullmatch(r"[+-]?0\d+", text) else 0)
    except ValueError:
        raise Failed("not a whole number") from None
    if not -(2**63) <= number < 2**63:
        raise Failed("number too large")
    return number
