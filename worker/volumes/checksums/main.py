"""The helper's three commands: `COMMAND NAME=NUMBER…`. Files are passed as descriptors."""

from __future__ import annotations

import os
import stat
import sys
from collections.abc import Iterator, Mapping
from hashlib import sha256
from io import BufferedIOBase

from worker.volumes.checksums import blocks, index, update
from worker.volumes.checksums.index import Entry
from worker.volumes.checksums.scan import Scan

VOLUME, ORIGINAL = "/volume", "/original"
"""In the sandbox: the tree, and for reflinks its source."""
_BUFFER = 1 << 18


def _file(descriptor: int, mode: str) -> BufferedIOBase:
    file = open(descriptor, mode, buffering=_BUFFER, closefd=False)  # noqa: SIM115 - open until the process ends
    assert isinstance(file, BufferedIOBase)
    return file


def _entries(descriptor: int | None) -> Iterator[Entry]:
    if descriptor is not None:
        os.lseek(descriptor, 0, os.SEEK_SET)
    return index.read(None if descriptor is None else _file(descriptor, "rb"))


def _scan(given: Mapping[str, int], output: BufferedIOBase) -> Scan:
    earlier, beat = _entries(given.get("index")), index.heartbeat(output)
    scan = Scan(earlier, beat, settled_before=given["settled_before"], live=bool(given.get("live")))
    scan.reread, scan.skip_large = bool(given.get("reread")), bool(given.get("skip_large"))
    return scan


def _stored(entries: Iterator[Entry], descriptor: int, *, whole: bool = True) -> Iterator[Entry]:
    file = _file(descriptor, "wb")
    for entry in entries:
        file.write(entry.encode(whole=whole))
        yield entry
    index.end(file)


def serve(given: Mapping[str, int]) -> None:
    """On the source: send the index, and then the blocks that the target requests."""
    output = _file(1, "wb")
    scan = _scan(given, output)
    for entry in _stored(scan.entries(), given["new_index"]):
        output.write(entry.encode(whole=False))
    index.end(output)
    own = index.Cursor(_entries(given["new_index"]))
    for request in index.read(_file(0, "rb")):
        blocks.send(own.find(request.path), request.blocks, output)
    _report(given, {"altered": scan.altered})


def prepare(given: Mapping[str, int]) -> None:
    """On the target: store the source's index, remove outdated files, and update the large ones."""
    responses, requests = _file(0, "rb"), _file(1, "wb")
    beat = index.heartbeat(requests)
    source = _stored(index.read(responses), given["source_index"], whole=False)
    update.remove_outdated(source, _entries(given.get("index")), beat)
    for wanted, kept in update.outdated(_entries(given["source_index"]), _entries(given.get("index"))):
        beat()
        if "original" in given:
            update.clone(wanted, given["original"])
        elif wanted.is_large:
            update.fetch(wanted, kept, requests, responses)
    index.end(requests)


def check(given: Mapping[str, int]) -> None:
    """On the target: make the index of the copy, and compare it with the source's, if that is given."""
    scan = _scan(given, _file(1, "wb"))
    content, files, size = sha256(), 0, 0
    different: list[bytes] = []
    binary_links: list[bytes] = []
    own = _stored(scan.entries(), given["new_index"])
    for wanted, found in index.by_path(_entries(given.get("source_index")), own):
        if "source_index" in given and len(different) < 10 and not _agree(wanted, found):
            different += [entry.path for entry in (wanted, found) if entry is not None][:1]
        if found is not None and stat.S_ISREG(found.mode):
            content.update(found.path + b"\0" + found.digest)
            files, size = files + 1, size + found.size
        elif found is not None and len(binary_links) < 10:
            is_binary = found.digest.decode(errors="ignore").encode() != found.digest
            if is_binary:
                binary_links.append(found.path)
    paths = {"different": different, "altered": scan.altered, "binary_links": binary_links}
    _report(
        given, {**paths, "digest": [content.hexdigest().encode()], "files": [b"%d" % files], "size": [b"%d" % size]}
    )


def _agree(wanted: Entry | None, found: Entry | None) -> bool:
    if wanted is None or found is None:
        return False
    if wanted.is_large and not wanted.digest:  # a reflink: both files have the same blocks on the disk
        wanted.digest = found.digest
    return found.has_content_of(wanted) and found.has_access_of(wanted)


def _report(given: Mapping[str, int], values: Mapping[str, list[bytes]]) -> None:
    items = (name.encode() + b"=" + value + b"\0" for name, listed in values.items() for value in listed)
    os.write(given["report"], b"".join(items))


def main() -> None:
    command = {"serve": serve, "prepare": prepare, "check": check}[sys.argv[1]]
    given = {name: int(value) for name, _, value in (word.partition("=") for word in sys.argv[2:])}
    if os.path.isdir(ORIGINAL):
        given["original"] = os.open(ORIGINAL, os.O_RDONLY | os.O_DIRECTORY)
    os.chroot(VOLUME)  # from here on, no link leads out of the tree
    os.chdir("/")
    try:
        command(given)
    except (OSError, EOFError, ValueError) as error:
        path = getattr(error, "filename", None)
        where = f"{os.fsdecode(path)[:200]!r}: " if isinstance(path, bytes) else ""
        sys.exit(f"{where}{getattr(error, 'strerror', None) or error}")
