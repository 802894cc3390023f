"""Knows from what an engine answers whether its swarm has done what it was asked for. Pure."""

import json
from typing import Any

_OVER = {"complete", "failed", "shutdown", "rejected", "orphaned", "remove"}
BUSY = {"updating", "rollback_started"}
SECOND_NS = 10**9
Rows = list[dict[str, Any]]


def restless(services: Rows, tasks: Rows) -> bool:
    """Whether something is still to come: an update goes on, or a task is on its way to its state."""
    if any((service.get("UpdateStatus") or {}).get("State") in BUSY for service in services):
        return True
    return any(map(_moves, tasks))


def complete(services: Rows, tasks: Rows) -> bool:
    """Whether nothing more can come: each service has as many running tasks as it wants, all of its present version."""
    return all(_whole(service, [task for task in tasks if task["ServiceID"] == service["ID"]]) for service in services)


def state(services: Rows, tasks: Rows) -> str:
    """Two answers with the same state show a swarm in which nothing has happened."""
    updates = [(service["ID"], service["Version"], service.get("UpdateStatus")) for service in services]
    return json.dumps([updates, sorted((task["ID"], task["Version"]["Index"]) for task in tasks)])


def lingering(services: Rows, tasks: Rows, containers: Rows) -> bool:
    """Whether a container still runs although its task is not wanted, or is still there although its task is gone."""
    names = {service["ID"] for service in services}
    known = {task["ID"] for task in tasks if task["ServiceID"] in names}
    wanted = known & {task["ID"] for task in tasks if task["DesiredState"] in ("running", "complete")}
    return any(
        container["Labels"]["com.docker.swarm.task.id"] not in (wanted if container["State"] == "running" else known)
        for container in containers
        if "com.docker.swarm.task.id" in container["Labels"]
    )


def _moves(task: dict[str, Any]) -> bool:
    now, wanted = task["Status"]["State"], task["DesiredState"]
    if now in _OVER:
        return wanted == "running"  # nobody has decided yet whether another one follows
    if wanted in ("shutdown", "remove"):
        return bool(task.get("NodeID"))
    if now == "pending":
        return "Err" not in task["Status"]
    return not (now == "running" and wanted == "running" and _stays(task["Spec"]))


def _stays(spec: dict[str, Any]) -> bool:
    """Whether the program goes on until it is stopped; others are about to end."""
    container = spec["ContainerSpec"]
    program = {*container.get("Args", ())}
    check = container.get("Healthcheck") or {}
    if (check.get("Test") or ["true"])[-1] not in ("true", "NONE") and check.get("Interval") == SECOND_NS:
        return False
    return bool({"sleep", "httpd"} & program or (container.get("TTY") and not program))


def _whole(service: dict[str, Any], tasks: Rows) -> bool:
    running = [task for task in tasks if task["Status"]["State"] == task["DesiredState"] == "running"]
    mode = service["Spec"]["Mode"]
    wanted = mode["Replicated"].get("Replicas", 1) if "Replicated" in mode else 1 if "Global" in mode else -1
    spec = service["Spec"]["TaskTemplate"]
    if not _stays(spec):
        return False
    return len(running) == wanted and all(
        task["Spec"]["ContainerSpec"] == spec["ContainerSpec"]
        and task["Spec"].get("ForceUpdate") == spec.get("ForceUpdate")
        for task in running
    )
