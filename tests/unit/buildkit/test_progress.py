"""What a build tells: all of it in order, in pieces that a message holds, up to what may wait for a client."""

import asyncio

from api.errors import Cancelled, InvalidArgument
from api.types.build import BuildFailed
from base.clock import SystemClock
from worker.engine.buildkit.errors import to_status
from worker.engine.buildkit.messages import SourceInfo, StatusResponse
from worker.engine.buildkit.progress import MESSAGE_BYTES_MAX, WAITING_BYTES_MAX, Progress


async def read_statuses(progress: Progress) -> list[StatusResponse]:
    await progress.close()
    found = []
    while (news := await progress.fetch()) is not None:
        found.append(news)
    return found


async def test_progress_of_a_step_from_start_to_end() -> None:
    progress = Progress(SystemClock())
    waiting = asyncio.get_running_loop().create_task(progress.fetch())
    await asyncio.sleep(0)
    assert not waiting.done()
    first = progress.begin_step("one")
    begun = await waiting
    assert begun is not None
    assert (begun.vertexes[0].name, begun.vertexes[0].completed) == ("one", None)
    second = progress.begin_step("two", [first, object()])
    for count in range(5):
        second.report_amount("bytes", count)
    first.mark_cached()
    first.mark_failed("too late")
    second.mark_failed("why")
    (news,) = await read_statuses(progress)
    assert [(vertex.name, vertex.cached, vertex.error) for vertex in news.vertexes] == [
        ("two", False, ""), ("one", True, ""), ("two", False, "why")
    ]  # fmt: skip
    assert news.vertexes[0].inputs == [first.digest]
    assert [status.current for status in news.statuses] == [4]


async def test_large_step_output_is_split_into_several_messages() -> None:
    progress = Progress(SystemClock())
    step = progress.begin_step("one")
    written = b"x" * (3 * MESSAGE_BYTES_MAX + 5)
    step.output(written)
    step.output(b"end", stderr=True)
    step.mark_done()
    messages = await read_statuses(progress)
    assert b"".join(log.msg for news in messages for log in news.logs) == written + b"end"
    assert all(sum(len(log.msg) for log in news.logs) <= 2 * MESSAGE_BYTES_MAX for news in messages)
    assert messages[-1].logs[-1].stream == 2
    assert [bool(news.vertexes) for news in messages] == [True, *[False] * (len(messages) - 2), True]


async def test_progress_with_a_client_that_does_not_read() -> None:
    progress = Progress(SystemClock())
    step = progress.begin_step("one")
    for _ in range(100):
        step.output(b"x" * MESSAGE_BYTES_MAX)
    logs = [log.msg for news in await read_statuses(progress) for log in news.logs]
    assert sum(map(len, logs)) <= WAITING_BYTES_MAX + 100
    assert logs[-1].startswith(b"[output clipped")


def test_a_build_error_status_has_its_source_lines() -> None:
    source = SourceInfo(filename="Dockerfile", data=b"FROM x")
    status = to_status(BuildFailed("no", 1, 2), source)
    assert (status.code, status.message) == (2, "no")
    assert b'"ranges": [{"start": {"line": 1}, "end": {"line": 2}}]' in status.details[0].value
    assert to_status(InvalidArgument("no"), source).details == []
    assert to_status(Cancelled("gone")).code == 1
