"""Sanitizes users' text before it is written to a container's files or to DNS responses. Pure."""

import re
from collections.abc import Iterable

from api.errors import InvalidArgument

_CONTROL = re.compile("[\x00-\x1f\x7f-\x9f\u2028\u2029]")
"""Characters that end a line for some reader, or surprise every reader."""


def check_lines(what: str, texts: Iterable[str]) -> None:
    """Raises InvalidArgument for a text that could be more than a part of one line."""
    for text in texts:
        if _CONTROL.search(text):
            raise InvalidArgument(f"invalid {what} {text!r}: control characters can't be part of it")


def to_one_line(text: str) -> str:
    """Keep a recorded text on its line: control characters become question marks."""
    return _CONTROL.sub("?", text)
