"""SQLite syncs each commit that was promised to be on disk.

These tests ask SQLite for its setting, because neither `kill -9` nor a simulated power loss takes its writes back.
"""

from contextlib import closing

from raft.core.messages import Stored
from raft.storage.sqlite import SqliteStorage
from worker.engine.database.records import Put, Records
from worker.engine.volumes.model import TABLE, VolumeRecord

FULL = 2
"""Below this level, SQLite syncs its WAL only at checkpoints."""


def require_synced_commits(connection):
    [(level,)] = connection.execute("PRAGMA synchronous").fetchall()
    assert level >= FULL, "commits are not synced"


def test_the_raft_log_is_synced(tmp_path):
    with closing(SqliteStorage(tmp_path / "raft.db")) as storage:
        storage.create(7, Stored())
        require_synced_commits(storage._db)


async def test_commits_are_synced_again_after_an_unsynced_write(tmp_path):
    records, change = Records(tmp_path / "engine.db"), Put(TABLE, "data", VolumeRecord(name="data"))
    await records.open()
    try:
        await records.write(change, transient=True)
        await records.write(change)
        require_synced_commits(records._writer.db)
    finally:
        await records.close()
