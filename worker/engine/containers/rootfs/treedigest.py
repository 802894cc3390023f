"""A digest of the files below a directory of an image. Blocking."""

import hashlib
import os
import stat
from collections.abc import Sequence

from worker.engine.containers.rootfs import layered


def digest_directory(layers: Sequence[str], path: str) -> str:
    """Of the names and contents. Times do not count, because each build has others. Empty if there are no files, as in
    the data directory of a database's image."""
    top = layered.resolve(layers, path)
    if top is None or not top.is_directory:
        return ""
    digest, has_files, ahead = hashlib.sha256(), False, [top.path]
    while ahead:
        for _, entry in layered.iter_entries(layers, ahead.pop()):
            if entry.is_directory:
                ahead.append(entry.path)
            else:
                has_files = True
                digest.update(os.fsencode(entry.path.removeprefix(top.path)) + b"\0" + _digest_content(entry))
    return f"sha256:{digest.hexdigest()}" if has_files else ""


def _digest_content(entry: layered.Entry) -> bytes:
    if stat.S_ISREG(entry.info.st_mode):
        with open(entry.host_path, "rb") as file:
            return b"file" + hashlib.file_digest(file, "sha256").digest()
    # A device or a pipe must not be opened.
    target = os.readlink(entry.host_path) if stat.S_ISLNK(entry.info.st_mode) else ""
    return b"link" + hashlib.sha256(os.fsencode(target)).digest()
