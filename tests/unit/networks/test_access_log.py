"""The files of the access log, and the merge of several nodes' logs."""

import asyncio
from pathlib import Path

import pytest

from api.errors import Unavailable
from api.types.accesslog import AccessPage, AccessQuery
from cli.swarm.accesslog import _format_request
from daemon.features import accesslog
from daemon.features.accesslog import Source, merge_logs
from worker.engine.networks.httpproxy import logfiles
from worker.engine.networks.httpproxy.logfiles import LogFiles


@pytest.fixture(autouse=True)
def _small(monkeypatch: pytest.MonkeyPatch) -> None:
    for name, value in {"FILE_BYTES": 1000, "READ_BYTES": 200, "PAGE_ENTRIES": 5}.items():
        monkeypatch.setattr(logfiles, name, value)


def line(second: int, pool: str = "web") -> bytes:
    return f"{second}000000\t{pool}\t192.0.2.1\t200\t5\t1\t--\tweb.1.a\t-\tGET\ta.test\t-\t/{second}\n".encode()


def written(directory: Path, seconds: range) -> LogFiles:
    files = LogFiles(directory)
    for second in seconds:
        files.append(line(second, "web.api.abc" if second % 2 else "web") + line(second, "webshop"))
    return files


def read(files: LogFiles, **query: object) -> list[int]:
    page, found = AccessPage(entries=[], cursor=query.pop("cursor", None), more=True), []
    while page.more:
        page = files.read(AccessQuery(service_ids=["web"], cursor=page.cursor, **query))
        found += (int(entry.path[1:]) for entry in page.entries)
    return found


def test_files_are_rotated_and_read_in_order(tmp_path: Path) -> None:
    written(tmp_path / "log", range(1, 100))
    files = written(tmp_path / "log", range(100, 200))
    assert len(list((tmp_path / "log").iterdir())) <= logfiles.FILES
    kept = read(files)
    assert 50 < len(kept) < 100
    assert kept == list(range(kept[0], 200)) == read(files, tail=1000)
    assert (read(files, tail=20), read(files, tail=0)) == (list(range(180, 200)), [])
    assert read(files, tail=20, since_ns=197 * 10**9) == read(files, since_ns=197 * 10**9) == [197, 198, 199]
    cursor = files.read(AccessQuery(tail=0)).cursor
    assert read(written(tmp_path / "log", range(200, 230)), cursor=cursor) == list(range(200, 230))
    assert read(written(tmp_path / "log", range(230, 400)), cursor=cursor)[-1] == 399
    assert read(LogFiles(tmp_path / "absent"), tail=5) == []


def test_a_line_has_the_wait_of_its_request_unless_release_0_10_0_wrote_it(tmp_path: Path) -> None:
    files = LogFiles(tmp_path)
    files.append(b"".join(line(1)[:-1] + end for end in (b"\n", b"\t-\t-\n", b"\t900\t900\n")))
    entries = files.read(AccessQuery()).entries
    assert [(entry.waited_ms, entry.duration_ms) for entry in entries] == [(0, 1), (0, 1), (900, 901)]
    request = accesslog._to_message("w1", entries[-1], {}).request
    assert _format_request("w1", request).endswith(" 901ms web.1.a (waited 900ms for a task)")


def test_a_damaged_line_is_skipped_and_its_neighbors_are_read(tmp_path: Path) -> None:
    files = LogFiles(tmp_path)
    files.append(line(1) + b"\0\0\xff\n" + line(2)[:20])
    assert read(files) == [1]
    files.append(line(3))
    assert read(files) == [1, 3]


async def test_nodes_are_merged_by_time_and_a_failed_one_is_named_once(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(accesslog, "PAGE_S", 0.01)
    monkeypatch.setattr(accesslog, "RETRY_S", 0)

    def source(name: str, seconds: range, tail: int | None) -> Source:
        files = written(tmp_path / f"{name}-{tail}", seconds)

        async def ask(query: AccessQuery) -> AccessPage:
            if name == "down":
                raise Unavailable("it is down")
            if name == "hung":
                await asyncio.Event().wait()
            return files.read(query)

        return Source(name, ask, AccessQuery(service_ids=["web"], tail=tail))

    async def shown(sources: list[Source], tail: int | None) -> list[str]:
        messages = [entry async for batch in merge_logs(sources, {"web": "shop"}, tail) for entry in batch]
        return [
            f"{message.node} {message.missing or message.request.service + message.request.path}"
            for message in messages
        ]

    seconds = {"a": range(1, 60, 2), "b": range(2, 30, 2), "down": range(0), "hung": range(0)}
    expected = [f"{name} shop/{n}" for n in range(60) for name in "ab" if n in seconds[name]]
    for tail in (None, 20, 0):
        sources = [source(name, times, tail) for name, times in seconds.items()]
        last = expected[len(expected) - tail :] if tail is not None else expected
        assert await shown(sources, tail) == ["down it is down", "hung it did not respond within 0.01 s", *last]
        written(tmp_path / f"b-{tail}", range(70, 71))
        assert await shown(sources, None) == ["b shop/70"]
