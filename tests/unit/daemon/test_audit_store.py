"""The audit log's files are bounded, and a failing disk loses no entry silently."""

import errno
import os
from pathlib import Path

import pytest
from msgspec.structs import replace

from api.types.audit import AuditEntry, AuditQuery
from base.clock import timestamp
from daemon.features.audit import files, store
from daemon.features.audit.files import RotatedLog
from daemon.features.audit.store import AuditStore


def entry(number: int, name: str = "shop_web", action: str = "service.update") -> AuditEntry:
    return AuditEntry(
        id=str(number), time=timestamp(number), node="m1", user="ann", action=action, object=name, result="ok"
    )


def opened(directory: Path) -> AuditStore:
    return AuditStore(directory, lambda count: entry(10**6, str(count), "audit.drop"))


async def ids(log: AuditStore, tail: int = 1000) -> list[int]:
    return [int(entry.id) for entry in await log.read(AuditQuery(tail=tail))]


async def test_denials_are_rotated_and_push_out_no_change(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(files, "FILE_BYTES", 1000)
    log = opened(tmp_path / "audit")
    log.add("changes", entry(0))
    for number in range(1, 100):
        log.add("denied", entry(number))
        await log.flush()
    kept = await ids(opened(tmp_path / "audit"))
    assert (kept[0], kept[1:]) == (0, list(range(kept[1], 100)))
    sizes = {path.name: (path.stat().st_size < 1200, path.stat().st_mode & 0o777) for path in tmp_path.glob("*/*")}
    assert sizes == dict.fromkeys(("changes.log", "denied.log", "denied.log.1"), (True, 0o600))


async def test_a_torn_line_costs_only_itself_and_copies_count_once(tmp_path: Path) -> None:
    (tmp_path / "changes.log").write_bytes(b'\xff\n{"ID":"1","Ti')
    log = opened(tmp_path)
    for name, number in (("changes", 3), ("copies", 3), ("copies", 2)):
        log.add(name, entry(number))
    await log.flush()
    assert await ids(log) == [2, 3]


async def test_entries_wait_for_the_disk_and_dropped_ones_are_counted(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(store, "QUEUED_MAX", 3)
    log = opened(tmp_path / "missing/audit")
    for number in range(5):
        log.add("changes", entry(number))
    await log.flush()
    assert log.problems() == ["the audit log cannot be written: 3 entries wait in memory, and 2 were dropped"]
    assert await ids(log) == [0, 1, 2]
    (tmp_path / "missing").mkdir()
    await log.flush()
    written = await opened(tmp_path / "missing/audit").read(AuditQuery())
    assert ([entry.object for entry in written], log.problems()) == (["shop_web"] * 3 + ["2"], [])


def test_a_query_returns_the_newest_of_many_entries() -> None:
    assert [record.id for record in store.select_newest(map(entry, reversed(range(3000))), 2)] == ["2998", "2999"]


@pytest.mark.parametrize(
    ("query", "selected"),
    [
        (AuditQuery(object="shop"), True),
        (AuditQuery(object="sho"), False),
        (AuditQuery(action="update", user="ann"), True),
        (AuditQuery(action="service.remove"), False),
        (AuditQuery(user="bob"), False),
        (AuditQuery(result="denied"), False),
        (AuditQuery(since=timestamp(5), until=timestamp(5)), True),
        (AuditQuery(since=timestamp(6)), False),
        (AuditQuery(until=timestamp(4)), False),
    ],
)
def test_audit_query_filters(query: AuditQuery, selected: bool) -> None:
    assert query.selects(entry(5)) == selected


def test_a_stack_does_not_select_another_whose_name_begins_with_its_own() -> None:
    service = replace(entry(5), object="shop_staging_web", stack="shop_staging")
    for staging in (service, replace(entry(5), action="stack.deploy", object="shop_staging")):
        assert not AuditQuery(object="shop").selects(staging)
        assert AuditQuery(object="shop_staging").selects(staging)


def test_a_full_disk_leaves_no_part_of_a_line(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    log, write = RotatedLog(tmp_path, "changes", 2), os.write
    one = AuditEntry(id="1", time="t", node="n", action="a", result="ok")
    log.append([one])
    before = (tmp_path / "changes.log").read_bytes()

    def write_a_part(descriptor: int, data: bytes) -> int:
        write(descriptor, data[:10])
        raise OSError(errno.ENOSPC, "full")

    with monkeypatch.context() as patch:
        patch.setattr(os, "write", write_a_part)
        with pytest.raises(OSError, match="full"):
            log.append([one])
    assert (tmp_path / "changes.log").read_bytes() == before
