"""Describes the archive of a copied directory. Managers do so for the live one, and clients for their own. Pure.

A stack's certificate may have made the archive. So every byte counts for the digests, apart from the named fields of
the headers, and two archives with one digest have the same files for any reader.
"""

import hashlib
import stat
import zlib
from collections.abc import Iterator
from typing import Final

from api.types.swarm import DIRECTORY_BYTES_MAX, DIRECTORY_TOP
from api.types.values import DirectoryView

FILES_MAX: Final = 2000
_NAME_BYTES_MAX: Final = 255
_BLOCK: Final = 512
_GZIP: Final = 16 + zlib.MAX_WBITS
# The fields of a tar header. The time and the checksum lie between the size and the type.
_NAME, _MODE, _ACCESS, _SIZE = slice(0, 100), slice(100, 108), slice(100, 124), slice(124, 136)
_TYPE, _REST = slice(156, 157), slice(156, _BLOCK)
_DIRECTORY, _LONG_NAME, _LONG_LINK = b"5", b"L", b"K"


def portable_access(mode: int, *, is_directory: bool = False) -> int | None:
    """Returns what git keeps of a mode. None if the owner matters: not everyone may read the file, or it sets an ID."""
    if not is_directory and mode & (stat.S_ISUID | stat.S_ISGID):
        return None
    needed = 0o555 if is_directory else 0o444
    return mode & 0o100 if mode & needed == needed else None


def describe_archive(packed: bytes) -> DirectoryView | None:
    """None for data that is no such archive."""
    version, portable_version = hashlib.sha256(), hashlib.sha256()
    files, readable, long_name = [], [], b""
    try:
        for header, data in _split_members(_unpack(packed)):
            content = hashlib.sha256(header[_NAME] + header[_SIZE] + header[_REST] + data).digest()
            access = portable_access(_read_number(header[_MODE]), is_directory=header[_TYPE] == _DIRECTORY)
            version.update(content + header[_ACCESS])
            portable_version.update(content + repr([header[_ACCESS] if access is None else access]).encode())
            if header[_TYPE] == _LONG_NAME:
                long_name = data
            elif header[_TYPE] != _LONG_LINK:
                name, long_name = (long_name or header[_NAME]).partition(b"\0")[0], b""
                if len(name) > _NAME_BYTES_MAX:
                    continue
                path = name.decode(errors="surrogateescape").removeprefix(f"{DIRECTORY_TOP}/")
                if header[_TYPE] != _DIRECTORY:
                    files.append(path)
                if access is not None:
                    readable.append(path.rstrip("/") or ".")
    except ValueError, zlib.error:
        return None
    return DirectoryView(
        version=version.digest(),
        portable_version=portable_version.digest(),
        files=list(filter(str.isprintable, files))[:FILES_MAX],
        readable=list(filter(str.isprintable, readable))[:FILES_MAX],
    )


def _unpack(packed: bytes) -> bytes:
    stream = zlib.decompressobj(_GZIP)
    plain = stream.decompress(packed, DIRECTORY_BYTES_MAX + 1)
    if not stream.eof or stream.unused_data:
        raise ValueError("it is too large, or not one whole stream")
    return plain


def _split_members(plain: bytes) -> Iterator[tuple[bytes, bytes]]:
    """Yields each header, and its data with the padding."""
    offset, end = 0, len(plain.rstrip(b"\0"))
    while offset < end:
        header, start = plain[offset : offset + _BLOCK], offset + _BLOCK
        offset = start + (_read_number(header[_SIZE]) + _BLOCK - 1) // _BLOCK * _BLOCK
        yield header, plain[start:offset]


def _read_number(field: bytes) -> int:
    digits = field.rstrip(b"\0")
    if not digits.isdigit():
        raise ValueError("no octal number")
    return int(digits, 8)
