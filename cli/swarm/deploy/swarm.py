"""What a stack has in the swarm now."""

from __future__ import annotations

import json
from typing import Any

import msgspec

from api.client.remote import Remote
from api.types import lenient
from api.types.swarm import ServiceSpec
from base.clock import parse_time
from cli.swarm.deploy.model import ONE_OFF, STACK

Json = dict[str, Any]


class Deployed(msgspec.Struct, frozen=True):
    """A service."""

    id: str
    version: int
    spec: ServiceSpec
    update_state: str = ""


def deployed(view: Json) -> Deployed:
    spec = lenient.decode(json.dumps(view["Spec"]).encode(), ServiceSpec)
    return Deployed(view["ID"], view["Version"]["Index"], spec, view.get("UpdateStatus", {}).get("State", ""))


def services_of(remote: Remote, stack: str) -> dict[str, Deployed]:
    """By name, without the one-off tasks of `shoald run`."""
    found = map(deployed, remote.get("/services", filters={"label": [f"{STACK}={stack}"]}))
    return {each.spec.name: each for each in found if ONE_OFF not in each.spec.labels}


def tasks_of(remote: Remote, service_id: str) -> list[Json]:
    """The oldest first."""
    tasks: list[Json] = remote.get("/tasks", filters={"service": [service_id]})
    return sorted(tasks, key=lambda task: parse_time(task["CreatedAt"]))


def replicas_of(spec: ServiceSpec, current: Deployed | None) -> int:
    """Without a count in the file, a service keeps its own."""
    modes = (each.mode.replicated for each in (spec, *([current.spec] if current else ())))
    return next((mode.replicas for mode in modes if mode is not None and mode.replicas is not None), 1)
