"""The engine's records: what a full disk leaves of them, and what the end of the daemon does."""

import shutil
from pathlib import Path

import msgspec
import pytest

from api.errors import Internal
from worker.engine.database.records import Delete, Put, Records
from worker.engine.database.spool import Spool


class Thing(msgspec.Struct):
    text: str


async def limit_pages(records: Records, count: int) -> None:
    """The cursor must end in the database's thread. Elsewhere, its end can clear the error of a concurrent write."""
    await records._pool.run(lambda: records._writer.db.execute(f"PRAGMA max_page_count = {count}").close())


async def test_a_full_disk_is_named_and_the_records_go_on_when_there_is_room_again(tmp_path: Path) -> None:
    records = Records(tmp_path / "engine.db")
    await records.open()
    try:
        await records.write(Put("things", "before", Thing("x")))
        await limit_pages(records, 4)
        with pytest.raises(Internal, match="no space left on"):
            await records.write(Put("things", "small", Thing("y")), Put("things", "large", Thing("z" * 100_000)))
        assert set(await records.all("things", Thing)) == {"before"}
        await limit_pages(records, 1000)
        await records.write(Put("things", "small", Thing("y")))
        assert set(await records.all("things", Thing)) == {"before", "small"}
    finally:
        await records.close()


async def test_pending_changes_are_written_when_the_disk_has_room_again(tmp_path: Path) -> None:
    """Also by the next daemon, if this daemon is killed first."""
    spare = tmp_path / "spare"
    records = Records(tmp_path / "data/engine.db", spare=spare)
    await records.open()
    await records.write(Put("things", "gone", Thing("x")), Put("things", "changed", Thing("x")))
    await limit_pages(records, 1)
    await records.write(Put("things", "changed", Thing("y" * 100_000)), deferrable=True)
    await records.write(Delete("things", "gone"), Put("things", "more", Thing("y" * 100_000)), deferrable=True)
    with pytest.raises(Internal, match="no space left on"):
        await records.write(Put("things", "wish", Thing("z" * 100_000)))
    assert set(await records.all("things", Thing)) == {"changed", "more"}
    shutil.copytree(tmp_path / "data", tmp_path / "killed")
    killed = Records(tmp_path / "killed/engine.db")
    await killed.open()
    assert set(await killed.all("things", Thing)) == {"gone", "changed"}
    await killed.close()
    await limit_pages(records, 1000)
    assert await records._pool.run(records._writer.catch_up)
    assert not list(spare.iterdir())
    await records.close()
    later = Records(tmp_path / "data/engine.db", spare=spare)
    await later.open()
    found = await later.all("things", Thing)
    assert {key: thing.text[:1] for key, thing in found.items()} == {"changed": "y", "more": "y"}
    await later.close()


async def test_changes_left_by_a_killed_daemon_are_taken_up_unless_the_database_has_later_ones(tmp_path: Path) -> None:
    path = tmp_path / "late"
    left = Spool(path)
    left.add_changes([("things", "one", b"1"), ("things", "two", None)], sequence=7, transient=False)
    for sequence, found in ((7, 2), (8, 0)):
        next_one = Spool(path)
        next_one.load(sequence)
        assert len(next_one.all()) == found
    path.write_bytes(b"torn")
    Spool(path).load(7)


async def test_deferred_writes_survive_a_killed_daemon(tmp_path: Path) -> None:
    """A copy of the files is what a daemon finds that was killed."""
    records = Records(tmp_path / "engine.db")
    await records.open()
    await records.write(Put("things", "one", Thing("x")), transient=True)
    await records.write(Put("things", "two", Thing("y")))
    await records.write(Delete("things", "two"), transient=True)
    shutil.copytree(tmp_path, tmp_path / "killed")
    await records.close()
    later = Records(tmp_path / "killed/engine.db")
    await later.open()
    assert set(await later.all("things", Thing)) == {"one"}
    await later.close()
