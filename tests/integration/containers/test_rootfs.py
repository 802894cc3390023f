"""Roots of containers on the kernel's overlayfs: one mount over an upper directory, and nobody waits for its end."""

import asyncio
from collections.abc import AsyncIterator
from pathlib import Path

import pytest

from base.offload import Pool
from tests.support.waiting import DEADLINE_S
from worker.engine.containers.deps import Layout
from worker.engine.containers.rootfs.rootfs import MAX_BEHIND, Rootfs

pytestmark = pytest.mark.root


@pytest.fixture
async def roots(tmp_path: Path) -> AsyncIterator[Rootfs]:
    layout = Layout(tmp_path / "lib", tmp_path / "run")
    layout.containers.mkdir(parents=True)
    disk = Pool("disk", 2)
    roots = Rootfs(layout, disk)
    await roots.start_up()
    yield roots
    await roots.close()
    disk.close()
    assert not mounts(tmp_path), "what was mounted is gone once it is closed"


@pytest.fixture
def layer(tmp_path: Path) -> Path:
    path = tmp_path / "layer"
    path.mkdir()
    (path / "file").write_text("image")
    return path


def mounts(below: Path) -> list[str]:
    return [line.split()[1] for line in Path("/proc/mounts").read_text().splitlines() if f" {below}" in line]


async def test_a_root_mounted_again_at_once_is_one_mount_with_what_was_written(
    roots: Rootfs, layer: Path, tmp_path: Path
) -> None:
    await roots.create("a")
    for turn in range(20):
        root = (await roots.mount("a", [layer])).host_path()
        assert mounts(tmp_path) == [str(root)]
        assert (root / "file").read_text() == ("image" if turn == 0 else str(turn - 1))
        (root / "file").write_text(str(turn))
        await roots.unmount("a")


async def test_the_last_of_several_users_unmounts(roots: Rootfs, layer: Path, tmp_path: Path) -> None:
    await roots.create("a")
    async with roots.hold_mounted("a", [layer]) as first:
        async with roots.hold_mounted("a", [layer]):
            assert mounts(tmp_path) == [str(first.host_path())]
        assert (first.host_path() / "file").read_text() == "image"
    await roots.close()
    assert mounts(tmp_path) == []


async def test_removing_more_root_filesystems_than_the_queue_holds(roots: Rootfs, layer: Path, tmp_path: Path) -> None:
    ids = [f"c{number}" for number in range(MAX_BEHIND + 8)]
    for root_id in ids:
        await roots.create(root_id)
    await asyncio.gather(*(roots.mount(root_id, [layer]) for root_id in ids))
    async with asyncio.timeout(DEADLINE_S):
        await asyncio.gather(*(roots.remove(root_id) for root_id in ids))
        await roots.close()
    assert mounts(tmp_path) == []
    assert list((tmp_path / "lib/containers").iterdir()) == []


async def test_a_root_whose_process_was_adopted_is_mounted_afresh_for_its_next_run(
    roots: Rootfs, layer: Path, tmp_path: Path
) -> None:
    await roots.create("a")
    roots.mark_in_use("a")
    await roots.unmount("a")
    root = (await roots.mount("a", [layer])).host_path()
    assert mounts(tmp_path) == [str(root)]
    assert (root / "file").read_text() == "image"
    await roots.unmount("a")
