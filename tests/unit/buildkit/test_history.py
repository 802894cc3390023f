"""The records of builds, and what happens to them."""

from contextlib import aclosing

import pytest

from api.errors import InvalidArgument, NotFound
from base.clock import SystemClock
from worker.engine.buildkit import history
from worker.engine.buildkit.history import History
from worker.engine.buildkit.messages import (
    HistoryEvent,
    HistoryRecord,
    HistoryRequest,
    HistoryUpdate,
    StatusResponse,
    Timestamp,
    Vertex,
    VertexLog,
)


def built(kept: History, ref: str, *news: StatusResponse) -> None:
    with kept.record_build(ref, []):
        for message in news:
            kept.record_progress(ref, message)


async def records(kept: History, ref: str = "", limit: int = 0) -> list[HistoryRecord]:
    request = HistoryRequest(ref=ref, early_exit=True, limit=limit)
    return [event.record async for event in kept.listen(request) if event.record is not None]


async def test_the_history_records_a_builds_outcome() -> None:
    kept, now = History(SystemClock()), Timestamp(seconds=1)
    steps = [Vertex(digest="a", completed=now, cached=True), Vertex(digest="b")]

    def fail() -> None:
        with kept.record_build("one", []):
            kept.record_request("one", "dockerfile.v0", {"target": "t"})
            kept.record_progress("one", StatusResponse(vertexes=steps))
            assert kept.progress_of("one") is None, "it still runs"
            raise InvalidArgument("no such stage")

    with pytest.raises(InvalidArgument):
        fail()
    (record,) = await records(kept, "one")
    assert (record.steps, record.steps_completed, record.steps_cached) == (2, 1, 1)
    assert record.error is not None
    assert record.error.message == "no such stage"
    assert record.options == {"target": "t"}
    assert kept.progress_of("one") == [StatusResponse(vertexes=steps)]


async def test_old_records_go_unless_they_are_pinned() -> None:
    kept = History(SystemClock())
    built(kept, "0")
    await kept.update(HistoryUpdate(ref="0", pinned=True))
    for number in range(1, history.RECORDS_MAX + 2):
        built(kept, str(number))
    found = [record.ref for record in await records(kept)]
    assert len(found) == history.RECORDS_MAX
    assert found[:2] == ["0", "3"]
    assert [record.ref for record in await records(kept, limit=1)] == [str(history.RECORDS_MAX + 1)]
    await kept.update(HistoryUpdate(ref="0", delete=True))
    assert await records(kept, "0") == []
    with pytest.raises(NotFound):
        await kept.update(HistoryUpdate(ref="0", delete=True))


async def test_long_output_is_not_kept_to_its_end() -> None:
    kept, log = History(SystemClock()), VertexLog(vertex="a", msg=b"x" * (history.LOG_BYTES_MAX // 2))
    built(kept, "one", *[StatusResponse(logs=[log])] * 3)
    assert [len(news.logs) for news in kept.progress_of("one") or ()] == [1, 1, 0]


async def test_changes_are_reported_as_they_come() -> None:
    kept = History(SystemClock())
    built(kept, "old")
    async with aclosing(kept.listen(HistoryRequest())) as events:  # type: ignore[type-var]
        first: HistoryEvent = await anext(events)
        built(kept, "new")
        record_progress = [
            (event.type, event.record.ref)
            for event in [first, await anext(events), await anext(events)]
            if event.record
        ]
    assert record_progress == [(1, "old"), (0, "new"), (1, "new")]
