"""Which containers of the engine are those of tasks. The engine is made up."""

from __future__ import annotations

from types import SimpleNamespace
from typing import Any, cast

from api.types.container import TASK_ID_LABEL
from worker.exec.adapter import EngineAdapter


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
