"""Finds the services and tasks that a user's name stands for."""

from __future__ import annotations

from api.client.client import Client
from api.types.swarm_views import ServiceView, TaskView
from base.clock import parse_time
from cli.swarm.connection import not_empty
from cli.swarm.deploy.model import STACK


def services_of_stack(client: Client, name: str) -> list[ServiceView]:
    """Empty if there is no such stack, or if a service has exactly that name. A stack wins over a prefix of an ID."""
    services = client.get("/services", list[ServiceView], filters={"label": [f"{STACK}={not_empty(name)}"]})
    namesakes = client.get("/services", list[ServiceView], filters={"name": [name]}) if services else []
    return [] if any(each.spec["Name"] == name for each in namesakes) else services


def tasks_of(client: Client, service_id: str) -> list[TaskView]:
    """The oldest first."""
    tasks = client.get("/tasks", list[TaskView], filters={"service": [service_id]})
    return sorted(tasks, key=lambda task: parse_time(task.created_at))
