"""Finds the paths in which a copy differs from its source, so that the other steps of a pass visit only those.

An entry has everything that rsync would compare. So the two indexes decide, and no earlier pass has to have succeeded.

rsync's list also has the directories that lost an entry, and all names of each listed inode: a renamed directory can
hold a link to an unchanged file.
"""

import stat
from collections.abc import Iterator

from worker.volumes.checksums.index import Entry, Row, has_link, sort_key

Pair = tuple[Entry | None, Entry | None]
"""One path on the source and in the copy."""

LISTED_MAX = 20_000
"""The list is kept in memory, whereas rsync's own walk needs little for any number of files."""


def find_candidates(source: Iterator[Row], own: Iterator[Row]) -> Iterator[tuple[Row | None, Row | None]]:
    """Pairs the rows by path. Equal ones are left out, except for hard links, which depend on their other names."""
    existing = next(own, None)
    for wanted in source:
        path, record, _, _, _ = wanted
        while existing is not None and existing[0] != path and sort_key(existing[0]) < sort_key(path):
            yield None, existing
            existing = next(own, None)
        if existing is None or existing[0] != path:
            yield wanted, None
            continue
        if existing[1] != record or has_link(record):
            yield wanted, existing
        existing = next(own, None)
    while existing is not None:
        yield None, existing
        existing = next(own, None)


def changed_paths(pairs: Iterator[Pair]) -> set[bytes] | None:
    """The source's paths that differ, and the directories whose time an update changes. None if they are too many."""
    paths: set[bytes] = set()
    removed_directory = None
    for wanted, existing in pairs:
        if wanted is None:
            assert existing is not None
            if removed_directory is not None and existing.path.startswith(removed_directory):
                continue
            paths.add(existing.path.rpartition(b"/")[0])
        elif existing is None or wanted.record() != existing.record():
            paths.add(wanted.link or wanted.path)
        if existing is not None and stat.S_ISDIR(existing.mode) and (wanted is None or not stat.S_ISDIR(wanted.mode)):
            removed_directory = existing.path + b"/"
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
