"""Removes credentials in known forms from URLs and log lines. For error texts, `descriptions.py` decides. Pure."""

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
_VARIABLE = re.compile(r"[A-Z_][A-Z0-9_]*(?:=|\Z)|[\w.-]+=[^=]", re.ASCII)
"""A name without a value must be in capitals: otherwise it may be a line of a key in base64."""


def without_logins(text: str) -> str:
    """Also without the passwords among mount options, and the arguments of a command that was not found."""
    text = _FAILED_COMMAND.sub(lambda match: _ARGUMENTS.sub(HIDDEN, match[0]), text)
    text = _URL_LOGIN.sub(HIDDEN, _S3_LOGIN.sub(rf"\1{HIDDEN}", text))
    return _PASSWORD.sub(rf"\1={HIDDEN}", text)


def origin_of(url: str) -> str:
    """The scheme, host and port of a URL. Its path and query can hold a token."""
    scheme, separator, rest = url.rpartition("://")
    if not scheme.isalpha():
        return HIDDEN if url else url
    host = re.split(r"[/?#]", rest.rpartition("@")[2])[0]
    # An @ after the first slash may end a password, or be part of the path.
    is_ambiguous = "@" in rest.partition("/")[2]
    return scheme + separator + (HIDDEN if is_ambiguous else host)


def variable_name(entry: str) -> str:
    """The name in `NAME=VALUE`. In a malformed entry, such as `NAME: VALUE`, the value would count as the name."""
    return entry.partition("=")[0] if _VARIABLE.match(entry) else HIDDEN
