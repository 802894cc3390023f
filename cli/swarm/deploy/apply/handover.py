"""Waits until services have stopped writing to the data that others take over.

A node holds a task back until its own writers have ended, but it does not see one on another node that writes to the
same shared storage, and does not know whether a failed update brings a writer back.
"""

from collections.abc import Collection, Mapping
from functools import partial
from typing import Final

from api.client.client import Client
from api.errors import Conflict
from api.types.swarm_views import NodeView, ServiceView, TaskView
from cli.swarm.common.polling import Poll
from cli.swarm.common.retry import call_with_retries
from cli.swarm.common.services import tasks_of
from cli.swarm.deploy.model import mounts_of
from cli.swarm.deploy.swarm import Deployed, replicas_of, services_of

ACTIVE: Final = ("assigned", "accepted", "preparing", "ready", "starting", "running")


def wait_for_removed_writers(client: Client, sources: Collection[str], timeout_s: float) -> None:
    """`sources`: volumes and paths. Raises Conflict after the time limit."""
    if writer := Poll(timeout_s).await_end(lambda: removed_writer(client, sources)):
        raise Conflict(f"{writer} still writes to data that another service takes over. Deploy again once it has ended")


def removed_writer(client: Client, sources: Collection[str]) -> str:
    """Empty if there is none."""
    writers = call_with_retries(lambda: _removed_writers(client, sources)) if sources else []
    return writers[0] if writers else ""


def wait_for_givers(client: Client, stack: str, givers: Mapping[str, Collection[str]], timeout_s: float) -> None:
    """`givers`: as `Plan.givers`. Their updates have been sent. Raises Conflict if one fails, or is late."""

    def describe_awaited() -> str:
        for name, service in _services_among(client, stack, givers).items():
            is_paused = service.update_state == "paused" and replicas_of(service.spec, None) > 0
            if _mounts_any(service, givers[name]) or (is_paused and _writing_task(client, service, givers[name])):
                raise Conflict(f"the update of {name} has failed, so no other service takes over its data")
        return unfinished_giver(client, stack, givers)

    if giver := Poll(timeout_s).await_end(describe_awaited):
        raise Conflict(f"another service takes over data only after {giver}. Deploy again once it has ended")


def unfinished_giver(client: Client, stack: str, givers: Mapping[str, Collection[str]]) -> str:
    """An update that gives data up must have ended: until then old tasks run, and a failure brings them back. Empty
    if all have."""
    for name, service in _services_among(client, stack, givers).items():
        is_under_way = service.update_state in ("updating", "rollback_started") and replicas_of(service.spec, None) > 0
        if is_under_way or _mounts_any(service, givers[name]):
            return f"the update of {name}"
        if task_id := _writing_task(client, service, givers[name]):
            return f"task {task_id} of {name}"
    return ""


def _writing_task(client: Client, service: Deployed, sources: Collection[str]) -> str:
    """Its ID; empty if there is none."""
    tasks = call_with_retries(partial(tasks_of, client, service.id))
    writers = [task for task in tasks if task.status.state in ACTIVE and _writes_to_sources(task, sources)]
    nodes = call_with_retries(partial(nodes_that_report, client)) if writers else set()
    return next((task.id for task in writers if task.node_id in nodes), "")


def _services_among(client: Client, stack: str, names: Collection[str]) -> dict[str, Deployed]:
    current = call_with_retries(partial(services_of, client, stack)) if names else {}
    return {name: service for name, service in current.items() if name in names}


def _mounts_any(service: Deployed, sources: Collection[str]) -> bool:
    writes = any(mount.source in sources and not mount.read_only for mount in mounts_of(service.spec))
    return writes and replicas_of(service.spec, None) > 0


def nodes_that_report(client: Client) -> set[str]:
    """A node that is down reports no end. Its data may have been restored elsewhere."""
    return {node.id for node in client.get("/nodes", list[NodeView]) if node.status.state != "down"}


def has_started(client: Client, successor: str, stack: str, sources: Collection[str]) -> bool:
    """Whether a task of this service has had a container on the data, or may still get one."""
    service = services_of(client, stack).get(successor)
    if service is None:
        return False
    tasks = [task for task in tasks_of(client, service.id) if _writes_to_sources(task, sources)]
    if any(task.status.container_status and task.status.container_status.container_id for task in tasks):
        return True
    return bool(tasks) and not any(task.status.state == "rejected" for task in tasks)


def _removed_writers(client: Client, sources: Collection[str]) -> list[str]:
    tasks = client.get("/tasks", list[TaskView], filters={"volume": sorted(sources)})
    writers = [task for task in tasks if task.status.state in ACTIVE and _writes_to_sources(task, sources)]
    if not writers:
        return []
    services = {service.id: service for service in client.get("/services", list[ServiceView])}
    nodes = nodes_that_report(client)
    writing = []
    for task in writers:
        if task.node_id not in nodes:
            continue
        service = services.get(task.service_id or "")
        if service is None:
            writing.append(f"task {task.id} of a removed service")
        elif service.spec["Mode"].get("Replicated", {}).get("Replicas") == 0:
            writing.append(f"task {task.id} of the stopped service {service.spec['Name']}")
    return writing


def _writes_to_sources(task: TaskView, sources: Collection[str]) -> bool:
    mounts = task.spec.get("ContainerSpec", {}).get("Mounts") or ()
    return any(mount.get("Source") in sources and not mount.get("ReadOnly") for mount in mounts)
