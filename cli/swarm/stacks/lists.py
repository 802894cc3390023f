"""`shoal ls` and `shoal ps`."""

import time
from collections.abc import Sequence

from api.types.base import Api
from api.types.labels import STACK_LABEL
from api.types.servicestatus import ServiceReport
from api.types.stacks import ONE_OFF_LABEL
from api.types.swarm_views import NodeView, ServiceView, SpecView, TaskView
from base.clock import parse_time
from cli import output
from cli.parser import SERVICE, STACK, Parser
from cli.swarm.common import project
from cli.swarm.common.connection import connect
from cli.swarm.common.services import services_named
from cli.swarm.common.times import format_age

ERROR_MAX = 100
"""Characters in the table; `--json` has all of them."""


class StackRow(Api, kw_only=True):
    name: str
    services: int = 0
    stopped_services: int = 0
    running_tasks: int = 0
    desired_tasks: int = 0
    urls: list[str] = []


class TaskRow(Api, kw_only=True):
    id: str
    name: str
    node: str
    state: str
    desired_state: str
    since: str
    error: str


def list_stacks(words: Sequence[str]) -> str:
    parser = Parser("ls", "List the stacks, with their tasks and addresses.", ["", "--json"])
    parser.add_argument("--json", action="store_true", help="print JSON, with one object per stack")
    parser.add_target()
    args = parser.parse(words)
    with connect(args, changes=False) as client:
        services = client.get("/services", list[SpecView])
        reports = client.get("/swarm/status", list[ServiceReport])
    stack_of = {service.id: (service.spec.get("Labels") or {}).get(STACK_LABEL, "") for service in services}
    # The service of a detached `shoal run` stays after its end, and is no missing task.
    one_offs = {service.id for service in services if ONE_OFF_LABEL in (service.spec.get("Labels") or {})}
    rows = {name: StackRow(name=name) for name in sorted(set(stack_of.values()) - {""})}
    for report in reports:
        row = rows.get(stack_of.get(report.id, ""))
        if row is None or report.id in one_offs:
            continue
        row.services += 1
        row.stopped_services += bool(report.stopped_at)
        if not report.mode.endswith("job"):  # a job that has ended is not missing
            row.running_tasks += report.running_tasks
            row.desired_tasks += report.desired_tasks
        if report.http is not None:
            row.urls = [*row.urls, *report.http.urls[:1]]
    if args.json:
        return output.as_json(list(rows.values()))
    if not rows:
        return "the swarm has no stacks: shoal deploy creates one"
    cells = [(row.name, str(row.services), _format_tasks(row), " ".join(row.urls)) for row in rows.values()]
    return output.format_table([("STACK", "SERVICES", "TASKS", "URL"), *cells])


def _format_tasks(row: StackRow) -> str:
    counts = f"{row.running_tasks}/{row.desired_tasks}"
    if not row.stopped_services:
        return counts
    return "stopped" if row.stopped_services == row.services else f"{counts}, {row.stopped_services} stopped"


def list_tasks(words: Sequence[str]) -> str:
    parser = Parser("ps", "List the tasks of a stack or service, on all nodes.", ["", "shop", "shop_web --all"])
    parser.add_argument(
        "name",
        nargs="?",
        metavar=f"{STACK}|{SERVICE}",
        help="default: the stack of this directory's Compose file, or else all services",
    )
    parser.add_argument("-a", "--all", action="store_true", help="also list earlier tasks, with their errors")
    parser.add_argument("--json", action="store_true", help="print JSON, with one object per task")
    parser.add_target()
    args = parser.parse(words)
    with connect(args, changes=False) as client:
        name = project.current_deployed_stack(client) if args.name is None else project.full_name(client, args.name)
        is_swarm = args.name is None and not name
        services = client.get("/services", list[ServiceView]) if is_swarm else services_named(client, name)
        tasks = client.get("/tasks", list[TaskView], filters={} if is_swarm else {"service": [s.id for s in services]})
        nodes = client.get("/nodes", list[NodeView])
    rows = task_rows(services, tasks if args.all else _select_current_tasks(tasks), nodes)
    if args.json:
        return output.as_json(rows)
    now = time.time_ns()
    cells = [
        (row.name, row.node, row.state, f"{format_age(row.since, now)} ago", _shorten_error(row.error)) for row in rows
    ]
    return output.format_table([("TASK", "NODE", "STATE", "SINCE", "ERROR"), *cells])


def _select_current_tasks(tasks: Sequence[TaskView]) -> list[TaskView]:
    """Those that run or should run. A replica that has neither shows its last task, which says why."""
    by_replica: dict[tuple[object, object], list[TaskView]] = {}
    for task in sorted(tasks, key=lambda task: parse_time(task.created_at)):
        by_replica.setdefault((task.service_id, task.slot or task.node_id), []).append(task)
    present = []
    for history in by_replica.values():
        wanted = [task for task in history if task.desired_state in ("ready", "running")]
        ended = [task for task in history if task.status.state in ("complete", "failed", "rejected")]
        if any(task.status.state == "running" for task in wanted):
            present += wanted
        else:
            present += [task for task in ended[-1:] if task not in wanted and task.desired_state != "remove"] + wanted
    return present


def task_rows(services: Sequence[ServiceView], tasks: Sequence[TaskView], nodes: Sequence[NodeView]) -> list[TaskRow]:
    """By service and replica, the newest task first."""
    names = {service.id: str(service.spec["Name"]) for service in services}
    hosts = {node.id: node.shown_name for node in nodes}
    known = [task for task in tasks if task.service_id in names]
    known.sort(key=lambda task: (names[task.service_id or ""], task.slot or 0, -parse_time(task.created_at)))
    return [
        TaskRow(
            id=task.id,
            name=names[task.service_id or ""] + (f".{task.slot}" if task.slot else ""),
            node=hosts.get(task.node_id or "", task.node_id or ""),
            state=task.status.state,
            desired_state=task.desired_state,
            since=task.status.timestamp,
            error=task.status.err or "",
        )
        for task in known
    ]


def _shorten_error(error: str) -> str:
    return error if len(error) <= ERROR_MAX else error[: ERROR_MAX - 3] + "..."
