"""Removes the temporary services of `shoal run` that was detached, or whose client could not do so."""

import contextlib
import re
from typing import Final

from api.client.client import Client
from api.errors import ShoalError
from api.types.labels import STACK_LABEL
from api.types.stacks import ONE_OFF_LABEL
from api.types.swarm_views import SpecView, TaskView
from base.clock import NS, parse_time
from cli import output
from cli.swarm.common.connection import service_path
from cli.swarm.common.services import tasks_of

ABANDONED_NS: Final = 24 * 3600 * NS
"""Since the task's end. The user of a command that ends at night needs its exit status in the morning."""
_NAME: Final = re.compile(r".+-run-[0-9a-f]{6}")
_EXITED: Final = ("complete", "failed", "rejected")
"""Not the states of a task whose node is down, where the command may still run."""


def remove_abandoned(client: Client, stack: str, now: int) -> None:
    """Only in this stack, which the client is known to have access to. A failure does not stop the user's command; the
    next one tries again."""
    with contextlib.suppress(ShoalError):
        for service in client.get("/services", list[SpecView], filters={"label": [ONE_OFF_LABEL]}):
            labels = service.spec.get("Labels") or {}
            if not _NAME.fullmatch(service.spec["Name"]) or labels.get(STACK_LABEL, "") != stack:
                continue
            tasks = tasks_of(client, service.id)
            if tasks and all(_has_exited_long_ago(task, now) for task in tasks):
                client.request("DELETE", service_path(service.id))
                # Nobody may have seen how its command ended.
                name, state = service.spec["Name"], tasks[-1].status.state
                output.note(f"removed {name}, which an earlier shoal run has left ({state})")


def _has_exited_long_ago(task: TaskView, now: int) -> bool:
    return task.status.state in _EXITED and now - parse_time(task.updated_at) > ABANDONED_NS
