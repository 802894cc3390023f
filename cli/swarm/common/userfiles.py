"""Reads the user's files within limits: a mistaken path or a runaway YAML anchor must not exhaust the memory."""

from pathlib import Path
from typing import Final

from api.errors import InvalidArgument

FILE_BYTES_MAX: Final = 10_000_000
"""Of an env file, a Compose file, or a file with credentials or certificates."""
DEPTH_MAX: Final = 100
ENTRIES_MAX: Final = 2_000_000
TOO_DEEP: Final = f"cannot read the Compose file: it is nested more than {DEPTH_MAX} levels deep"


class FileTooLarge(InvalidArgument):
    pass


def read_bytes(path: Path, limit: int = FILE_BYTES_MAX) -> bytes:
    """Raises OSError, FileTooLarge."""
    with path.open("rb") as file:
        data = file.read(limit + 1)
    if len(data) > limit:
        raise FileTooLarge(f"cannot read {path}: it is larger than {limit} bytes")
    return data


def read_text(path: Path) -> str:
    """As `read_bytes`. A byte order mark is dropped, and all line ends become newlines."""
    return read_bytes(path).decode("utf-8-sig", errors="replace").replace("\r\n", "\n").replace("\r", "\n")


def check_document[T](document: T) -> T:
    """Returns a parsed Compose file that recursive code can walk. Raises InvalidArgument."""
    level: list[object] = [document]
    entries = 0
    for _ in range(DEPTH_MAX + 1):
        nested = [node for node in level if isinstance(node, dict | list)]
        if not nested:
            return document
        if (entries := entries + sum(map(len, nested))) > ENTRIES_MAX:
            raise InvalidArgument(f"cannot read the Compose file: it expands to more than {ENTRIES_MAX} entries")
        level = [child for node in nested for child in (node.values() if isinstance(node, dict) else node)]
    raise InvalidArgument(TOO_DEEP)
