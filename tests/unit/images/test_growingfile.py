"""Layers that are unpacked while their blobs arrive."""

import asyncio
import gzip
import os
from collections.abc import AsyncIterator

import pytest

from base.supervise import TaskOwner
from tests.support.waiting import until
from tests.unit.images.archives import digest_of, files
from tests.unit.images.conftest import Host
from worker.engine.files import limits
from worker.engine.images import growingfile

pytestmark = [pytest.mark.root, pytest.mark.skipif(os.geteuid() != 0, reason="owners need root")]

FIRST, SECOND = os.urandom(1 << 20), os.urandom(5 << 20)
LAYER = files({"first": FIRST, "second": SECOND})
BLOB = gzip.compress(LAYER, 1)
HALF = len(BLOB) // 2


@pytest.fixture
async def owner() -> AsyncIterator[TaskOwner]:
    owner = TaskOwner("test")
    yield owner
    await owner.close()


async def test_files_are_there_before_the_blob_is_whole(host: Host, owner: TaskOwner) -> None:
    with host.store.blobs.writer() as writer:
        unpacking = owner.spawn(
            host.store.unpacker.prepare_arriving(writer.as_growing_file(), digest_of(BLOB), digest_of(LAYER)),
            name="unpack",
        )
        writer.write(BLOB[:HALF])

        def is_there() -> bool:
            return [path.stat().st_size for path in (host.root / "layers").glob("tmp-*/diff/first")] == [len(FIRST)]

        await asyncio.to_thread(until, is_there, timeout_s=60, what="the first file")
        assert not unpacking.done()
        writer.write(BLOB[HALF:])
        writer.commit(digest_of(BLOB))
        unpacked = await unpacking
    assert unpacked is not None
    assert (unpacked.diff_id, unpacked.tar_size) == (digest_of(LAYER), len(LAYER))
    assert (unpacked.directory / "diff/second").read_bytes() == SECOND
    host.store.unpacker.discard(unpacked.directory)


@pytest.mark.parametrize("end", ["close", "restart", "wrong", "cancel"])
async def test_nothing_is_left_of_a_blob_that_does_not_come(host: Host, owner: TaskOwner, end: str) -> None:
    with host.store.blobs.writer() as writer:
        wanted = digest_of(b"another layer" if end == "wrong" else LAYER)
        unpacking = owner.spawn(
            host.store.unpacker.prepare_arriving(writer.as_growing_file(), digest_of(BLOB), wanted), name="unpack"
        )
        writer.write(BLOB[:HALF])
        if end == "restart":
            writer.restart()
        elif end == "wrong":
            writer.write(BLOB[HALF:])
            writer.commit()
        elif end == "cancel":
            await asyncio.sleep(0)
            unpacking.cancel()
        else:
            writer.close()
        (result,) = await asyncio.gather(unpacking, return_exceptions=True)
        assert isinstance(result, asyncio.CancelledError) if end == "cancel" else result is None
    assert (await host.files())[1] == set()


async def test_slow_arrivals_take_no_more_threads_than_set(host: Host, owner: TaskOwner) -> None:
    writers = [host.store.blobs.writer() for _ in range(limits.ARRIVING_PARALLEL + 1)]
    tasks = [
        owner.spawn(
            host.store.unpacker.prepare_arriving(writer.as_growing_file(), digest_of(BLOB), digest_of(LAYER)),
            name="unpack",
        )
        for writer in writers
    ]
    assert await tasks[-1] is None
    assert not any(task.done() for task in tasks[:-1])
    for writer in writers:
        writer.close()
    assert await asyncio.gather(*tasks) == [None] * len(tasks)


async def test_a_restart_during_a_read_is_not_the_end_of_the_file(host, monkeypatch):
    writer, read = host.store.blobs.writer(), os.preadv

    def restart_and_read(*arguments):
        writer.restart()
        return read(*arguments)

    with writer.as_growing_file() as arriving:
        writer.write(BLOB)
        monkeypatch.setattr(os, "preadv", restart_and_read)
        with pytest.raises(growingfile.Cancelled):
            arriving.read(1)
    writer.close()
