"""The record of how far a service's versions have run. No other module writes it. Pure.

| stage | field of `Service` | needed for |
|---|---|---|
| a task was let start | `started_digest` | a replacement does not wait for a job that belongs to the next version |
| a task with a route has run | `served_digest` | only a version that has not must accept connections first |
| a task has run for `monitor` | `served` | the rules of a new version's start |

Each stage can be at another version. They are three fields because a leader of release 0.6.0 reads and writes them so.
Tasks alone are no lasting record: scaling to 0 and a restore remove them, and a crash loop displaces them.

The rules that guard a deployment apply only to a version that has not served yet. A version that has served is known to
work, so holding it back or stopping it can only spread a fault.
"""

import hashlib
from collections.abc import Sequence
from typing import Any

import msgspec
from msgspec.structs import replace

from api.rules.labels import httplabels
from api.rules.specs.localrestarts import last_start_of
from api.rules.specs.specform import normal_task
from api.types.base import fields_of
from api.types.labels import AFTER, DEPLOYED_BY
from api.types.objects import Service, Task, TaskState
from api.types.readiness import ServedVersion
from api.types.swarm import MONITOR_NS, ServiceSpec, TaskSpec
from manager.cron import runs
from manager.spec.specequal import specs_equal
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
    return _hash_template(_with_default_objects(template))


def _is_digest_of(stored: str, template: TaskSpec) -> bool:
    """Release 0.7.0 has stored the digest of a spec as its client had written it."""
    return stored == digest_of(template) or stored == _hash_template(template)


def _with_default_objects(value: Any) -> Any:
    """msgspec leaves out a default only if it is the same object, so equal specs can have different encodings."""
    if isinstance(value, list):
        return [_with_default_objects(item) for item in value]
    if not isinstance(value, msgspec.Struct):
        return value
    parts = {}
    for field in fields_of(type(value)):
        part = getattr(value, field.name)
        parts[field.name] = field.default if part == field.default else _with_default_objects(part)
    return replace(value, **parts)


def _hash_template(template: TaskSpec) -> str:
    build = template.pinned_image.id if template.pinned_image is not None else ""
    normal = replace(normal_task(template), force_update=0, placement=None, pinned_image=None)
    return hashlib.sha256(msgspec.json.encode([build, normal], order="deterministic")).hexdigest()


def has_task_served(service: Service, task: Task, now: int) -> bool:
    """A program without a health check runs from its first moment, so it must also last for as long as a deployment
    watches it, without a restart in place."""
    config = service.spec.update_config
    monitor_ns = (config.monitor if config is not None else 0) or MONITOR_NS
    status = task.status
    ended_at = now if status.state is TaskState.RUNNING else status.timestamp
    first_run_ns = status.restarts[0].after_ns if status.restarts else 0
    return bool(status.ran_at) and max(first_run_ns, ended_at - last_start_of(status)) >= monitor_ns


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


def record_start(service: Service, task: Task) -> Service:
    """Returns the service after the scheduler has let the task start."""
    if AFTER not in task.labels or has_runs(service):
        return service
    return replace(service, started_digest=digest_of(task.spec))


def is_recorded_as_started(service: Service, template: TaskSpec) -> bool:
    if _is_digest_of(service.started_digest, template) and not has_runs(service):
        return True
    return service.served is not None and _is_digest_of(service.served.digest, template)


def record_runs(service: Service, tasks: Sequence[Task], now: int) -> Service:
    """Returns the service with what its tasks show."""
    if httplabels.HOST in service.spec.labels and _has_run(service.spec, tasks) and not _is_recorded_as_routed(service):
        service = replace(service, served_digest=routed_digest_of(service.spec))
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
    if service.served is not None and _is_digest_of(service.served.digest, service.spec.task_template):
        return True
    templates = {task.spec_version: task.spec for task in tasks if has_task_served(service, task, now)}
    return digest_of(service.spec.task_template) in map(digest_of, templates.values())


def routed_digest_of(spec: ServiceSpec) -> str:
    """Of the task template and the routes' ports; empty without a route. Unlike for `digest_of`, a forced restart
    counts as a new version, so it fails no request."""
    return _hash_routed(spec, _with_default_objects(spec.task_template))


def _is_recorded_as_routed(service: Service) -> bool:
    """Accepts the digest of release 0.7.0, as `_is_digest_of` does."""
    spec, stored = service.spec, service.served_digest
    return stored == _hash_routed(spec, spec.task_template) or stored == routed_digest_of(spec)


def _hash_routed(spec: ServiceSpec, template: TaskSpec) -> str:
    ports = sorted({route.backend.port for route in httplabels.routes(spec.labels)})
    if not ports:
        return ""
    encoded = msgspec.json.encode([normal_task(template), ports], order="sorted")
    return hashlib.sha256(encoded).hexdigest()[:16]


def is_unproven(service: Service, tasks: Sequence[Task]) -> bool:
    """For `Task.requires_ports`. `tasks`: those of the slot, which may keep an earlier version beside a canary."""
    if httplabels.HOST not in service.spec.labels or has_turned_back(service, 0):
        return False
    return not _is_recorded_as_routed(service) and not _has_run(service.spec, tasks)


def _has_run(spec: ServiceSpec, tasks: Sequence[Task]) -> bool:
    return any(
        task.status.ran_at
        and specs_equal(task.spec, spec.task_template)
        and not httplabels.replaces_task(task.labels, spec)
        for task in tasks
    )
