"""The history on disk: its limits, its resolutions, and disks that fail."""

import pytest
import pytest_asyncio

from api.errors import Internal
from api.types.history import PROBLEM, TASK, HistoryQuery, TimelineEntry, TimelineQuery, Usage
from api.types.usage import CounterSample, RequestCounts
from base.clock import NS, SystemClock
from daemon.features.history import database, merge
from daemon.features.history.database import Database
from daemon.features.history.store import DIRECTORY, FILE, HistoryStore
from daemon.features.history.usage import NODE, Reading, query_of, usage_between

HOUR, DAY = 3600, 86400
NOW = 1000 * DAY


def failure(second, service="web", **more):
    fields = {"kind": TASK, "type": "service", "id": f"id-{service}", "name": service, "severity": "fault"}
    return TimelineEntry(key=f"{service}{second}", time_ns=second * NS, **fields | more)


@pytest.fixture
def db(tmp_path):
    found = Database(tmp_path / "history.db")
    yield found
    found.close()


@pytest_asyncio.fixture
async def store(tmp_path):
    found = HistoryStore(tmp_path, SystemClock())
    yield found
    await found.close()


def keys(db, **query):
    return [entry.key for entry in db.entries(TimelineQuery(**query))]


def test_a_crash_loop_keeps_its_count_and_first_failure_and_displaces_nothing(db):
    start = NOW - 5 * HOUR
    db.write([failure(start - DAY, "db"), *(failure(start + 5 * number) for number in range(3000))])
    for _ in range(2):
        db.trim(NOW * NS)
        web, other = db.list_services("")
        assert (web.failures, web.first_failure.time_ns, other.failures) == (3000, start * NS, 1)
        assert len(keys(db, service="web", limit=1000)) == database.OBJECT_MAX + 4


def test_old_entries_and_those_beyond_the_limit_are_deleted(db, monkeypatch):
    monkeypatch.setitem(database.KIND_MAX, TASK, 2)
    lasting = failure(NOW - 40 * DAY, "lasting", kind=PROBLEM, last_seen_ns=NOW * NS)
    db.write([lasting, failure(NOW - 31 * DAY, kind=PROBLEM), *(failure(NOW - age) for age in (1, 2, 3))])
    db.trim(NOW * NS)
    assert keys(db) == [f"web{NOW - 1}", f"web{NOW - 2}", lasting.key]


def test_a_query_selects_entries(db):
    db.write([failure(1), failure(2, "db", node_id="n1"), failure(3, kind=PROBLEM, ongoing=True), failure(1)])
    assert keys(db, service="web") == keys(db, service="id-web") == ["web3", "web1"]
    assert keys(db, node_id="n1") == keys(db, task_id="db2") == keys(db, kinds=[TASK], since_ns=2 * NS) == ["db2"]
    assert (keys(db, until_ns=NS), keys(db, since_ns=9 * NS)) == (["web1"], ["web3"])
    db.end_problems()
    assert keys(db, since_ns=9 * NS) == []


def test_rates_fall_in_resolution_and_end_after_a_week(db):
    busy = {NODE: Usage(15, 15), "svc": Usage(15, 7.5, 15 * 1000, 30, 15)}
    seconds = [*range(NOW - 9 * DAY, NOW - 9 * DAY + HOUR, 15), *range(NOW - 2 * DAY, NOW, 15)]
    db.write(samples=[(second, busy) for second in seconds])
    db.trim(NOW * NS)
    for age, step, measured in ((HOUR, 15, 240), (DAY, 300, 288), (30 * DAY, 1800, 96)):
        query = query_of("svc", NOW - age, NOW)
        rates = merge.compute_rates([db.usages(query)], query, NOW, [])
        assert (rates.step_seconds, [cpu for cpu in rates.cpus if cpu is not None]) == (step, [0.5] * measured)
        assert (rates.memory_bytes[-1], rates.requests_per_second[-1], rates.errors_per_second[-1]) == (1000, 2, 1)
    assert min(db.usages(query_of("svc", NOW - 8 * DAY - HOUR, NOW - 8 * DAY)), default=0) >= NOW - HOUR - 30
    idle = query_of("elsewhere", NOW - 15, NOW)
    assert db.usages(idle) == {NOW - 15: Usage(15)}


def test_a_task_that_has_moved_counts_once():
    query = query_of("svc", NOW - 15, NOW)
    failed, other = {NOW - 15: Usage(5, 5)}, {NOW - 15: Usage(15, 10)}
    assert merge.compute_rates([failed, other], query, NOW, []).cpus == [1]


def test_usage_survives_counters_that_start_again():
    def reading(at, containers, requests):
        samples = {name: ("svc", CounterSample(cpu_s * NS, 100)) for name, cpu_s in containers.items()}
        return Reading(at, CounterSample(at * NS, 7), samples, requests and {"svc": RequestCounts(*requests)})

    found = usage_between(reading(0, {"a": 50, "gone": 9}, (900, 9)), reading(10, {"a": 53, "new": 1}, (4, 1)))
    assert found == {NODE: Usage(10, 10, 70, 4, 1), "svc": Usage(10, 4, 2000, 4, 1)}
    assert usage_between(reading(0, {}, None), reading(10, {}, (900, 9)))[NODE].requests == 0, "from before the daemon"


async def read(store):
    return [entry.key for entry in (await store.read(HistoryQuery(timeline=TimelineQuery()))).entries]


async def test_entries_are_written_later_after_a_disk_error(store, tmp_path, caplog):
    (tmp_path / DIRECTORY).write_text("in the way")
    store.add_entries([failure(1)])
    with pytest.raises(Internal, match="cannot use the history"):
        await read(store)
    await store.flush()
    assert caplog.text.count("cannot use the history") == 1
    (tmp_path / DIRECTORY).unlink()
    assert await read(store) == ["web1"]


async def test_a_damaged_file_is_set_aside(store, tmp_path):
    (tmp_path / DIRECTORY).mkdir()
    (tmp_path / DIRECTORY / FILE).write_bytes(b"no database" * 1000)
    assert await store.events() == []
    store.add_entries([failure(1)])
    assert await read(store) == ["web1"]
    assert (tmp_path / DIRECTORY / "history.damaged").exists()


async def test_a_node_that_leaves_deletes_its_history(store):
    store.add_entries([failure(1)])
    await store.flush()
    await store.clear()
    assert await read(store) == []


def test_a_stack_does_not_select_another_whose_name_begins_with_its_own(db):
    created = [failure(1, "shop_web", stack="shop"), failure(2, "shop_staging_web", stack="shop_staging")]
    deployed = TimelineEntry(key="deployed", time_ns=5 * NS, kind="event", type="stack", name="shop")
    db.write([*created, failure(3, "shop_staging_web"), failure(4, "shop_removed_long_ago"), deployed])
    assert keys(db, stack="shop") == ["deployed", "shop_removed_long_ago4", "shop_web1"]
    assert keys(db, stack="shop_staging") == ["shop_staging_web3", "shop_staging_web2"]
