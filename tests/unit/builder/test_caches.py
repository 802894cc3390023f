"""Directories that outlive the steps that use them, and places of mounts that are no part of a layer."""

import asyncio
import contextlib
import io
import tarfile
from pathlib import Path

import pytest

from base.clock import SystemClock
from base.offload import Pool
from worker.engine.builder.steps.cachemounts import CacheMounts
from worker.engine.files.difftar import write_layer


async def opened(root: Path, disk: Pool) -> CacheMounts:
    caches = CacheMounts(root, disk, SystemClock())
    await caches.start_up()
    return caches


async def test_sharing_modes_of_cache_mounts(tmp_path: Path, disk: Pool) -> None:
    caches = await opened(tmp_path, disk)

    def taken(sharing: str, key: str = "a") -> contextlib.AbstractAsyncContextManager[Path]:
        return caches.acquire(key, sharing, "about", Path.mkdir)

    async with taken("shared") as one, taken("shared") as two, taken("private") as own, taken("shared", "b") as other:
        assert one == two
        assert len({one, own, other}) == 3
        assert await caches.remove([one.parent.name]) == [], "it is in use"
    async with taken("private") as again:
        assert again == one, "nobody uses it"
    waited = []

    async def wait() -> None:
        async with taken("locked"):
            waited.append("second")

    async with asyncio.TaskGroup() as group, taken("locked"):
        second = group.create_task(wait())
        await asyncio.wait([second], timeout=0.05)
        waited.append("first")
    assert waited == ["first", "second"]


async def test_steps_that_share_a_cache_mount_can_end_concurrently(tmp_path: Path, disk: Pool) -> None:
    caches = await opened(tmp_path, disk)

    async def step(ended: asyncio.Barrier) -> None:
        async with caches.acquire("a", "shared", "about", Path.mkdir):
            await ended.wait()

    for _ in range(50):
        ended = asyncio.Barrier(8)
        async with asyncio.TaskGroup() as group:
            for _ in range(8):
                group.create_task(step(ended))
    (record,) = await (await opened(tmp_path, disk)).records()
    assert record.usage_count == 400
    removed = asyncio.Barrier(2)
    async with asyncio.TaskGroup() as group:
        group.create_task(step(removed))
        await removed.wait()
        group.create_task(caches.remove([record.id]))
    assert list(tmp_path.iterdir()) == []


async def test_cache_mounts_outlive_the_daemon(tmp_path: Path, disk: Pool) -> None:
    caches = await opened(tmp_path, disk)
    async with caches.acquire("a", "shared", "about", Path.mkdir) as files:
        (files / "data").write_text("12345")
    (tmp_path / "cut-short/files").mkdir(parents=True)
    caches = await opened(tmp_path, disk)
    (record,) = await caches.records()
    assert (record.description, record.size, record.usage_count, record.in_use) == ("about", 5, 1, False)
    async with caches.acquire("a", "shared", "", Path.mkdir) as files:
        assert (files / "data").read_text() == "12345"
    assert await caches.remove([record.id, "nothing"]) == [record.id]
    assert list(tmp_path.iterdir()) == []


async def test_a_failed_cache_mount_leaves_nothing(tmp_path: Path, disk: Pool) -> None:
    caches = await opened(tmp_path, disk)
    with pytest.raises(FileNotFoundError):
        async with caches.acquire("a", "shared", "", lambda path: (path / "x").mkdir()):
            pass
    assert list(tmp_path.iterdir()) == []


def test_mount_points_are_left_out_of_the_layer(tmp_path: Path) -> None:
    for place in ("root/.cache/pip", "mnt/a", "run/secrets"):
        (tmp_path / place).mkdir(parents=True)
    (tmp_path / "run/secrets/key").touch()
    (tmp_path / "root/.cache/other").write_text("written by the command")
    (tmp_path / "made").touch()
    output = io.BytesIO()
    places = ["root/.cache/pip", "run/secrets/key", "mnt/a", "root/.cache", "run/secrets", "absent", "mnt", "run"]
    layer = write_layer(tmp_path, output, without=places)
    assert not layer.whole
    output.seek(0)
    with tarfile.open(fileobj=output) as archive:
        assert archive.getnames() == ["made", "root", "root/.cache", "root/.cache/other"]
