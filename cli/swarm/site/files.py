"""The user's files with the credentials and the key."""

from __future__ import annotations

import os
import secrets
from pathlib import Path

from api.errors import InvalidArgument


def content_of(path: Path | None, flag: str) -> bytes:
    """Empty without a path. Raises InvalidArgument."""
    if path is None:
        return b""
    try:
        content = path.read_bytes()
    except OSError as error:
        raise InvalidArgument(f"{flag}: {error}") from None
    if not content.strip():
        raise InvalidArgument(f"{flag}: {path} is empty")
    return content


def create_key(path: Path) -> None:
    """It is on disk before any backup depends on it, and never replaces a file. Raises InvalidArgument."""
    try:
        with os.fdopen(os.open(path, os.O_WRONLY | os.O_CREAT | os.O_EXCL, 0o600), "w") as file:
            file.write(f"{secrets.token_hex(32)}\n")
            file.flush()
            os.fsync(file.fileno())
    except OSError as error:
        raise InvalidArgument(f"--key-file: {error}") from None
