"""The program with which `journals.apply` recovers a copy of a database. Standard library only."""

import sqlite3
from contextlib import closing


def main(path: str) -> str | None:
    """Returns the error, which the interpreter prints."""
    try:
        with closing(sqlite3.connect(path)) as database:
            database.execute("PRAGMA schema_version").fetchone()  # the first read rolls a hot journal back
            is_busy, _, _ = database.execute("PRAGMA wal_checkpoint(TRUNCATE)").fetchone()
    except sqlite3.Error as error:
        return str(error)
    return "the checkpoint is incomplete" if is_busy else None
