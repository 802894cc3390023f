"""How nodes run the tasks of a rehearsal. Pure.

They have the real site's secrets and paths. So they would send its mail, and write to its storage if that is mounted at
the same path. The services' specs stay as they are, so that no revision or backup has the isolation.
"""

import hashlib
import json
from collections.abc import Collection, Iterable

from msgspec.structs import replace

from api.errors import Conflict
from api.types.labels import NO_OUTBOUND, STACK_LABEL
from api.types.mountsharing import holds_data, place_of
from api.types.objects import Service, Task
from api.types.site import SiteRestore
from api.types.stacks import ONE_OFF_LABEL
from api.types.swarm import Mount, ServiceSpec, TaskSpec
from manager.store.view import View


def list_isolated(view: View) -> list[Service]:
    restore = view.site_restore()
    if restore is None or not restore.rehearsal:
        return []
    return list(filter(None, (view.get(Service, service_id) for service_id in restore.isolated)))


def is_isolated(view: View, task: Task) -> bool:
    """A task of `shoal run` is a copy of one of its stack's services."""
    restore = view.site_restore()
    if restore is None or not restore.rehearsal:
        return False
    if ONE_OFF_LABEL in task.labels:
        services = [service for service in list_isolated(view) if not _is_on_trial(restore, service)]
        return task.labels.get(STACK_LABEL) in {service.spec.labels.get(STACK_LABEL) for service in services}
    return task.service_id in restore.isolated and restore.trials.get(task.service_id) != version_of(task.spec)


def version_of(template: TaskSpec) -> str:
    """Tells the user's settings from those of the site, to which a rollback returns. It has only what the managers
    store as the client has planned it."""
    container = template.container_spec
    files = [secret.secret_name for secret in container.secrets] + [config.config_name for config in container.configs]
    mounts = [(mount.source, mount.target) for mount in container.mounts]
    settings = (container.command, container.args, sorted(container.env), sorted(files), sorted(mounts))
    return hashlib.sha256(json.dumps([container.image.partition("@")[0], settings]).encode()).hexdigest()


def _is_on_trial(restore: SiteRestore, service: Service) -> bool:
    return restore.trials.get(service.id) == version_of(service.spec.task_template)


def begin_trials(view: View, restore: SiteRestore, specs: Iterable[ServiceSpec]) -> SiteRestore:
    """`specs`: what the user's file makes of the services that a deployment has selected."""
    trials = {
        service.id: version_of(spec.task_template)
        for spec in specs
        if (service := view.service_named(spec.name)) is not None and service.id in restore.isolated
    }
    return replace(restore, trials=restore.trials | trials)


def end_trials(restore: SiteRestore, services: Collection[Service], *, has_succeeded: bool) -> SiteRestore:
    """After a failure the services stay listed, so the next deployment or a take-over replaces their tasks."""
    free = {service.id for service in services if has_succeeded and _is_on_trial(restore, service)}
    ended = {service.id for service in services}
    trials = {service_id: version for service_id, version in restore.trials.items() if service_id not in ended}
    return replace(restore, isolated=[other for other in restore.isolated if other not in free], trials=trials)


def check_rehearsal(view: View) -> None:
    """Raises Conflict if the tasks of a restore without a take-over would not be isolated."""
    begun = view.site_restore()
    if begun is not None and begun.rehearsal and begun.takes_over:
        raise Conflict(
            "this restore has begun with --take-over, so its tasks are not isolated. Repeat it with --take-over, or "
            "rehearse in a new swarm"
        )


def isolate_task(view: View, task: Task) -> Task:
    """A directory that the restore has filled is this copy's own, and stays writable."""
    restore = view.site_restore()
    if restore is None or not is_isolated(view, task):
        return task
    restored = {place for places in restore.restored.values() for place in places} | set(restore.own_directories)

    def protect(mount: Mount) -> Mount:
        path = place_of(mount)
        # The root directory holds no data of its own, but has all other paths below it.
        is_shared = path.startswith("/") and (holds_data(path) or path == "/") and path not in restored
        return replace(mount, read_only=True) if is_shared else mount

    container = task.spec.container_spec
    labels = container.labels | {NO_OUTBOUND: "true"}
    container = replace(container, labels=labels, mounts=list(map(protect, container.mounts)))
    return replace(task, spec=replace(task.spec, container_spec=container))
