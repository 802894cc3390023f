"""A task starts without the previous version's files if they are not at hand."""

import asyncio
import base64
import errno
from unittest.mock import create_autospec

import pytest

from api.errors import NotFound
from api.types.assets import AssetImage
from api.types.objects import Task
from api.types.swarm import ContainerSpec, PinnedImage, TaskSpec
from worker.exec import assets
from worker.exec.images import ImageApi, TaskImages

BUILT = Task(id="t1", previous_image=AssetImage(reference="app", pin=PinnedImage(id="sha256:old")))


@pytest.mark.virtual_time
async def test_a_missing_or_slow_image_is_given_up() -> None:
    async def hang(_: PinnedImage) -> None:
        await asyncio.Event().wait()

    source = create_autospec(ImageApi, instance=True)
    for failure in (NotFound("no node has it"), hang):
        source.ensure_build.side_effect = failure
        assert await assets.ImageFetcher(TaskImages(source)).fetch(BUILT) == ("", "")


async def test_a_full_disk_does_not_fail_the_task(caplog: pytest.LogCaptureFixture) -> None:
    containers = create_autospec(assets.StaticFilesApi, instance=True)
    containers.add_static_files.side_effect = OSError(errno.ENOSPC, "No space left on device")
    await assets.add_previous_files(containers, BUILT, "c1", "sha256:old")
    assert "No space left" in caplog.text


@pytest.mark.parametrize(
    ("own", "previous", "user"),
    [
        ("one.test/app:2", "one.test/app:1", "ann"),
        ("one.test/app:2", "other.test/app:1", None),
        ("app:2", "app:1", "ann"),
        ("docker.io/ann/app:2", "ann/app:1", "ann"),
        ("sha256:" + "a" * 64, "app:1", None),
        ("a" * 64, "app:1", None),
    ],
)
async def test_a_login_goes_only_to_its_own_registry(own: str, previous: str, user: str | None) -> None:
    source = create_autospec(ImageApi, instance=True)
    source.resolve.side_effect = NotFound("no such image")
    task = Task(
        id="t1",
        spec=TaskSpec(container_spec=ContainerSpec(image=own)),
        registry_auth=base64.urlsafe_b64encode(b'{"username": "ann", "password": "secret"}').decode(),
        previous_image=AssetImage(reference=previous),
    )
    assert await assets.ImageFetcher(TaskImages(source)).fetch(task) == ("", previous)
    login = dict(call.args for call in source.pull_missing.call_args_list)[previous]
    assert (login and login.username) == user
