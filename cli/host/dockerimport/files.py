"""Small files of a data root, and names for paths. Blocking."""

import os
import re
from collections.abc import Callable, Iterable
from pathlib import Path

from api.errors import InvalidArgument, ShoalError
from cli.host.dockerimport.source import Kind, Skipped

FILE_MAX = 256 << 20
"""Size of a file read into memory."""
_HEX = re.compile(r"[0-9a-f]{64}")
_COMPONENT = re.compile(r"[a-zA-Z0-9][a-zA-Z0-9_.-]*")
_NO_RECORDS = ("metadata.db", "backingFsBlockDev")
"""Files among the volumes."""


def each_of[T](kind: Kind, names: Iterable[str], read: Callable[[str], T | Skipped], left: list[Skipped]) -> list[T]:
    """The results of `read` for each name. Unreadable objects go to `left`, and the others are read."""
    objects: list[T] = []
    for name in names:
        try:
            result = read(name)
        except (ShoalError, OSError) as error:
            left.append(Skipped(kind, name, f"failed to read its record: {error}", damaged=True))
            continue
        if isinstance(result, Skipped):
            left.append(result)
        else:
            objects.append(result)
    return objects


def names_in(directory: Path) -> list[str]:
    """Empty for a missing directory."""
    try:
        return sorted(name for name in os.listdir(directory) if name not in _NO_RECORDS)
    except FileNotFoundError:
        return []


def read_content(path: Path) -> bytes:
    """Raises InvalidArgument for a file larger than any of its kind."""
    with open(path, "rb") as file:
        data = file.read(FILE_MAX + 1)
    if len(data) > FILE_MAX:
        raise InvalidArgument(f"{path} is larger than {FILE_MAX} bytes")
    return data


def read_line(path: Path) -> str:
    """The content of a file with a single word."""
    return read_content(path).decode("ascii", errors="replace").strip()


def hex_digits(name: str) -> str:
    """An id, or the digits behind `sha256:`. Raises InvalidArgument."""
    if _HEX.fullmatch(name) is None:
        raise InvalidArgument(f"{name!r} is not a valid ID")
    return name


def check_path_component(name: str) -> str:
    """A directory's name, safe as a part of a path. Raises InvalidArgument."""
    if _COMPONENT.fullmatch(name) is None:
        raise InvalidArgument(f"{name!r} is not a valid directory name")
    return name
