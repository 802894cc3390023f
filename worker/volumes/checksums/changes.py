"""Finds the paths in which a copy differs from its source, so that the other steps of a pass visit only those.

An entry has everything that rsync would compare. So the two indexes decide, and no earlier pass has to have succeeded.
"""

from __future__ import annotations

import stat
from collections.abc import Iterator

from worker.volumes.checksums.index import Entry, Row, has_link, sort_key

Pair = tuple[Entry | None, Entry | None]
"""One path on the source and in the copy."""

LISTED_MAX = 20_000
"""The list is kept in memory, whereas rsync's own walk needs little for any number of files."""


def find_candidates(source: Iterator[Row], own: Iterator[Row]) -> Iterator[tuple[Row | None, Row | None]]:
    """Pairs the rows by path. Equal ones are left out, except for hard links, which depend on their other names."""
    found = next(own, None)
    for wanted in source:
        path, record, _, _ = wanted
        while found is not None and found[0] != path and sort_key(found[0]) < sort_key(path):
            yield None, found
            found = next(own, None)
        if found is None or found[0] != path:
            yield wanted, None
            continue
        if found[1] != record or has_link(record):
            yield wanted, found
        found = next(own, None)
    while found is not None:
        yield None, found
        found = next(own, None)


def changed_paths(pairs: Iterator[Pair]) -> set[bytes] | None:
    """The source's paths that differ, and the directories whose time an update changes. None if they are too many."""
    paths: set[bytes] = set()
    removed_directory = None
    for wanted, found in pairs:
        if wanted is None:
            assert found is not None
            if removed_directory is not None and found.path.startswith(removed_directory):
                continue
            paths.add(found.path.rpartition(b"/")[0])
        elif found is None or wanted.record() != found.record():
            paths.add(wanted.link or wanted.path)
        if found is not None and stat.S_ISDIR(found.mode) and (wanted is None or not stat.S_ISDIR(wanted.mode)):
            removed_directory = found.path + b"/"
        if len(paths) > LISTED_MAX:
            return None
    return paths


def file_list(paths: set[bytes], pairs: Iterator[Pair]) -> bytes:
    """For rsync's `--files-from`, which adds the directories above each path. Empty if rsync has to walk the tree."""
    # rsync links only the names that it is given, so it gets all names of an inode.
    links = {wanted.path for wanted, _ in pairs if wanted is not None and wanted.link and wanted.link in paths}
    listed = (paths | links) - {b""}
    if len(listed) > LISTED_MAX:
        return b""
    # With `./` rsync sets the root's attributes without listing its content, and takes no name for a comment.
    return b"".join(b"./%b\0" % path for path in sorted(listed, key=sort_key))
