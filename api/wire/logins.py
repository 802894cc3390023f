"""Removes credentials in known forms from URLs and log lines. For error texts, `descriptions.py` decides. Pure."""

from __future__ import annotations

import re
from typing import Final

HIDDEN: Final = "<hidden>"
LOGIN: Final = r'(?:[^/\s"]+|[^/\s":@\[]+:(?!\d+/)[^\s"]{1,256})(?=@(?!sha256:))'
"""What follows `://` in a URL with a login. A password may contain slashes, as S3 keys do; a port is no password."""
_URL_LOGIN = re.compile(f"(?<=://){LOGIN}")
_S3_LOGIN = re.compile(r'\b(s3:(?:https?://|(?!https?://)))[^/\s":@\[]{1,256}:[^\s"]{1,256}(?=@)')
"""The scheme is optional. `key:12/ab/cd@host` may also be a port and a path, and is hidden in case it is not."""
_PASSWORD = re.compile(r'\b(pass(?:word|wd)?\d?|secret|token)=[^,\s"\\]+', re.IGNORECASE)
_FAILED_COMMAND = re.compile(r'(?<=exec: ")(?:.*(?=": [a-z])|.*)', re.DOTALL)
"""Up to the reason, or to the end of a shortened message. A command line that was given as one word is all there."""
_ARGUMENTS = re.compile(r"(?<=[\s=]).+", re.DOTALL)


def without_logins(text: str) -> str:
    """Also without the passwords among mount options, and the arguments of a command that was not found."""
    text = _FAILED_COMMAND.sub(lambda found: _ARGUMENTS.sub(HIDDEN, found[0]), text)
    text = _URL_LOGIN.sub(HIDDEN, _S3_LOGIN.sub(rf"\1{HIDDEN}", text))
    return _PASSWORD.sub(rf"\1={HIDDEN}", text)
