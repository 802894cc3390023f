"""Reads the files and directories of a project that travel to the nodes as configs and secrets."""

from __future__ import annotations

import gzip
import hashlib
import io
import os
import stat
import tarfile
from collections.abc import Iterator
from typing import Final

from api.types.swarm import DIRECTORY, DIRECTORY_BYTES_MAX, DIRECTORY_TOP
from cli.swarm.deploy.model import Copy

SECRET_BYTES: Final = 500 * 1024
"""The data of a secret is smaller than this."""


def copy_of(path: str) -> Copy | None:
    """None if the path is missing, empty, unreadable or too large, or has a socket, pipe or device."""
    try:
        file_stat = os.stat(path)
        if stat.S_ISDIR(file_stat.st_mode):
            return _archive_directory(os.path.realpath(path))
        if not stat.S_ISREG(file_stat.st_mode) or not 0 < file_stat.st_size < SECRET_BYTES:
            return None
        with open(path, "rb") as file:
            return Copy(data=file.read(), mode=file_stat.st_mode & 0o777, uid=file_stat.st_uid, gid=file_stat.st_gid)
    except OSError:
        return None


def _archive_directory(directory: str) -> Copy | None:
    """Web servers make ETags from modification times, so the archive has them. They are not part of its version,
    because each checkout has other ones."""
    plain, version = io.BytesIO(), hashlib.sha256()
    with tarfile.open(fileobj=plain, mode="w", format=tarfile.GNU_FORMAT) as tar:
        for path, file_stat in _walk_sorted(directory):
            member = tarfile.TarInfo(DIRECTORY_TOP + path.removeprefix(directory))
            member.mode, member.uid, member.gid = stat.S_IMODE(file_stat.st_mode), file_stat.st_uid, file_stat.st_gid
            member.mtime, data = int(file_stat.st_mtime), b""
            if plain.tell() + file_stat.st_size > DIRECTORY_BYTES_MAX:
                return None
            if stat.S_ISDIR(file_stat.st_mode):
                member.type = tarfile.DIRTYPE
            elif stat.S_ISLNK(file_stat.st_mode):
                member.type, member.linkname, member.mode = tarfile.SYMTYPE, os.readlink(path), 0o777
            elif stat.S_ISREG(file_stat.st_mode):
                with open(path, "rb") as file:
                    data = file.read(DIRECTORY_BYTES_MAX)
            else:
                return None
            member.size = len(data)
            facts = member.name, member.type, member.linkname, member.mode, member.uid, member.gid, member.size
            version.update(ascii(facts).encode() + data)
            tar.addfile(member, io.BytesIO(data))
        is_empty = len(tar.getmembers()) == 1
    packed = gzip.compress(plain.getvalue(), mtime=0)
    if is_empty or plain.tell() > DIRECTORY_BYTES_MAX or len(packed) >= SECRET_BYTES:
        return None
    return Copy(data=packed, mode=DIRECTORY, version=version.digest())


def _walk_sorted(path: str) -> Iterator[tuple[str, os.stat_result]]:
    """In the order of names, without following links."""
    file_stat = os.lstat(path)
    yield path, file_stat
    if stat.S_ISDIR(file_stat.st_mode):
        for name in sorted(os.listdir(path)):
            yield from _walk_sorted(os.path.join(path, name))
