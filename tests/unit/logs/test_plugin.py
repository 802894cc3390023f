"""Log drivers that are plugins, with a real little plugin."""

import asyncio
import contextlib
import sys
from collections.abc import AsyncIterator, Sequence
from pathlib import Path

import pytest
from msgspec.structs import replace

from tests.log_plugin import fields
from tests.support.log_drivers import ABOUT, entry
from tests.support.waiting import DEADLINE_S
from worker.engine.logs.drivers.plugin import Entries, PluginDriver
from worker.engine.logs.jsonfile import PART_BYTES
from worker.engine.pluginclient.finder import Finder
from worker.engine.pluginclient.protocol import Address, Kind, Plugin

PART = "x" * PART_BYTES


class Bench:
    """Finds the plugin `logs`, whose pipes are in a directory of the test."""

    def __init__(self, root: Path) -> None:
        self.socket, self.pipes, self.root = root / "logs.sock", root / "pipes", root / "plugin"
        self.finder = Finder([], [], self, appear_s=0)

    def names_of_kind(self, kind: Kind) -> Sequence[str]:
        return []

    def driver_name(self, text: str) -> str:
        return text

    def find(self, text: str, kind: Kind) -> Plugin | None:
        if text != "logs":
            return None
        return Plugin(text, Address(socket=self.socket), kind=kind, on_host=lambda path: str(self.pipes))

    async def ready(self, text: str) -> None:
        return

    @contextlib.asynccontextmanager
    async def running(self) -> AsyncIterator[asyncio.subprocess.Process]:
        program = [sys.executable, "-m", "tests.log_plugin", str(self.socket), str(self.root), str(self.pipes)]
        process = await asyncio.create_subprocess_exec(*program)
        try:
            while True:
                with contextlib.suppress(OSError):
                    (await asyncio.open_unix_connection(self.socket))[1].close()
                    break
                await asyncio.sleep(0.02)
            yield process
        finally:
            if process.returncode is None:
                process.kill()
            await process.wait()

    async def lines(self, count: int) -> list[str]:
        path = self.root / "lines.log"
        async with asyncio.timeout(DEADLINE_S):
            while not path.exists() or len(found := path.read_text().splitlines()) < count:
                await asyncio.sleep(0.01)
        return found


async def test_lines_arrive_and_the_pipe_goes(tmp_path: Path) -> None:
    bench = Bench(tmp_path)
    driver = PluginDriver("logs", ABOUT, bench.finder)
    async with bench.running():
        await driver.check()
        link = await driver.connect()
        many = [entry(f"{number}\n") for number in range(20_000)]  # more than a pipe holds
        await link.send(*driver.encode([entry("hello\n"), entry("oops\n", "stderr"), *many]))
        await link.send(*driver.encode([entry(PART), entry("b\n"), entry("end")]))
        assert len(list(bench.pipes.iterdir())) == 1
        await link.finish()
        found = await bench.lines(20_005)
    assert found[:2] == ["/web stdout hello", "/web stderr oops"]
    assert found[-4:] == ["/web stdout 19999", f"/web stdout +{PART}", "/web stdout +b", "/web stdout end"]
    assert list(bench.pipes.iterdir()) == []
    calls = (bench.root / "calls.log").read_text().split()
    assert (calls.count("LogDriver.StartLogging"), calls.count("LogDriver.StopLogging")) == (2, 2)


async def test_the_end_of_a_plugin_shows_and_another_takes_over(tmp_path: Path) -> None:
    bench = Bench(tmp_path)
    driver = PluginDriver("logs", ABOUT, bench.finder)
    async with bench.running() as process:
        link = await driver.connect()
        await link.send(*driver.encode([entry("one\n")]))
        await bench.lines(1)
        process.kill()
        await process.wait()
        with pytest.raises(BrokenPipeError):
            await link.send(*driver.encode([entry("two\n")]))
        link.close()
        with pytest.raises(OSError, match="error looking up logging plugin logs"):
            await driver.connect()
    async with bench.running():
        link = await driver.connect()
        await link.send(*driver.encode([entry("two\n")]))
        assert await bench.lines(2) == ["/web stdout one", "/web stdout two"]
        await link.finish()
    assert list(bench.pipes.iterdir()) == []


async def test_a_refused_option_is_reported(tmp_path: Path) -> None:
    bench = Bench(tmp_path)
    about = replace(ABOUT, options={"refuse": ""})
    async with bench.running():
        with pytest.raises(OSError, match="error creating logger: refuse is no option of mine"):
            await PluginDriver("logs", about, bench.finder).check()
        with pytest.raises(OSError, match='plugin "none" not found'):
            await PluginDriver("none", ABOUT, bench.finder).check()
    assert list(bench.pipes.iterdir()) == []


def test_parts_of_a_line_are_numbered() -> None:
    entries = Entries()
    first, second, other, last = (
        fields(entries.message(line)[4:]) for line in (entry(PART), entry(PART), entry("x\n", "stderr"), entry("c\n"))
    )
    about = [fields(message[5]) for message in (first, second, last)]
    assert [message[3] for message in about] == [1, 2, 3]
    assert [1 in message for message in about] == [False, False, True]
    assert len({message[2] for message in about}) == 1
    assert other.keys() == {1, 2, 3}
