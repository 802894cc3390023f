"""Why a task has failed or waits: its reason, its last health check, and the end of its output."""

from __future__ import annotations

import contextlib
from collections.abc import Iterator
from typing import Final

from api.client.client import Client
from api.errors import ShoalError
from api.types.container import ContainerBrief
from api.types.swarm_views import NodeView, TaskView
from api.types.victims import HOST_OUT_OF_MEMORY
from api.wire.stdcopy import Deframer
from cli.swarm.deploy.apply.progress import describe_task_reason

LOG_LINES: Final = 20
LOG_PREFIX: Final = "| "


def explain_task(client: Client, task: TaskView) -> Iterator[str]:
    """The task's node may be unreachable: then the reason has to do."""
    node = ""
    if task.node_id:
        with contextlib.suppress(ShoalError):
            node = f" on {client.get(f'/nodes/{task.node_id}', NodeView).shown_name}"
    yield f"task {task.id}{node}: {describe_task_reason(task)}"
    if not task.status.container_status:
        return
    with contextlib.suppress(ShoalError):
        state = client.get(f"/containers/task/{task.id}/json", ContainerBrief).state
        if state.oom_killed and HOST_OUT_OF_MEMORY not in (task.status.err or ""):
            yield "it exceeded its memory limit"
        if state.health:
            for check in state.health.log[-1:]:
                yield f"last health check: exit {check.exit_code}: {check.output.strip()}"
    yield from read_log(client, task)


def read_log(client: Client, task: TaskView) -> list[str]:
    """Returns the end of the task's output, or nothing if its node is unreachable."""
    try:
        data = client.request("GET", f"/tasks/{task.id}/logs", stdout=1, stderr=1, tail=LOG_LINES)
        if not task.spec["ContainerSpec"].get("TTY"):
            data = b"".join(piece for _, piece in Deframer().receive_data(data))
    except (ShoalError, ValueError):
        return []
    return [f"{LOG_PREFIX}{line}" for line in data.decode(errors="replace").splitlines()]
