"""A task does not start without a directory that has had its service's files."""

from contextlib import nullcontext

import pytest
from msgspec.structs import replace

from api.errors import InvalidArgument
from api.types.labels import DEPLOYED_BY
from api.types.objects import Task
from api.types.swarm import ContainerSpec, Mount, TaskSpec
from worker.exec.filledpaths import FilledPaths


@pytest.fixture
def task(tmp_path):
    (tmp_path / "data/empty").mkdir(parents=True)
    container = ContainerSpec(mounts=[Mount(type="bind", source=str(tmp_path / "data"), target="/data")])
    spec = TaskSpec(container_spec=container)
    return Task(id="t", service_id="s", service_name="db", spec=spec, labels={DEPLOYED_BY: "shoal"})


async def lose_directory(tmp_path, task, *, has_files=True):
    """Returns the records as the next daemon finds them."""
    if has_files:
        (tmp_path / "data/rows").write_text("row")
    assert await FilledPaths(tmp_path / "records").record(task) == has_files
    (tmp_path / "data").rename(tmp_path / "elsewhere")
    return FilledPaths(tmp_path / "records")


async def test_a_task_is_rejected_until_its_directory_is_back_or_given_up(tmp_path, task):
    paths = await lose_directory(tmp_path, task)
    with pytest.raises(InvalidArgument, match=f"--allow-empty-volumes={tmp_path}/data"):
        await paths.require(task)
    await paths.require(replace(task, given_up={str(tmp_path / "data"): 1}))
    await paths.require(replace(task, service_id="created again"))
    await paths.require(replace(task, labels=task.labels | {"shoal.disposable": "/data"}))
    await paths.require(replace(task, labels={}))
    (tmp_path / "elsewhere").rename(tmp_path / "data")
    await paths.require(task)


async def test_a_directory_that_never_had_files_may_be_missing(tmp_path, task):
    paths = await lose_directory(tmp_path, task, has_files=False)
    await paths.require(task)
    assert not (tmp_path / "records").exists()


@pytest.mark.parametrize("was_mount_point", [True, False])
async def test_an_empty_directory_counts_as_missing_only_without_its_disk(tmp_path, task, monkeypatch, was_mount_point):
    paths = FilledPaths(tmp_path / "records")
    (tmp_path / "data/rows").write_text("row")
    with monkeypatch.context() as disk:
        disk.setattr("os.path.ismount", lambda path: was_mount_point)
        await paths.record(task)
        (tmp_path / "data/rows").unlink()
        await paths.require(task)
    with pytest.raises(InvalidArgument, match="Mount its disk") if was_mount_point else nullcontext():
        await paths.require(task)
    (tmp_path / "data/rows").write_text("row")
    await paths.require(task)
