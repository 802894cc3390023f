"""How tasks are prepared, and which containers of the engine are theirs. The engine is made up."""

import asyncio
from pathlib import Path
from types import SimpleNamespace
from typing import Any, cast
from unittest.mock import create_autospec

import pytest

from api.errors import NotFound
from api.types.assets import AssetImage
from api.types.container import TASK_ID_LABEL
from api.types.objects import NetworkAttachment, Task
from api.types.swarm import ContainerSpec, Mount, PinnedImage, TaskSpec
from api.types.volumeidentity import EmptyStart
from worker.engine.interfaces import Volumes
from worker.exec.adapter import ContainerApi, EngineAdapter, NetworkApi
from worker.exec.filledpaths import FilledPaths
from worker.exec.images import ImageApi, TaskImages


class Containers:
    """Only what is asked for here."""

    def __init__(self, *named: tuple[str, str]) -> None:
        self._all = [
            SimpleNamespace(id=f"of-{name}", names=[f"/{name}"], labels={TASK_ID_LABEL: task_id})
            for name, task_id in named
        ]

    async def list(self, **_: Any) -> list[SimpleNamespace]:
        return self._all


async def test_a_users_container_with_a_tasks_image_is_not_removed() -> None:
    """`docker commit` keeps the labels of a task's container."""
    unused = cast(Any, None)
    containers = cast(Any, Containers(("web.1.t1", "t1"), ("web.2.t2", "t2"), ("quiet_pike", "t3")))
    adapter = EngineAdapter(containers, unused, unused, unused, unused, filled_paths=FilledPaths(Path("/nonexistent")))
    assert await adapter.strays({"t1"}) == ["of-web.2.t2"]


@pytest.mark.parametrize("attached", [True, False])
async def test_the_dns_process_starts_before_the_pull_if_the_task_needs_it(
    attached: bool, monkeypatch: pytest.MonkeyPatch
) -> None:
    async def fail_to_pull(*_: object) -> str:
        raise NotFound("no such image")

    monkeypatch.setattr(TaskImages, "ensure_for_task", fail_to_pull)
    unused, networks = cast(Any, None), create_autospec(NetworkApi, instance=True)
    task = Task(
        id="t1",
        service_id="s1",
        spec=TaskSpec(container_spec=ContainerSpec(image="busybox")),
        networks=[NetworkAttachment(network_id="net", addresses=["10.1.0.3/24"])] if attached else [],
    )
    with pytest.raises(NotFound, match="no such image"):
        await EngineAdapter(
            unused, unused, unused, networks, unused, filled_paths=FilledPaths(Path("/nonexistent"))
        ).prepare(task)
    assert networks.expect_dns.called == attached


async def test_an_empty_start_spares_read_only_volumes() -> None:
    containers, images, networks, volumes = (
        create_autospec(interface, instance=True) for interface in (ContainerApi, ImageApi, NetworkApi, Volumes)
    )
    images.ensure_pinned.return_value = "sha256:app"
    mounts = [
        Mount(type="volume", source="data", target="/data"),
        Mount(type="volume", source="keys", target="/keys", read_only=True),
    ]
    container_spec = ContainerSpec(image="app", mounts=mounts)
    spec = TaskSpec(container_spec=container_spec, pinned_image=PinnedImage(id="sha256:app"))
    task = Task(id="t1", service_id="s1", spec=spec, empty_start=EmptyStart(since=5))
    await EngineAdapter(
        containers, images, volumes, networks, cast(Any, None), filled_paths=FilledPaths(Path("/nonexistent"))
    ).prepare(task)
    assert [call.args[0] for call in volumes.set_aside_replaced.call_args_list] == ["data"]


class Starts:
    """Prepares tasks with `shoal.assets`, whose two images take these times to arrive."""

    def __init__(self, own_s: float, previous_s: float) -> None:
        async def fetch_own(*_: object) -> str:
            await asyncio.sleep(own_s)
            return "sha256:new"

        async def fetch_previous(_: PinnedImage) -> str:
            await asyncio.sleep(previous_s)
            return "sha256:old"

        self.images = create_autospec(ImageApi, instance=True)
        self.images.ensure_pinned.side_effect, self.images.ensure_build.side_effect = fetch_own, fetch_previous
        self.containers = create_autospec(ContainerApi, instance=True)
        unused, networks = cast(Any, None), create_autospec(NetworkApi, instance=True)
        self.adapter = EngineAdapter(
            self.containers, self.images, unused, networks, unused, filled_paths=FilledPaths(Path("/nonexistent"))
        )

    async def prepare(self) -> tuple[int, bool]:
        """Returns the seconds that it takes, and whether the task has got the previous files."""
        spec = TaskSpec(container_spec=ContainerSpec(image="app"), pinned_image=PinnedImage(id="sha256:new"))
        previous = AssetImage(reference="app", pin=PinnedImage(id="sha256:old"))
        self.containers.reset_mock()
        loop = asyncio.get_running_loop()
        began_s = loop.time()
        await self.adapter.prepare(Task(id="t1", service_id="s1", spec=spec, previous_image=previous))
        return round(loop.time() - began_s), self.containers.add_static_files.called


@pytest.mark.virtual_time
@pytest.mark.parametrize(
    ("own_s", "previous_s", "outcome"),
    [(10, 15, (15, True)), (60, 50, (60, True)), (10, 999, (20, False)), (60, 999, (60, False))],
)
async def test_the_previous_image_is_fetched_beside_the_tasks_own(own_s, previous_s, outcome) -> None:
    assert await Starts(own_s, previous_s).prepare() == outcome


@pytest.mark.virtual_time
async def test_a_previous_image_that_has_not_arrived_delays_no_restart_for_some_minutes() -> None:
    starts = Starts(0, 999)
    assert [await starts.prepare(), await starts.prepare()] == [(20, False), (0, False)]
    await asyncio.sleep(300)
    starts.images.ensure_build.side_effect = ["sha256:old"]
    assert await starts.prepare() == (0, True)
