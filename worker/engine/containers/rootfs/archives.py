"""Unpacks a secret or config that is mounted as a directory (`api.types.swarm.DIRECTORY`)."""

import io
import os
import zlib
from pathlib import Path

from api.errors import InvalidArgument
from api.types.swarm import DIRECTORY_BYTES_MAX, DIRECTORY_TOP
from worker.engine.files.descriptors import open_descriptor
from worker.engine.files.extract import ExtractOptions, extract
from worker.engine.files.root import Root
from worker.engine.idmap import IdMap


def unpack(data: bytes, directory: Path, ids: IdMap) -> Path:
    """Creates `directory`, and returns the directory to mount. Raises InvalidArgument."""
    inflater = zlib.decompressobj(16 + zlib.MAX_WBITS)
    try:
        archive = inflater.decompress(data, DIRECTORY_BYTES_MAX + 1)
    except zlib.error:
        raise InvalidArgument("it is not a tar archive compressed with gzip") from None
    if len(archive) > DIRECTORY_BYTES_MAX or not inflater.eof:
        raise InvalidArgument(f"it is truncated, or unpacks to more than {DIRECTORY_BYTES_MAX} bytes")
    directory.mkdir()
    with open_descriptor(directory, os.O_RDONLY | os.O_DIRECTORY) as root:
        options = ExtractOptions(ids=ids, may_fill=True, holes_max=DIRECTORY_BYTES_MAX)
        written = extract(io.BytesIO(archive), root, options).bytes
    if written > DIRECTORY_BYTES_MAX:
        raise InvalidArgument(f"its sparse files have more than {DIRECTORY_BYTES_MAX} bytes")
    if not Root(directory).has_directory(DIRECTORY_TOP):
        raise InvalidArgument(f"it has no directory {DIRECTORY_TOP}")
    return directory / DIRECTORY_TOP
