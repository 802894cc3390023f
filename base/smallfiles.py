"""Small files, read and written whole. Standard library only.

`open` with its buffers and codecs takes several times as long as this module, and writes to ten times as many pages.
Each container has files to write, and a monitor of its own whose pages count.
"""

import os

MAX_BYTES = 64 * 1024


def read(path: str) -> str:
    """At most MAX_BYTES. Raises OSError."""
    fd = os.open(path, os.O_RDONLY | os.O_CLOEXEC)
    try:
        return os.read(fd, MAX_BYTES).decode("utf-8", "replace")
    finally:
        os.close(fd)


def read_all(path: str | os.PathLike[str]) -> bytes:
    """Of any length, also from /proc, where a short read is not the end. Raises OSError."""
    fd, parts = os.open(path, os.O_RDONLY | os.O_CLOEXEC), []
    try:
        while part := os.read(fd, MAX_BYTES):
            parts.append(part)
    finally:
        os.close(fd)
    return b"".join(parts)


def write(path: str, content: str | bytes, mode: int = 0o644, *, sync: bool = False) -> None:
    """Make or replace a file. Raises OSError, also if a container holds a lease on it."""
    fd = os.open(path, os.O_WRONLY | os.O_CREAT | os.O_TRUNC | os.O_NONBLOCK | os.O_CLOEXEC, mode)
    try:
        left = content.encode(errors="surrogateescape") if isinstance(content, str) else content
        while left:  # a disk that fills takes a part first
            left = left[os.write(fd, left) :]
        if sync:
            os.fsync(fd)
    finally:
        os.close(fd)
