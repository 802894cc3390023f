"""Cuts an assignments message into parts within the RPC's size limit. Pure.

A node takes the parts of a message together: a complete assignment is complete or absent.
"""

from collections.abc import Iterator

import msgspec

from api.types.dataplane import OverlayService
from api.types.dispatch import AssignmentsMessage
from api.types.objects import Task
from api.types.secret import Dependency

PART_BYTES = 1_000_000
"""A part grows until it passes this size. A message may have 4 MiB. The store's transaction limit of 1.5 MB bounds a
single item, and `networks.ROUTES_BYTES_MAX` what is derived for a service."""


def split_message(message: AssignmentsMessage, part_bytes: int = PART_BYTES) -> Iterator[AssignmentsMessage]:
    """A small message itself; otherwise its parts, all but the last marked `more`."""
    task_runs = _group_by_size(message.update_tasks, part_bytes)
    service_runs = _group_by_size(message.update_services, part_bytes)
    dependency_runs = _group_by_size(message.update_dependencies, part_bytes)
    if len(task_runs) + len(service_runs) + len(dependency_runs) <= 1:
        yield message
        return
    empty = AssignmentsMessage(complete=message.complete, sequence=message.sequence, index=message.index, more=True)
    yield msgspec.structs.replace(message, update_tasks=[], update_services=[], update_dependencies=[], more=True)
    for tasks in task_runs:
        yield msgspec.structs.replace(empty, update_tasks=tasks)
    for services in service_runs:
        yield msgspec.structs.replace(empty, update_services=services)
    for dependencies in dependency_runs:
        yield msgspec.structs.replace(empty, update_dependencies=dependencies)
    yield msgspec.structs.replace(empty, more=False)


def _group_by_size[T: (Task, OverlayService, Dependency)](items: list[T], part_bytes: int) -> list[list[T]]:
    runs: list[list[T]] = []
    remaining = 0
    for item in items:
        if remaining <= 0:
            runs.append([])
            remaining = part_bytes
        runs[-1].append(item)
        remaining -= len(msgspec.msgpack.encode(item))
    return runs
