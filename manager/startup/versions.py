"""Which version of a service has served. Pure.

The rules that guard a deployment apply only to a version that has not served yet. A version that has served is known to
work, so holding it back or stopping it can only spread a fault.
"""

from __future__ import annotations

import hashlib
from collections.abc import Sequence

import msgspec
from msgspec.structs import replace

from api.rules.specform import normal_task
from api.types.labels import DEPLOYED_BY
from api.types.objects import Service, Task, TaskState
from api.types.readiness import ServedVersion
from api.types.swarm import MONITOR_NS, TaskSpec
from manager.cron import runs
from manager.spec.updatestatus import has_turned_back


def is_from_compose(service: Service) -> bool:
    """Whether `shoal deploy` has made the service. Plain `docker` commands keep Swarm's meaning."""
    return DEPLOYED_BY in service.spec.labels


def has_runs(service: Service) -> bool:
    """Whether its tasks are meant to end: it is a job, or has a schedule."""
    return service.spec.mode.is_job or runs.has_runs(service)


def digest_of(template: TaskSpec) -> str:
    """Identifies a version of the program. A forced restart, another placement or a client's own form of the spec
    makes no new version, and a rollback returns to an earlier one."""
    build = template.pinned_image.id if template.pinned_image is not None else ""
    normal = replace(normal_task(template), force_update=0, placement=None, pinned_image=None)
    return hashlib.sha256(msgspec.json.encode([build, normal], order="deterministic")).hexdigest()


def has_task_served(service: Service, task: Task, now: int) -> bool:
    """A program without a health check runs from its first moment, so it must also last for as long as a deployment
    watches it."""
    config = service.spec.update_config
    monitor_ns = (config.monitor if config is not None else 0) or MONITOR_NS
    status = task.status
    ended_at = now if status.state is TaskState.RUNNING else status.timestamp
    return bool(status.ran_at) and ended_at - status.ran_at >= monitor_ns


def find_last_served(service: Service, tasks: Sequence[Task], now: int) -> ServedVersion | None:
    """Returns the newest version that has served, by the service's record and its tasks."""
    stored = service.served
    served = [task for task in tasks if has_task_served(service, task, now)]
    newest = max(served, key=lambda task: (task.spec_version, _rank_certainty(task.status.listens)), default=None)
    if newest is None:
        return stored
    if stored is not None and stored.spec_version > newest.spec_version:
        return stored
    if stored is not None and stored.spec_version == newest.spec_version:
        is_better_known = _rank_certainty(newest.status.listens) > _rank_certainty(stored.listens)
        return replace(stored, listens=newest.status.listens) if is_better_known else stored
    return ServedVersion(digest=digest_of(newest.spec), spec_version=newest.spec_version, listens=newest.status.listens)


def _rank_certainty(listens: bool | None) -> int:
    """One task that has listened shows that the version does, whatever an earlier look has found."""
    return (None, False, True).index(listens)


def record_served(service: Service, tasks: Sequence[Task], now: int) -> Service:
    """Returns the service with its record. Tasks alone are no lasting record: a crash loop displaces them from the task
    history."""
    if not is_from_compose(service) or has_runs(service):
        return service
    last = find_last_served(service, tasks, now)
    return service if last == service.served else replace(service, served=last)


def has_version_served(service: Service, tasks: Sequence[Task], now: int) -> bool:
    """Whether the service's present version has served, now or earlier."""
    if has_runs(service):
        return False
    # The record has only one version, which may be the one that the rollback has left.
    if has_turned_back(service, 0) and service.served is not None:
        return True
    digest = digest_of(service.spec.task_template)
    if service.served is not None and service.served.digest == digest:
        return True
    templates = {task.spec_version: task.spec for task in tasks if has_task_served(service, task, now)}
    return digest in map(digest_of, templates.values())
