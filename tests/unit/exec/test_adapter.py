"""How tasks are prepared, and which containers of the engine are theirs. The engine is made up."""

from __future__ import annotations

from types import SimpleNamespace
from typing import Any, cast
from unittest.mock import create_autospec

import pytest

from api.errors import NotFound
from api.types.container import TASK_ID_LABEL
from api.types.objects import NetworkAttachment, Task
from api.types.swarm import ContainerSpec, TaskSpec
from worker.exec.adapter import EngineAdapter, NetworkApi
from worker.exec.images import TaskImages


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
    adapter = EngineAdapter(containers, unused, unused, unused, unused)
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
        await EngineAdapter(unused, unused, unused, networks, unused).prepare(task)
    assert networks.expect_dns.called == attached
