"""Indexes in this node's own files. Rows are stored in batches, which load much faster than single records."""

import marshal
import struct
from collections.abc import Iterator, Sequence
from io import BufferedIOBase
from itertools import chain
from typing import Any

from worker.volumes.checksums.index import Row, read_exactly

_BATCH_ROWS = 256
_LENGTH = struct.Struct("!Q")
_FORMAT = 2
"""Later formats of marshal look for repeated objects, which takes time."""


def write(file: BufferedIOBase, batch: Sequence[Row | None]) -> None:
    data = marshal.dumps(tuple(batch), _FORMAT)
    file.write(_LENGTH.pack(len(data)))
    file.write(data)


def write_end_marker(file: BufferedIOBase) -> None:
    file.write(_LENGTH.pack(0))
    file.flush()


def read_batches(file: BufferedIOBase) -> Iterator[Any]:
    """Raises EOFError for a file without its end."""
    file.seek(0)
    while length := _LENGTH.unpack(read_exactly(file, _LENGTH.size))[0]:
        yield marshal.loads(read_exactly(file, length))


def read_rows(file: BufferedIOBase) -> Iterator[Row]:
    return chain.from_iterable(read_batches(file))


def tee(source: Iterator[Row], file: BufferedIOBase) -> Iterator[Row]:
    """Passes the rows on, and stores them."""
    batch = []
    for row in source:
        batch.append(row)
        _, _, _, blocks, _ = row
        if blocks or len(batch) == _BATCH_ROWS:  # the checksums of one large file can take megabytes
            write(file, batch)
            batch.clear()
        yield row
    write(file, batch)
    write_end_marker(file)
