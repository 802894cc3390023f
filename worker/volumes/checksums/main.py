"""The helper's commands. Its standard input is a socket, over which the daemon sends each with its files."""

import gc
import heapq
import marshal
import os
import socket
import stat
import sys
from collections.abc import Iterator, Mapping
from hashlib import sha256
from io import BufferedIOBase
from itertools import islice

from worker.volumes.checksums import blocks, changes, index, stored, update
from worker.volumes.checksums.index import Entry, Row
from worker.volumes.checksums.scan import Scan

_BUFFER = 1 << 18
_LARGEST_COUNT = 3


def _open_file(descriptor: int, mode: str) -> BufferedIOBase:
    file = open(descriptor, mode, buffering=_BUFFER, closefd=False)  # noqa: SIM115 - open until the process ends
    assert isinstance(file, BufferedIOBase)
    return file


def _read_rows(descriptor: int | None) -> Iterator[Row]:
    return iter(()) if descriptor is None else stored.read_rows(_open_file(descriptor, "rb"))


def _decode_entry(row: Row | None) -> Entry | None:
    return None if row is None else index.decode(row)


def _scan_tree(options: Mapping[str, int], output: BufferedIOBase) -> Scan:
    earlier, beat = _read_rows(options.get("index")), index.make_heartbeat(output)
    scan = Scan(
        earlier, beat, options["seed"], settled_before=options["settled_before"], live=bool(options.get("live"))
    )
    scan.reread, scan.skip_large = bool(options.get("reread")), bool(options.get("skip_large"))
    return scan


def prescan(options: Mapping[str, int]) -> None:
    """On both sides, beside rsync: make an index whose only use is that the next scan need not read the small files."""
    scan = _scan_tree(options, _open_file(1, "wb"))
    scan.skip_large = scan.skip_recent = True  # a large file that is in use would be read twice
    for _ in stored.tee(scan.rows(), _open_file(options["new_index"], "wb")):
        pass


def serve(options: Mapping[str, int]) -> None:
    """On the source: send the index, and then the blocks that the target requests."""
    output = _open_file(1, "wb")
    scan = _scan_tree(options, output)
    for _, record, _, _, _ in stored.tee(scan.rows(), _open_file(options["new_index"], "wb")):
        output.write(record)
    index.write_end_marker(output)
    own = index.Cursor(_read_rows(options["new_index"]))
    for path, _, _, theirs, _ in index.read(_open_file(0, "rb")):
        blocks.send(_decode_entry(own.find(path)), theirs, output)
    _write_report(options, {"altered": scan.altered})


def prepare(options: Mapping[str, int]) -> None:
    """On the target: store the source's index, remove outdated files, update the large ones, and list rsync's work."""
    responses, requests, candidates = _open_file(0, "rb"), _open_file(1, "wb"), _open_file(options["candidates"], "r+b")
    beat = index.make_heartbeat(requests)

    def receive_pairs() -> Iterator[changes.Pair]:
        source = stored.tee(index.read(responses), _open_file(options["source_index"], "wb"))
        for wanted, existing in changes.find_candidates(source, _read_rows(options.get("index"))):
            stored.write(candidates, (wanted, existing))
            yield _decode_entry(wanted), _decode_entry(existing)
        stored.write_end_marker(candidates)

    def pairs() -> Iterator[changes.Pair]:
        for wanted, existing in stored.read_batches(candidates):
            beat()
            yield _decode_entry(wanted), _decode_entry(existing)

    update.remove_outdated(receive_pairs(), beat)
    size, largest = 0, list[tuple[int, bytes]]()
    for wanted, local_blocks in update.find_outdated(pairs()):
        size += wanted.size
        largest = heapq.nlargest(_LARGEST_COUNT, [*largest, (wanted.size, wanted.path)])
        if "original" in options:
            update.clone(wanted, options["original"])
        elif wanted.is_large:
            update.fetch(wanted, local_blocks, requests, responses)
    paths = changes.changed_paths(pairs())
    report = {"size": [b"%d" % size], "equal": [b"1"] if paths == set() else []}
    report |= {"largest_size": [b"%d" % size for size, _ in largest], "largest_path": [path for _, path in largest]}
    if paths is not None:
        # rsync reaches the root only through a path below it, so the first one is always listed.
        paths.update(path for path, *_ in islice(_read_rows(options["source_index"]), 2))
        with _open_file(options["file_list"], "wb") as file:
            file.write(changes.file_list(paths, pairs()))
    index.write_end_marker(requests)
    _write_report(options, report)


class _Totals:
    def __init__(self) -> None:
        self.content, self.files, self.size = sha256(), 0, 0
        self.binary_links: list[bytes] = []

    def add(self, row: Row) -> Row:
        entry = index.decode(row)
        if stat.S_ISREG(entry.mode):
            self.content.update(entry.path + b"\0" + entry.digest)
            self.files += 1
            self.size += entry.size
        elif len(self.binary_links) < 10 and entry.digest.decode(errors="ignore").encode() != entry.digest:
            self.binary_links.append(entry.path)
        return row


def check(options: Mapping[str, int]) -> None:
    """On the target: make the index of the whole copy, and compare it with the source's, if that is given."""
    scan, totals = _scan_tree(options, _open_file(1, "wb")), _Totals()
    different: list[bytes] = []
    own = stored.tee(map(totals.add, scan.rows()), _open_file(options["new_index"], "wb"))
    for wanted, existing in changes.find_candidates(_read_rows(options.get("source_index")), own):
        if (
            "source_index" in options
            and len(different) < 10
            and not _is_same_entry(_decode_entry(wanted), _decode_entry(existing))
        ):
            different += [row[0] for row in (wanted, existing) if row is not None][:1]
    paths = {"different": different, "altered": scan.altered, "binary_links": totals.binary_links}
    numbers = {"files": [b"%d" % totals.files], "size": [b"%d" % totals.size]}
    _write_report(options, {**paths, **numbers, "digest": [totals.content.hexdigest().encode()]})


def _is_same_entry(wanted: Entry | None, existing: Entry | None) -> bool:
    if wanted is None or existing is None:
        return False
    if wanted.is_large and not wanted.digest:  # a reflink: both files have the same blocks on the disk
        wanted.digest = existing.digest
    return existing.has_content_of(wanted) and existing.has_access_of(wanted)


def _write_report(options: Mapping[str, int], values: Mapping[str, list[bytes]]) -> None:
    items = (name.encode() + b"=" + value + b"\0" for name, listed in values.items() for value in listed)
    os.write(options["report"], b"".join(items))


def main() -> int:
    """Sends a byte when it is ready for a command. Ends with the first one that fails."""
    control = socket.socket(fileno=os.dup(0))
    gc.freeze()  # or a command's garbage collection would copy the pages that it shares with this process
    while True:
        control.send(b".")
        request, descriptors, _, _ = socket.recv_fds(control, 1 << 16, 16)
        if not request:
            return 0
        name, tree, original, files, options = marshal.loads(request)
        if not (child := os.fork()):  # noqa: TID251 - this process has no threads
            control.close()
            options |= zip(files, descriptors, strict=True)
            connection = options.pop("socket")
            for standard in (0, 1):
                os.dup2(connection, standard)
            run_command(name, tree, original, options)
            os._exit(0)
        for descriptor in descriptors:
            os.close(descriptor)
        if code := os.waitstatus_to_exitcode(os.waitpid(child, 0)[1]):
            return code if code > 0 else 128 - code  # as a shell reports a signal


def run_command(name: str, tree: str, original: str | None, options: dict[str, int]) -> None:
    """`original`: for reflinks, the tree's source."""
    command = {"prescan": prescan, "serve": serve, "prepare": prepare, "check": check}[name]
    sys.meta_path.clear()  # an import, as for a traceback, would find its module in the volume
    try:
        if original is not None:
            options["original"] = os.open(original, os.O_RDONLY | os.O_DIRECTORY)
        os.chroot(tree)  # from here on, no link leads out of the tree
        os.chdir("/")
        command(options)
    except (OSError, EOFError, ValueError) as error:
        path = getattr(error, "filename", None)
        where = f"{os.fsdecode(path)[:200]!r}: " if isinstance(path, bytes) else ""
        sys.exit(f"{where}{getattr(error, 'strerror', None) or error}")
