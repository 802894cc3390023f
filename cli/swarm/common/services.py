"""Finds the services and tasks that a user's name stands for."""

import argparse
from collections.abc import Sequence

from api.client.client import Client, segment
from api.errors import Conflict, NotFound
from api.types.labels import STACK_LABEL
from api.types.swarm_views import NodeView, ServiceView, TaskView
from base.clock import parse_time
from cli.parser import NODE, Parser, suggest_similar
from cli.swarm.common import project
from cli.swarm.common.connection import require_not_empty, service_path


def services_of_stack(client: Client, name: str) -> list[ServiceView]:
    """Empty if there is no such stack, or if a service has exactly that name. A stack wins over a prefix of an ID."""
    services = client.get(
        "/services", list[ServiceView], filters={"label": [f"{STACK_LABEL}={require_not_empty(name)}"]}
    )
    namesakes = client.get("/services", list[ServiceView], filters={"name": [name]}) if services else []
    return [] if any(namesake.spec["Name"] == name for namesake in namesakes) else services


def tasks_of(client: Client, service_id: str) -> list[TaskView]:
    """The oldest first."""
    tasks = client.get("/tasks", list[TaskView], filters={"service": [service_id]})
    return sorted(tasks, key=lambda task: parse_time(task.created_at))


def services_named(client: Client, name: str) -> list[ServiceView]:
    """Those of a stack, or one service. Raises NotFound."""
    return services_of_stack(client, name) or [service_named(client, name)]


def service_named(client: Client, name: str) -> ServiceView:
    """Raises NotFound with a suggestion."""
    try:
        return client.get(service_path(name), ServiceView)
    except NotFound as error:
        specs = [service.spec for service in client.get("/services", list[ServiceView])]
        stacks = {spec["Name"]: (spec.get("Labels") or {}).get(STACK_LABEL, "") for spec in specs}
        if members := sorted(service for service, stack in stacks.items() if stack == name):
            raise NotFound(f"{name} is a stack. Choose one of its services: {', '.join(members)}") from None
        hint = suggest_similar(name, [*stacks, *stacks.values()])
        raise NotFound(error.message + hint) from None


def add_task_arguments(parser: Parser) -> None:
    """For `running_task`."""
    parser.add_argument("--slot", type=int, help="use this replica (default: the first that runs)")
    parser.add_argument("--node", metavar=NODE, help="use a task on this node")


def running_task(client: Client, args: argparse.Namespace) -> TaskView:
    """Prefers a task that is healthy. One that is still starting is often the one that needs a look. Raises NotFound or
    Conflict."""
    service = service_named(client, project.full_name(client, args.service))
    node = client.get(f"/nodes/{segment(args.node)}", NodeView).id if args.node else None
    tasks = [
        task
        for task in tasks_of(client, service.id)
        if task.status.state in ("starting", "running")
        and task.desired_state == "running"
        and args.slot in (None, task.slot)
        and node in (None, task.node_id)
    ]
    if not tasks:
        where = f" in slot {args.slot}" if args.slot is not None else ""
        if node:
            where += f" on {args.node}"
        raise Conflict(f"{service.spec['Name']} has no running task{where}: shoal status says why")
    return min(tasks, key=lambda task: (task.status.state != "running", task.slot or 0))


def has_completed(service: ServiceView, tasks: Sequence[TaskView]) -> bool:
    """Whether it has run once and stays ended, despite its restart policy. `tasks`: the oldest first."""
    condition = (service.spec["TaskTemplate"].get("RestartPolicy") or {}).get("Condition", "any")
    if condition != "any" or service.stopped_at or service.job_status or not tasks:
        return False
    return tasks[-1].status.state == "complete" and all(task.desired_state == "shutdown" for task in tasks)
