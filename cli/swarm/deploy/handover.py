"""Waits until services that were removed or scaled to 0 have stopped writing to the data that others take over.

A node of release 0.3.1 holds a task back only for earlier tasks of the same service, and a leader of that release does
not hold it back either. No node sees a task on another one that writes to the same shared storage.
"""

from __future__ import annotations

from collections.abc import Collection
from typing import Final

from api.client.client import Client
from api.errors import Conflict
from api.types.swarm_views import NodeView, ServiceView, TaskView
from cli.swarm.common.polling import Poll
from cli.swarm.common.retry import retried
from cli.swarm.common.services import tasks_of
from cli.swarm.deploy.swarm import services_of

_ACTIVE: Final = ("assigned", "accepted", "preparing", "ready", "starting", "running")


def wait_for_removed_writers(client: Client, sources: Collection[str], timeout_s: float) -> None:
    """`sources`: volumes and paths. Raises Conflict after the time limit."""
    if writer := Poll(timeout_s).await_end(lambda: removed_writer(client, sources)):
        raise Conflict(f"{writer} still writes to data that another service takes over. Deploy again once it has ended")


def removed_writer(client: Client, sources: Collection[str]) -> str:
    """Empty if there is none."""
    writers = retried(lambda: _removed_writers(client, sources)) if sources else []
    return writers[0] if writers else ""


def has_started(client: Client, successor: str, stack: str, sources: Collection[str]) -> bool:
    """Whether a task of this service has had a container on the data, or may still get one."""
    service = services_of(client, stack).get(successor)
    if service is None:
        return False
    tasks = [task for task in tasks_of(client, service.id) if _writes(task, sources)]
    if any(task.status.container_status and task.status.container_status.container_id for task in tasks):
        return True
    return bool(tasks) and not any(task.status.state == "rejected" for task in tasks)


def _removed_writers(client: Client, sources: Collection[str]) -> list[str]:
    tasks = client.get("/tasks", list[TaskView])
    writers = [task for task in tasks if task.status.state in _ACTIVE and _writes(task, sources)]
    if not writers:
        return []
    services = {service.id: service for service in client.get("/services", list[ServiceView])}
    # A node that is down reports no end. Its data may have been restored elsewhere.
    nodes = {node.id for node in client.get("/nodes", list[NodeView]) if node.status.state != "down"}
    found = []
    for task in writers:
        if task.node_id not in nodes:
            continue
        service = services.get(task.service_id or "")
        if service is None:
            found.append(f"task {task.id} of a removed service")
        elif service.spec["Mode"].get("Replicated", {}).get("Replicas") == 0:
            found.append(f"task {task.id} of the stopped service {service.spec['Name']}")
    return found


def _writes(task: TaskView, sources: Collection[str]) -> bool:
    mounts = task.spec.get("ContainerSpec", {}).get("Mounts") or ()
    return any(mount.get("Source") in sources and not mount.get("ReadOnly") for mount in mounts)
