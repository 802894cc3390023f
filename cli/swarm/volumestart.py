"""Waits for a service's tasks after its volumes have changed their node, or were replaced."""

from __future__ import annotations

from typing import Final

from api.client.client import Client
from api.errors import NotFound
from api.types.swarm_views import NodeView, ServiceView, TaskView
from api.types.volumeviews import TransferView
from cli.output import printable, program
from cli.progress import waiting
from cli.swarm.common.connection import service_path
from cli.swarm.common.polling import Poll
from cli.swarm.common.retry import retried
from cli.swarm.common.services import tasks_of
from cli.swarm.deploy.progress import reason
from cli.swarm.nodes.state import name_of

UNSCHEDULABLE_S: Final = 20.0
START_S: Final = 600.0
"""A database may have to replay its log before it is healthy."""
FAILURES_MAX: Final = 3
_FAILED: Final = ("failed", "rejected")
_MOVING: Final = "waiting for the move"
"""Begins the reason of a task whose volumes go on to a node that suits it."""


def start_failure(client: Client, service: str, transfer: TransferView) -> str:
    """Returns once the service's tasks on these volumes run. Otherwise returns why one of them does not."""
    try:
        view = retried(lambda: client.get(service_path(service), ServiceView))
    except NotFound:
        return ""  # restored for a service that is deployed later
    name, poll = view.spec["Name"], Poll(START_S)
    earlier = {task.id for task in retried(lambda: tasks_of(client, view.id)) if task.status.state in _FAILED}
    with waiting(f"starting {name}"):
        while True:
            tasks = _tasks_on_volumes(client, view, transfer)
            newest = {task.slot: task for task in tasks}
            late = [task for task in newest.values() if not _has_started(task)]
            if not late:
                return ""
            failed = [task for task in tasks if task.status.state in _FAILED and task.id not in earlier]
            if len(failed) >= FAILURES_MAX:
                return _text(name, failed[-1])
            for task in late:
                if poll.expired or (poll.elapsed_s > UNSCHEDULABLE_S and _is_stuck(task)):
                    return _text(name, task)
            poll.pause()


def onward_move(client: Client, service: str, transfer: TransferView) -> str:
    """After `start_failure`: a sentence if the service does not run on the transfer's target. If that node does not
    suit the service, as when it is drained, the managers move the volumes again before they start a task."""
    try:
        view = retried(lambda: client.get(service_path(service), ServiceView))
    except NotFound:
        return ""
    node_ids = {task.node_id for task in _tasks_on_volumes(client, view, transfer) if _runs(task)}
    nodes = retried(lambda: client.get("/nodes", list[NodeView]))
    names = sorted(name_of(node) for node in nodes if node.id in node_ids)
    if not names or transfer.target in names:
        return ""
    return printable(
        f"{transfer.target} cannot run {view.spec['Name']}, so the volumes were moved again. It runs on {names[0]}."
    )


def _tasks_on_volumes(client: Client, service: ServiceView, transfer: TransferView) -> list[TaskView]:
    tasks = [task for task in retried(lambda: tasks_of(client, service.id)) if task.desired_state != "remove"]
    replicas = (service.spec.get("Mode", {}).get("Replicated") or {}).get("Replicas")
    if replicas is not None:
        # A slot that was scaled away may keep the task of a lost node, and gets no other one.
        wanted = {task.slot for task in tasks if task.desired_state in ("ready", "running")}
        if len(wanted) >= replicas:
            tasks = [task for task in tasks if task.slot in wanted]
    if not transfer.slots:  # a manager of an earlier release does not name them
        return tasks
    return [task for task in tasks if f"{service.spec['Name']}.{task.slot}" in transfer.slots]


def lacks_build(failure: str) -> bool:
    """Whether the cause in a result of `start_failure` is a built image that no node has."""
    return "failed to fetch build" in failure and "no node has a copy" in failure


def _has_started(task: TaskView) -> bool:
    return task.status.state == "complete" or _runs(task)


def _runs(task: TaskView) -> bool:
    return task.status.state == task.desired_state == "running"


def _is_stuck(task: TaskView) -> bool:
    if task.status.state == "pending":
        return bool(task.status.err) and not (task.status.err or "").startswith(_MOVING)
    return task.desired_state == "shutdown"  # and the slot has got no other task


def _text(service: str, task: TaskView) -> str:
    return printable(f"{service}.{task.slot} does not run: {reason(task)}. See {program} status {service}")
