"""Hides private values in what a deployment quotes from tasks, because its output often goes to the log of CI. Pure."""

import re
from collections.abc import Iterable
from typing import Final
from urllib.parse import quote

from api.rules.wording.logins import HIDDEN, without_logins

LENGTH_MIN: Final = 6
"""A shorter value, such as `1` or `false`, also occurs in ordinary text, which would become unreadable."""
_SECRET_NAME: Final = re.compile(r"PASS|PWD|SECRET|TOKEN|KEY|CREDENTIAL|SALT", re.IGNORECASE)
_SEPARATORS: Final = re.compile(r"[-_./:@, ]+")
_WORD: Final = re.compile(r"[A-Za-z][a-z]{0,14}|[A-Z]{1,15}|\d{0,5}")


def select_private(values: Iterable[tuple[str, str | bytes | None]]) -> set[str]:
    """Returns the lines to hide. Each value comes with the name of its variable, or with none for a secret's file.

    Each line counts by itself, because a task's output is read and shortened by lines.
    """
    found: set[str] = set()
    for name, value in values:
        text = value.decode(errors="replace") if isinstance(value, bytes) else value or ""
        is_archive = "\0" in text  # of a copied directory
        if not is_archive and (not name or _SECRET_NAME.search(name) or not _is_plain(text)):
            found.update(line.strip() for line in text.splitlines())
    return {line for line in found if len(line) >= LENGTH_MIN}


def _is_plain(value: str) -> bool:
    """An env file also has settings such as `production` or `db:5432`, which an error's text needs to make sense."""
    return all(_WORD.fullmatch(word) for word in _SEPARATORS.split(value))


def mask(text: str, private_values: Iterable[str]) -> str:
    """`private_values`: from `select_private`. They are also hidden as a URL encodes them."""
    present = {form for value in private_values for form in (value, quote(value, safe="")) if form in text}
    if present:  # the longest first, so that nothing remains of a value that begins with another
        text = re.sub("|".join(map(re.escape, sorted(present, key=len, reverse=True))), HIDDEN, text)
    return without_logins(text)
