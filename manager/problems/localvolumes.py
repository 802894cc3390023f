"""Tasks whose data is on their node's own disk, and those that have left it behind. Pure."""

from __future__ import annotations

from collections.abc import Iterable, Iterator
from typing import Final, NamedTuple

from msgspec.structs import replace

from api.types.labels import VOLUMES
from api.types.mountsharing import writable_local_volumes
from api.types.objects import Task, TaskState
from base.clock import NS
from manager.labels.definitions import MOVE
from manager.store.view import View

EXPECTED_MOVE_NS: Final = 60 * 60 * NS
"""For this long, a move is reported although the service's `shoal.volumes` label allowed it."""


class Move(NamedTuple):
    """A task has started without the volumes of an earlier task of its slot."""

    task: Task
    from_node: str
    volumes: list[str]
    earlier_nodes: list[str]
    """The nodes on which the slot had these volumes before `from_node`, the latest first."""


def local_volumes(task: Task) -> list[str]:
    """The named volumes on the task's node that its successor would need, the read-only ones too."""
    return writable_local_volumes(replace(mount, read_only=False) for mount in task.spec.container_spec.mounts)


def services_with_data(view: View, node_id: str) -> list[str]:
    """The names of the replicated services whose local volumes are on this node."""
    found = set()
    for task in view.tasks_on_node(node_id):
        if _can_move(task) and local_volumes(task):
            slot = view.tasks_of_slot(task.service_id, task.slot, task.node_id)
            newest = max(slot, key=lambda each: each.meta.created_at)
            if not _takes_volumes_along(newest) or newest.home in ("", node_id):
                found.add(task.service_name)
    return sorted(found)


def _takes_volumes_along(task: Task) -> bool:
    return task.labels.get(VOLUMES) == MOVE or bool(task.volumes)


def moves(tasks: Iterable[Task], *, labelled: bool, now: int | None = None) -> Iterator[Move]:
    """At most one for each slot of a service, as far as the task history goes back.

    Args:
        labelled: the service has the label `shoal.volumes` now. Its user knows of the risk, so only a recent move that
            happened in spite of the label counts.
        now: None to count such a move whatever its age.
    """
    slots: dict[int, list[Task]] = {}
    for task in tasks:
        if _can_move(task) and task.status.ran_at and task.spec.container_spec.mounts:
            slots.setdefault(task.slot, []).append(task)
    for _, slot in sorted(slots.items()):
        newest, *earlier = sorted(slot, key=lambda task: task.meta.created_at, reverse=True)
        if _takes_volumes_along(newest) and newest.home == newest.node_id:
            continue  # the volumes came along
        if labelled:
            recent = now is None or now - newest.meta.created_at < EXPECTED_MOVE_NS
            earlier = earlier[:1] if recent and VOLUMES in newest.labels else []
        volumes = local_volumes(newest)
        left_by_node: dict[str, list[str]] = {}
        for before in earlier:
            left = [name for name in local_volumes(before) if name in volumes]
            if left and before.node_id != newest.node_id:
                left_by_node.setdefault(before.node_id, left)
        if left_by_node:
            from_node, *earlier_nodes = left_by_node
            yield Move(newest, from_node, left_by_node[from_node], earlier_nodes)


def _can_move(task: Task) -> bool:
    """A global service's task belongs to its node, and a job's task has no successor that needs its data."""
    return task.slot > 0 and task.job_iteration is None and task.desired_state is not TaskState.REMOVE
