"""File descriptors that are closed at the end of a block."""

import os
from collections.abc import Iterator
from contextlib import AbstractContextManager, contextmanager
from pathlib import Path


@contextmanager
def closing_fd(descriptor: int) -> Iterator[int]:
    try:
        yield descriptor
    finally:
        os.close(descriptor)


def open_descriptor(path: str | Path, flags: int = os.O_RDONLY) -> AbstractContextManager[int]:
    """Raises OSError."""
    return closing_fd(os.open(path, flags | os.O_CLOEXEC))


def directory_fd(path: Path) -> AbstractContextManager[int]:
    """Links are followed, so `path` must be the engine's own directory."""
    return open_descriptor(path, os.O_RDONLY | os.O_DIRECTORY)
