"""Which version of a routed service has run. Only a version that has not must accept connections first. Pure."""

from __future__ import annotations

import hashlib
from collections.abc import Iterable

import msgspec
from msgspec.structs import replace

from api.rules import httplabels
from api.rules.specform import normal_task
from api.types.objects import Service, Task
from api.types.swarm import ServiceSpec
from manager.spec.specequal import specs_equal
from manager.spec.updatestatus import has_turned_back


def compute_digest(spec: ServiceSpec) -> str:
    """Of the task template and the routes' ports; empty without a route."""
    ports = sorted({route.backend.port for route in httplabels.routes(spec.labels)})
    if not ports:
        return ""
    return hashlib.sha256(msgspec.json.encode([normal_task(spec.task_template), ports], order="sorted")).hexdigest()[
        :16
    ]


def record_served_version(service: Service, tasks: Iterable[Task]) -> Service:
    """The fact outlasts the tasks, which scaling to 0 and a restore remove."""
    if httplabels.HOST not in service.spec.labels or not _has_run(service.spec, tasks):
        return service
    present = compute_digest(service.spec)
    return service if present == service.served_digest else replace(service, served_digest=present)


def is_unproven(service: Service, tasks: Iterable[Task]) -> bool:
    """For `Task.requires_ports`. `tasks`: those of the slot, which may keep an earlier version beside a canary."""
    if httplabels.HOST not in service.spec.labels or has_turned_back(service, 0):
        return False
    return compute_digest(service.spec) != service.served_digest and not _has_run(service.spec, tasks)


def _has_run(spec: ServiceSpec, tasks: Iterable[Task]) -> bool:
    return any(
        task.status.ran_at
        and specs_equal(task.spec, spec.task_template)
        and not httplabels.replaces_task(task.labels, spec)
        for task in tasks
    )
