"""How nodes run the tasks of a rehearsal. Pure.

They have the real site's secrets and paths. So they would send its mail, and write to its storage if that is mounted at
the same path. The services' specs stay as they are, so that no revision or backup has the isolation.
"""

from __future__ import annotations

from msgspec.structs import replace

from api.types.labels import NO_OUTBOUND, STACK_LABEL
from api.types.mountsharing import holds_data, place_of
from api.types.objects import Service, Task
from api.types.stacks import ONE_OFF_LABEL
from api.types.swarm import Mount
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
        return task.labels.get(STACK_LABEL) in {service.spec.labels.get(STACK_LABEL) for service in list_isolated(view)}
    return task.service_id in restore.isolated


def isolate_task(view: View, task: Task) -> Task:
    """A directory that the restore has filled is this copy's own, and stays writable."""
    restore = view.site_restore()
    if restore is None or not is_isolated(view, task):
        return task
    restored = {place for places in restore.restored.values() for place in places}

    def protect(mount: Mount) -> Mount:
        path = place_of(mount)
        # The root directory holds no data of its own, but has all other paths below it.
        is_shared = path.startswith("/") and (holds_data(path) or path == "/") and path not in restored
        return replace(mount, read_only=True) if is_shared else mount

    container = task.spec.container_spec
    labels = container.labels | {NO_OUTBOUND: "true"}
    container = replace(container, labels=labels, mounts=list(map(protect, container.mounts)))
    return replace(task, spec=replace(task.spec, container_spec=container))
