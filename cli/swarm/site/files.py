"""The user's files with the credentials and the key."""

import os
import secrets
from collections.abc import Iterable
from pathlib import Path

from api.errors import InvalidArgument
from cli.swarm.common import userfiles


def content_of(path: Path | None, flag: str) -> bytes:
    """Empty without a path. Raises InvalidArgument."""
    if path is None:
        return b""
    try:
        content = userfiles.read_bytes(path)
    except OSError as error:
        raise InvalidArgument(f"{flag}: {error}") from None
    if not content.strip():
        raise InvalidArgument(f"{flag}: {path} is empty")
    return content


def refuse_backed_up_key(path: Path, directories: Iterable[str]) -> None:
    """Raises InvalidArgument. Every node with data can read the repository, and only managers may have the key."""
    for directory in directories:
        if Path(os.path.realpath(path)).is_relative_to(os.path.realpath(directory)):
            raise InvalidArgument(
                f"--key-file: {path} is in {directory}, which is backed up, so the key would enter the repository "
                "that it protects. Keep it outside that directory"
            )


def create_key(path: Path) -> None:
    """It is on disk before any backup depends on it, and never replaces a file. Raises InvalidArgument."""
    try:
        with os.fdopen(os.open(path, os.O_WRONLY | os.O_CREAT | os.O_EXCL, 0o600), "w") as file:
            file.write(f"{secrets.token_hex(32)}\n")
            file.flush()
            os.fsync(file.fileno())
    except OSError as error:
        raise InvalidArgument(f"--key-file: {error}") from None
