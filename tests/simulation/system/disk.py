"""What a power loss leaves of a host's data root: each file has the content of its last sync, or none.

Nothing is written back in the background, so a missing flush shows however late the power fails. Changes of
directories are durable at once, as if the file system's journal had just been committed.
"""

import os

SQLITE_FILES = (".db", ".db-wal", ".db-shm")
"""These keep everything: SQLite syncs in C, where the simulation cannot see it."""


class Disk:
    def __init__(self, root, links):
        """`links`: a directory for the disk's own use, beside `root`."""
        self._root, self._links = root, links
        self._synced = {}
        """Contents by inode number, so that they follow a rename."""

    def sync_file(self, path):
        inode = path.stat().st_ino
        if inode not in self._synced:
            self._links.mkdir(exist_ok=True)
            os.link(path, self._links / str(inode))  # or a new file could get the number of a deleted one
        self._synced[inode] = path.read_bytes()

    def sync_all(self):
        for path in self._files():
            self.sync_file(path)

    def lose_power(self):
        for path in self._files():
            if path.read_bytes() != (content := self._synced.get(path.stat().st_ino, b"")):
                path.write_bytes(content)

    def _files(self):
        return [path for path in self._root.rglob("*") if path.is_file() and not path.name.endswith(SQLITE_FILES)]
