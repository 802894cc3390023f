"""Namespaces made ahead of time; open files stand for them."""

import asyncio
from typing import BinaryIO

import pytest

from tests.support.waiting import DEADLINE_S
from worker.engine.networks.kernel import links, netnspool
from worker.engine.networks.kernel.netnspool import SPARES_MAX, NetnsPool


@pytest.fixture
def made(monkeypatch: pytest.MonkeyPatch) -> list[BinaryIO]:
    found: list[BinaryIO] = []

    def open_sandbox() -> BinaryIO:
        found.append(open("/dev/null", "rb", buffering=0))  # noqa: SIM115 - the caller closes the file
        return found[-1]

    monkeypatch.setattr(links, "open_sandbox", open_sandbox)
    return found


async def ready(made: list[BinaryIO], count: int) -> None:
    async with asyncio.timeout(DEADLINE_S):
        while len(made) < count:
            await asyncio.sleep(0.001)


async def test_many_creations_make_few_namespaces(made: list[BinaryIO]) -> None:
    kept = NetnsPool()
    for _ in range(3):
        for _ in range(SPARES_MAX):
            kept.expect()
        await ready(made, SPARES_MAX)
    await kept.close()
    assert len(made) == SPARES_MAX
    assert all(file.closed for file in made)
    assert kept.take() is None


async def test_a_namespace_is_taken_once_or_given_up(made: list[BinaryIO], monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(netnspool, "GOOD_S", 0.05)
    kept = NetnsPool()
    kept.expect()
    async with asyncio.timeout(DEADLINE_S):
        while (taken := kept.take()) is None:
            await asyncio.sleep(0.001)
    assert kept.take() is None
    kept.expect()
    await ready(made, 2)
    async with asyncio.timeout(DEADLINE_S):
        while not made[1].closed:
            await asyncio.sleep(0.001)
    assert kept.take() is None
    assert not taken.closed, "its user closes it"
    taken.close()
    await kept.close()
