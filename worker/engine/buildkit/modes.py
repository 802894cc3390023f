"""Converts file modes to and from Go's form, which BuildKit uses: kind and special bits at the top, permissions below.
Pure."""

import stat
from typing import Final

DIRECTORY: Final = 1 << 31
LINK: Final = 1 << 27
DEVICE: Final = 1 << 26
PIPE: Final = 1 << 25
SOCKET: Final = 1 << 24
CHARACTERS: Final = 1 << 21
_KINDS = {
    stat.S_IFDIR: DIRECTORY,
    stat.S_IFLNK: LINK,
    stat.S_IFBLK: DEVICE,
    stat.S_IFCHR: DEVICE | CHARACTERS,
    stat.S_IFIFO: PIPE,
    stat.S_IFSOCK: SOCKET,
    stat.S_IFREG: 0,
}
_KIND_BITS = DIRECTORY | LINK | DEVICE | PIPE | SOCKET | CHARACTERS
_SPECIAL = {stat.S_ISUID: 1 << 23, stat.S_ISGID: 1 << 22, stat.S_ISVTX: 1 << 20}


def to_go(mode: int) -> int:
    """Go's form of a mode from stat(2)."""
    special = sum(go for unix, go in _SPECIAL.items() if mode & unix)
    return _KINDS[stat.S_IFMT(mode)] | special | (mode & 0o777)


def kind_of(mode: int) -> int:
    """The kind's bits of a Go mode; 0 is a regular file."""
    return mode & _KIND_BITS


def to_unix_permissions(mode: int) -> int:
    """The twelve permission bits for chmod(2), from Go's form."""
    return sum(unix for unix, go in _SPECIAL.items() if mode & go) | (mode & 0o777)
