"""Reads the files and directories of a project that travel to the nodes as configs and secrets."""

import gzip
import hashlib
import io
import os
import stat
import tarfile
import time
from collections.abc import Iterator, Mapping
from pathlib import PurePosixPath
from typing import Final

from api.types.swarm import DIRECTORY, DIRECTORY_BYTES_MAX, DIRECTORY_TOP
from cli.swarm.deploy.model import Copy

SECRET_BYTES: Final = 500 * 1024
"""The data of a secret is smaller than this."""

Members = dict[PurePosixPath, tuple[tarfile.TarInfo, bytes]]
"""By path in a directory."""


def copy_of(path: str, stored: Mapping[str, bytes] | None = None) -> Copy | None:
    """None if the path is missing, empty, unreadable or too large, or has a socket, pipe or device.

    `stored`: the files that a directory gets from the swarm, by their paths in it.
    """
    try:
        if stored:
            return _archive_directory(os.path.realpath(path), stored)
        file_stat = os.stat(path)
        if stat.S_ISDIR(file_stat.st_mode):
            return _archive_directory(os.path.realpath(path), {})
        if not stat.S_ISREG(file_stat.st_mode) or not 0 < file_stat.st_size < SECRET_BYTES:
            return None
        with open(path, "rb") as file:
            return Copy(data=file.read(), mode=file_stat.st_mode & 0o777, uid=file_stat.st_uid, gid=file_stat.st_gid)
    except OSError:
        return None


def _archive_directory(directory: str, stored: Mapping[str, bytes]) -> Copy | None:
    """Web servers make ETags from modification times, so the archive has them. They are not part of its version,
    because each checkout has other ones."""
    members = _read_members(directory, stored) if os.path.lexists(directory) else {}
    if members is None or not _add_stored(members, stored):
        return None
    plain, version = io.BytesIO(), hashlib.sha256()
    with tarfile.open(fileobj=plain, mode="w", format=tarfile.GNU_FORMAT) as tar:
        for path in sorted(members, key=lambda path: path.parts):
            member, data = members[path]
            member.size = len(data)
            facts = member.name, member.type, member.linkname, member.mode, member.uid, member.gid, member.size
            version.update(ascii(facts).encode() + data)
            tar.addfile(member, io.BytesIO(data))
    packed = gzip.compress(plain.getvalue(), mtime=0)
    if len(members) == 1 or plain.tell() > DIRECTORY_BYTES_MAX or len(packed) >= SECRET_BYTES:
        return None
    return Copy(
        data=packed,
        mode=DIRECTORY,
        version=version.digest(),
        files=tuple(sorted(str(path) for path, (member, _) in members.items() if not member.isdir())),
    )


def _read_members(directory: str, stored: Mapping[str, bytes]) -> Members | None:
    """Without the files that stored ones replace. None as for `copy_of`."""
    members: Members = {}
    size = 0
    for path, file_stat in _walk_sorted(directory):
        relative = PurePosixPath(path).relative_to(directory)
        if str(relative) in stored and not stat.S_ISDIR(file_stat.st_mode):
            continue
        member, data = _make_member(relative, stat.S_IMODE(file_stat.st_mode), file_stat.st_mtime), b""
        member.uid, member.gid = file_stat.st_uid, file_stat.st_gid
        if size + file_stat.st_size > DIRECTORY_BYTES_MAX:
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
        members[relative] = member, data
        size += tarfile.BLOCKSIZE + len(data)
    return members


def _add_stored(members: Members, stored: Mapping[str, bytes]) -> bool:
    """A stored file has no owner or mode of its own. Returns False if one would replace a directory, or lie below a
    link or another file."""
    for name, data in stored.items():
        path = PurePosixPath(name)
        for parent in path.parents:
            if parent not in members:
                members[parent] = _make_member(parent, 0o755, time.time()), b""
                members[parent][0].type = tarfile.DIRTYPE
        if path in members or not all(members[parent][0].isdir() for parent in path.parents):
            return False
        members[path] = _make_member(path, 0o444, time.time()), data
    return True


def _make_member(path: PurePosixPath, mode: int, modified: float) -> tarfile.TarInfo:
    member = tarfile.TarInfo(str(DIRECTORY_TOP / path))
    member.mode, member.mtime = mode, int(modified)
    return member


def _walk_sorted(path: str) -> Iterator[tuple[str, os.stat_result]]:
    """In the order of names, without following links."""
    file_stat = os.lstat(path)
    yield path, file_stat
    if stat.S_ISDIR(file_stat.st_mode):
        for name in sorted(os.listdir(path)):
            yield from _walk_sorted(os.path.join(path, name))
