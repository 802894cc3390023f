"""The host names of tasks whose spec has none. Pure.

A program such as RabbitMQ files its data under its host name. Compose restarts the same container, so the name stays.
A swarm replaces the task, so the name is stored with the data, and also outlasts a rename and a restore.
"""

import re
from collections.abc import Sequence
from typing import Final

from msgspec.structs import replace

from api.types.objects import Service, Task
from manager.data.homes import may_have_written
from manager.data.places import replicas_of
from manager.data.records import mounts_of
from manager.labels.definitions import is_replicated, volume_policy
from manager.labels.volumelabels import has_move_policy, volume_names
from manager.store.view import View

LENGTH_MAX: Final = 50
"""Leaves room for the slot's number."""
ID_LENGTH: Final = 12
"""A container without a host name has this much of its ID."""


def hostname_of_next_task(service: Service, number: int, tasks: Sequence[Task]) -> str:
    """Empty for the container's ID. `tasks`: the slot's, the oldest first."""
    slot = service.slots.get(number)
    if number == 1 and service.data is not None and service.data.hostname:
        return service.data.hostname
    if slot is not None and slot.hostname:
        return slot.hostname
    is_stable = number == 1 and _is_single_with_data(service)
    if is_stable and (name := _hostname_of_last_run(tasks)):
        return name
    if slot is None and has_move_policy(service.spec.labels) and (volumes := volume_names(service, number)):
        return _make_valid_hostname(volumes[0], number)  # as release 0.4.0, whose backups store no name
    # The members of a cluster know each other by name.
    return _make_valid_hostname(service.spec.name, number) if is_stable or is_replicated(service.spec.labels) else ""


def record_hostname(service: Service, tasks: Sequence[Task]) -> Service:
    """The service with the host name under which its only replica has run."""
    record = service.data
    if record is None or record.hostname or not _is_single_with_data(service):
        return service
    own = sorted((task for task in tasks if task.slot == 1), key=lambda task: task.meta.created_at)
    name = _hostname_of_last_run(own)
    return replace(service, data=replace(record, hostname=name)) if name else service


def _is_single_with_data(service: Service) -> bool:
    """A service that has neither a file nor a label stays as in Docker."""
    spec = service.spec
    is_managed = bool(volume_policy(spec.labels)) or (service.data is not None and service.data.is_from_file)
    return is_managed and spec.mode.replicated is not None and replicas_of(spec) <= 1 and bool(mounts_of(spec))


def _hostname_of_last_run(tasks: Sequence[Task]) -> str:
    started = [task for task in tasks if may_have_written(task) and not task.spec.container_spec.hostname]
    return (started[-1].hostname or started[-1].status.container_id[:ID_LENGTH]) if started else ""


def _make_valid_hostname(name: str, number: int) -> str:
    return re.sub(r"[^a-z0-9]+", "-", name.lower())[:LENGTH_MAX].strip("-") + f"-{number}"


def with_unique_hostname(view: View, service: Service) -> Service:
    """For a new service. A renamed one keeps its host name, so the next one with its former name needs another."""
    record = service.data
    if record is None or not _is_single_with_data(service):
        return service
    name, places = hostname_of_next_task(service, 1, ()), {mount.place for mount in record.mounts}
    for other in view.all(Service):
        has_other_data = other.data is not None and places.isdisjoint(mount.place for mount in other.data.mounts)
        if has_other_data and hostname_of_next_task(other, 1, ()) == name:
            return replace(service, data=replace(record, hostname=f"{name}-{service.id[:4]}"))
    return service
