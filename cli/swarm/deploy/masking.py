"""Hides private values in what a deployment quotes from tasks, because its output often goes to the log of CI. Pure."""

import re
from collections.abc import Iterable
from typing import Final

from api.rules.wording.logins import HIDDEN, without_logins

LENGTH_MIN: Final = 8
"""A shorter value, such as `1` or `shop`, also occurs in ordinary text, which would become unreadable."""


def list_texts(contents: Iterable[bytes | None]) -> set[str]:
    """Returns those of the stored values or secrets that are text. A copied directory is an archive, and is none."""
    return {content.decode(errors="replace") for content in contents if content and b"\0" not in content}


def mask(text: str, private_values: Iterable[str]) -> str:
    """Each line of a value counts by itself, because a task's output is read and shortened by lines."""
    parts = {line.strip() for value in private_values for line in value.splitlines()}
    present = [part for part in parts if len(part) >= LENGTH_MIN and part in text]
    if present:  # the longest first, so that nothing remains of a value that begins with another
        text = re.sub("|".join(map(re.escape, sorted(present, key=len, reverse=True))), HIDDEN, text)
    return without_logins(text)
