"""Removes credentials from URLs and error messages. Pure."""

from __future__ import annotations

import re
from typing import Final

HIDDEN: Final = "<hidden>"
_URL_LOGIN = re.compile(r'(?<=://)[^/\s"]+(?=@)')
_PASSWORD = re.compile(r'\b(pass(?:word|wd)?\d?|secret|token)=[^,\s"\\]+', re.IGNORECASE)


def without_logins(text: str) -> str:
    """Also without the passwords among mount options."""
    return _PASSWORD.sub(rf"\1={HIDDEN}", _URL_LOGIN.sub(HIDDEN, text))
