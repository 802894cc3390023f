"""Transfers the blocks in which a large file differs. Blocks of zeros become holes."""

import ctypes
import errno
import os
import stat
import struct
from io import BufferedIOBase

from worker.volumes.checksums.index import BLOCK, BLOCK_BYTES, Entry, join_sorted, read_exactly
from worker.volumes.checksums.scan import OPEN_FLAGS, REPLACED

_FRAME = struct.Struct("!QI")
"""The number of a block, and the length of the data that follows; 0 for a hole."""
_LAST = (1 << 64) - 1
_PAGE = bytes(4096)
_PUNCH_HOLE = 0x01 | 0x02  # FALLOC_FL_KEEP_SIZE | FALLOC_FL_PUNCH_HOLE
_fallocate = ctypes.CDLL(None, use_errno=True).fallocate64


def send(entry: Entry | None, theirs: bytes, output: BufferedIOBase) -> None:
    """`theirs`: the blocks that the target has. If the file has changed since `entry`, the next pass finds that."""
    descriptor = open_regular(b"/" + entry.path) if entry is not None else None
    if entry is not None and descriptor is not None:
        try:
            for mine, other in join_sorted(
                BLOCK.iter_unpack(entry.blocks), BLOCK.iter_unpack(theirs), lambda block: block[0]
            ):
                if mine != other:
                    number = (mine or other or (0,))[0]
                    data = os.pread(descriptor, BLOCK_BYTES, number * BLOCK_BYTES) if mine else b""
                    output.write(_FRAME.pack(number, len(data)))
                    output.write(data)
        finally:
            os.close(descriptor)
    output.write(_FRAME.pack(_LAST, 0))
    output.flush()


def open_regular(path: bytes, directory: int | None = None) -> int | None:
    """None if the path is no longer a regular file."""
    try:
        descriptor = os.open(path, OPEN_FLAGS, dir_fd=directory)
    except OSError as error:
        if error.errno in REPLACED:
            return None
        raise
    if stat.S_ISREG(os.fstat(descriptor).st_mode):
        return descriptor
    os.close(descriptor)
    return None


def receive(descriptor: int, size: int, source: BufferedIOBase) -> None:
    os.ftruncate(descriptor, size)
    while True:
        number, length = _FRAME.unpack(read_exactly(source, _FRAME.size))
        if number == _LAST:
            return
        if length > BLOCK_BYTES:
            raise ValueError("the source sent a block that is too long")
        data, offset = read_exactly(source, length), number * BLOCK_BYTES
        if offset < size:
            _write_pieces(descriptor, offset, data[: size - offset], min(BLOCK_BYTES, size - offset))


def _write_pieces(descriptor: int, offset: int, data: bytes, length: int) -> None:
    if (len(data) < length or _PAGE in data) and _punch_hole(descriptor, offset):
        pages = ((offset + at, data[at : at + len(_PAGE)]) for at in range(0, len(data), len(_PAGE)))
        pieces = [(at, page) for at, page in pages if not _PAGE.startswith(page)]
    else:
        pieces = [(offset, data.ljust(length, b"\0"))]
    for at, piece in pieces:
        if os.pwrite(descriptor, piece, at) != len(piece):
            raise OSError(errno.ENOSPC, os.strerror(errno.ENOSPC))


def _punch_hole(descriptor: int, offset: int) -> bool:
    """False on a file system without holes."""
    return not _fallocate(descriptor, _PUNCH_HOLE, ctypes.c_int64(offset), ctypes.c_int64(BLOCK_BYTES))
