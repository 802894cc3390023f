"""Start order: services that depend on others (`shoal.after`). Pure."""

from __future__ import annotations

from collections.abc import Mapping
from typing import Final

from api.errors import InvalidArgument
from api.types.objects import Service, Task, TaskState
from manager.store.view import View

AFTER: Final = "shoal.after"
"""On a service: names of services, with commas. Its tasks start once all tasks of these run, and are healthy if they
have a health check. In a stack, the short names of the compose file will do."""
WAITING: Final = "waiting for service "
STACK: Final = "com.docker.stack.namespace"


def names(labels: Mapping[str, str]) -> list[str]:
    return [name.strip() for name in labels.get(AFTER, "").split(",") if name.strip()]


def check_order(own_name: str, labels: Mapping[str, str]) -> None:
    """Raises InvalidArgument for an empty list, and for a service that would wait for itself."""
    if AFTER not in labels:
        return
    stack = labels.get(STACK, "")
    if not names(labels):
        raise InvalidArgument(f"label {AFTER} names no service: db,cache")
    if own_name in names(labels) or any(f"{stack}_{name}" == own_name for name in names(labels)):
        raise InvalidArgument(f"label {AFTER}: service {own_name} would wait for itself")


def hindrance(view: View, task: Task) -> str:
    """Why a task may not start yet; "" if it may."""
    for name in names(task.labels):
        service = view.service_named(f"{task.labels.get(STACK, '')}_{name}") or view.service_named(name)
        if service is None:
            return f"{WAITING}{name}, which does not exist"
        if not _is_ready(service, view.tasks_of_service(service.id)):
            return f"{WAITING}{service.spec.name}"
    return ""


def _is_ready(service: Service, tasks: list[Task]) -> bool:
    """Whether all tasks run, or a job is done."""
    mode = service.spec.mode
    newest: dict[int | str, Task] = {}
    for task in sorted(tasks, key=lambda task: task.meta.created_at):
        if service.job is None or task.job_iteration == service.job.iteration:
            newest[task.slot or task.node_id] = task
    if mode.is_job:
        total = mode.replicated_job.total_completions or 0 if mode.replicated_job is not None else 1
        return len(newest) >= total and all(task.status.state is TaskState.COMPLETE for task in newest.values())
    running = sum(_runs(task) for task in tasks)
    replicas = mode.replicated.replicas if mode.replicated is not None else None
    if mode.on_each_node:
        return running > 0 and all(_runs(task) for task in newest.values() if task.desired_state <= TaskState.RUNNING)
    return running >= (1 if replicas is None else replicas)


def _runs(task: Task) -> bool:
    return task.status.state is TaskState.RUNNING and task.desired_state <= TaskState.RUNNING
