"""A database of records that is lost, damaged or put back to an older state: all is there again, nothing goes."""

import os
import shutil
import sqlite3
from collections.abc import AsyncIterator, Callable
from contextlib import asynccontextmanager
from pathlib import Path

import msgspec
import pytest

from worker.engine.database import file as database
from worker.engine.database.mirror import Mirror, TableFiles, abandon, is_abandoned
from worker.engine.database.records import Delete, Put, Records


class Thing(msgspec.Struct):
    text: str
    raw: bytes = b""


@asynccontextmanager
async def opened(root: Path) -> AsyncIterator[Records]:
    """`homes` have directories of their own, `things` have none."""
    places = {"homes": TableFiles(root / "homes", inside="home.json"), "told": None}
    records = Records(root / "engine.db", places, [root / "homes"])
    await records.open()
    try:
        for table in ("things", "homes", "told"):
            await records.all(table, Thing)
        await records._owner.drain()  # the mirror copies are all there
        yield records
    finally:
        await records.close()


async def content(records: Records) -> dict[str, dict[str, Thing]]:
    return {table: await records.all(table, Thing) for table in ("things", "homes")}


async def fill(root: Path) -> dict[str, dict[str, Thing]]:
    """Enough records for several pages, written by two daemons."""
    async with opened(root) as records:
        await records.write(
            *(Put("things", f"sha256:{number}", Thing("x" * 100, raw=b"\xff")) for number in range(200))
        )
        await records.write(Put("things", "gone", Thing("")), Put("told", "a", Thing("")))
    async with opened(root) as records:
        (root / "homes/one").mkdir(parents=True)
        abandon(root / "homes/one")
        await records.write(Put("homes", "one", Thing("at home")), Delete("things", "gone"))
        await records.write(Put("things", "odd/name: " + "ä" * 200, Thing("long")))
        return await content(records)


def missing(file: Path) -> None:
    file.unlink()


def emptied(file: Path) -> None:
    os.truncate(file, 0)


def cut(file: Path) -> None:
    os.truncate(file, file.stat().st_size // 2 - 100)


def overwritten(file: Path) -> None:
    """One page, in the middle."""
    with open(file, "r+b") as database:
        database.seek(file.stat().st_size // 8192 * 4096)
        database.write(os.urandom(4096))


def no_database(file: Path) -> None:
    file.write_bytes(b"<html>" * 1000)


@pytest.mark.parametrize("damage", [missing, emptied, cut, overwritten, no_database])
async def test_a_damaged_database_is_rebuilt_from_the_second_copies(
    tmp_path: Path, damage: Callable[[Path], None], caplog: pytest.LogCaptureFixture
) -> None:
    before = await fill(tmp_path)
    damage(tmp_path / "engine.db")
    async with opened(tmp_path) as records:
        assert await content(records) == before
        assert records.recovery is not None
        assert records.recovery.found == {"things": 201, "homes": 1}
        assert records.whole
        assert bool(records.recovery.kept) == (damage is not missing)
        await records.write(Put("things", "later", Thing("")))
    assert "records rebuilt" in caplog.text
    if records.recovery.kept:
        assert Path(records.recovery.kept).exists()
    async with opened(tmp_path) as records:
        assert (await content(records))["things"].keys() == before["things"].keys() | {"later"}


async def test_a_database_that_is_damaged_while_it_is_open_is_rebuilt_at_once(tmp_path: Path) -> None:
    before = await fill(tmp_path)
    async with opened(tmp_path) as records:
        noise = os.urandom((tmp_path / "engine.db").stat().st_size)
        (tmp_path / "engine.db").write_bytes(noise)
        # What SQLite remembers hides the damage.
        await records._pool.run(records._writer.db.execute, "PRAGMA shrink_memory")
        for number in range(0, 200, 20):
            await records.write(Put("things", f"sha256:{number}", Thing("new")))
        found = await content(records)
        assert found["things"].keys() == before["things"].keys()
        assert found["things"]["sha256:180"].text == "new"
        assert records.recovery is not None
    async with opened(tmp_path) as records:
        assert await content(records) == found


@pytest.mark.parametrize("clean", [True, False])
async def test_an_older_database_does_not_restore_outdated_records(tmp_path: Path, clean: bool) -> None:
    """Whether the daemon ended well or was killed: SQLite's log may lie beside the older file."""
    await fill(tmp_path)
    yesterday = (tmp_path / "engine.db").read_bytes()
    async with opened(tmp_path) as records:
        await records.write(Put("things", "new", Thing("")), Delete("things", "sha256:7"))
        await records._owner.drain()
        now = await content(records)
        if not clean:
            shutil.copytree(tmp_path, tmp_path / "killed")
    root = tmp_path if clean else tmp_path / "killed"
    (root / "engine.db").write_bytes(yesterday)
    async with opened(root) as records:
        assert await content(records) == now


async def test_a_lost_log_of_sqlite_is_an_older_database(tmp_path: Path) -> None:
    async with opened(tmp_path) as records:
        await records.write(Put("things", "one", Thing("x")))
        await records._owner.drain()
        shutil.copytree(tmp_path, tmp_path / "killed")
    (tmp_path / "killed/engine.db-wal").unlink()
    async with opened(tmp_path / "killed") as records:
        assert set(await records.all("things", Thing)) == {"one"}


async def test_a_record_that_cannot_be_read_comes_from_its_second_copy(tmp_path: Path) -> None:
    before = await fill(tmp_path)
    for _ in range(2):  # and it is repaired
        with sqlite3.connect(tmp_path / "engine.db") as db:
            db.execute("UPDATE record SET value=? WHERE key='one'", (b"\xc1",))
        db.close()
        async with opened(tmp_path) as records:
            assert await content(records) == before


async def test_files_that_a_power_failure_tore_are_written_again(tmp_path: Path) -> None:
    before = await fill(tmp_path)
    files = [path for path in (tmp_path / "records").rglob("*.json") if path.name != "mark.json"]
    files[0].unlink()
    os.truncate(files[1], 0)
    os.truncate(files[2], 30)
    (tmp_path / "homes/one/home.json").write_bytes(b"\0" * 50)
    (tmp_path / "records/things/stale.json").write_text("{}")
    async with opened(tmp_path):
        pass
    (tmp_path / "engine.db").unlink()
    async with opened(tmp_path) as records:
        assert await content(records) == before
        assert records.whole


async def test_when_copies_are_lost_as_well_nothing_counts_as_known(tmp_path: Path) -> None:
    before = await fill(tmp_path)
    (tmp_path / "engine.db").unlink()
    (tmp_path / "records/things/7.json").unlink()
    async with opened(tmp_path) as records:
        assert len((await content(records))["things"]) == len(before["things"]) - 1
        assert not records.whole
    (tmp_path / "engine.db").unlink()
    async with opened(tmp_path) as records:
        assert not records.whole, "a second rebuild does not bring back what the first one missed"
        await records.accept_record_loss()
        assert records.whole
    async with opened(tmp_path) as records:
        assert records.whole


async def test_the_file_of_an_earlier_release_opens_unchanged_and_gets_its_second_copies(tmp_path: Path) -> None:
    with sqlite3.connect(tmp_path / "engine.db") as db:
        db.execute(
            "CREATE TABLE record (kind TEXT, key TEXT, value BLOB NOT NULL, PRIMARY KEY (kind, key)) WITHOUT ROWID"
        )
        db.execute("INSERT INTO record VALUES ('things', 'old', ?)", (msgspec.msgpack.encode(Thing("x")),))
    db.close()
    (tmp_path / "homes/left").mkdir(parents=True)
    async with opened(tmp_path) as records:
        assert records.recovery is None
        assert set(await records.all("things", Thing)) == {"old"}
    (tmp_path / "engine.db").unlink()
    async with opened(tmp_path) as records:
        assert set(await records.all("things", Thing)) == {"old"}


async def test_a_damaged_file_of_an_earlier_release_gives_what_can_be_read(tmp_path: Path) -> None:
    await fill(tmp_path)
    shutil.rmtree(tmp_path / "records")
    overwritten(tmp_path / "engine.db")
    async with opened(tmp_path) as records:
        assert len(await records.all("things", Thing)) > 100
        assert not records.whole


async def test_the_first_start_is_no_loss_and_a_start_without_the_file_is_one(tmp_path: Path) -> None:
    async with opened(tmp_path / "new") as records:
        assert records.recovery is None
        assert records.whole
    (tmp_path / "used/homes/somebody").mkdir(parents=True)
    async with opened(tmp_path / "used") as records:
        assert not records.whole


async def test_a_disk_that_takes_no_second_copy_keeps_no_record_from_being_written(tmp_path: Path) -> None:
    """The files follow as soon as there is room."""
    async with opened(tmp_path) as records:
        (tmp_path / "records/things").write_text("in the way")
        await records.write(Put("things", "one", Thing("x")))
        await records._owner.drain()
        assert set(await records.all("things", Thing)) == {"one"}
        (tmp_path / "records/things").unlink()
        await records.write(Put("things", "two", Thing("y")))
    found = Mirror(tmp_path / "records")
    assert {found.get("things", key) is not None for key in ("one", "two")} == {True}


async def test_the_directory_of_a_removed_record_is_marked_as_abandoned(tmp_path: Path) -> None:
    await fill(tmp_path)
    assert not is_abandoned(tmp_path / "homes/one")
    async with opened(tmp_path) as records:
        await records.write(Delete("homes", "one"))
        await records._owner.drain()
        assert is_abandoned(tmp_path / "homes/one")
        assert await records.strays("homes", Thing) == {}


def test_a_directory_that_is_being_removed_stays_abandoned(tmp_path: Path) -> None:
    """The last state of a container may be filed after its removal has begun. It must not come back with the next start
    as the container that it was."""
    copies = Mirror(tmp_path / "records", {"homes": TableFiles(tmp_path / "homes", inside="home.json")})
    home = tmp_path / "homes/one"
    home.mkdir(parents=True)
    abandon(home)
    copies.put("homes", "one", msgspec.msgpack.encode(Thing("lives")))
    assert not is_abandoned(home)
    abandon(home)
    copies.put("homes", "one", msgspec.msgpack.encode(Thing("is leaving")))
    assert is_abandoned(home)
    assert list(copies.every()) == []


def test_a_mirror_file_holds_its_record_as_json_and_is_private(tmp_path: Path) -> None:
    copies = Mirror(tmp_path)
    copies.put("things", "one", msgspec.msgpack.encode({"text": "x", "number": 7}))
    line = (tmp_path / "things/one.json").read_text().splitlines()[0]
    assert msgspec.json.decode(line) == {"table": "things", "key": "one", "value": {"text": "x", "number": 7}}
    assert (tmp_path / "things/one.json").stat().st_mode & 0o777 == 0o600


def test_only_corruption_errors_count_as_damage(tmp_path: Path) -> None:
    """A full or forbidden disk is no reason to make a database again."""
    with pytest.raises(sqlite3.Error) as caught:
        database.connect(tmp_path / "nowhere/engine.db")
    assert not database.is_damage(caught.value)
