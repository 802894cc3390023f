"""Why a task has failed or waits: its reason, its last health check, and the end of its output."""

from __future__ import annotations

import contextlib
from collections.abc import Iterable, Iterator
from functools import partial
from typing import Final

from api.client.client import Client
from api.errors import NotFound, ShoalError
from api.types.container import ContainerBrief
from api.types.swarm_views import NodeView, TaskView
from api.types.victims import HOST_OUT_OF_MEMORY
from api.wire.stdcopy import Deframer
from cli import output
from cli.output import LOG_PREFIX
from cli.swarm.common.retry import call_with_retries
from cli.swarm.common.services import tasks_of
from cli.swarm.deploy.apply.progress import describe_task_reason

LOG_LINES: Final = 20
WAY_OUT_S: Final = 30.0
"""Most programs have started by then, so they get no advice to give up."""


def describe_way_out(stack: str) -> str:
    """Only the user can tell a broken version from one that starts slowly or migrates its data."""
    command = output.with_target(f"shoal rollback {stack}")
    return f"if it is not starting or migrating, press Ctrl-C, and run {command}"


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


def describe_output(client: Client, services: Iterable[str]) -> list[str]:
    """Returns the last output of one task of each service, under a heading."""
    lines = []
    for name in sorted(services):
        with contextlib.suppress(NotFound):  # the deployment has removed it
            tasks = call_with_retries(partial(tasks_of, client, name))
            # An old task may still be stopping.
            running = [task for task in tasks if task.status.state == task.desired_state == "running"]
            shown = running or [task for task in tasks if task.status.state == "failed"]
            if shown and (log := read_log(client, shown[-1])):
                lines += [f"{name}: its last output", *(f"  {line}" for line in log)]
    return lines


def read_log(client: Client, task: TaskView) -> list[str]:
    """Returns the end of the task's output, or nothing if its node is unreachable."""
    try:
        data = client.request("GET", f"/tasks/{task.id}/logs", stdout=1, stderr=1, tail=LOG_LINES)
        if not task.spec["ContainerSpec"].get("TTY"):
            data = b"".join(piece for _, piece in Deframer().receive_data(data))
    except (ShoalError, ValueError):
        return []
    return [f"{LOG_PREFIX}{line}" for line in data.decode(errors="replace").splitlines()]
