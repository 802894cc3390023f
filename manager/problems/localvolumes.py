"""Tasks whose data is on their node's own disk, and those that have left it behind. Pure."""

from collections.abc import Iterable, Iterator, Sequence
from typing import Final, NamedTuple

from msgspec.structs import replace

from api.rules.wording.hints import advise_label
from api.types.labels import DEPLOYED_BY, STACK_LABEL, VOLUMES
from api.types.mountsharing import writable_local_volumes
from api.types.objects import Service, Task, TaskState
from api.types.overview import Problem
from base.clock import NS
from base.hostsocket import DOCKER
from manager.data.unprotected import reports_left_volumes
from manager.labels.definitions import MOVE, is_replicated, stays_with_data
from manager.spec.checks import as_warning, service_problem
from manager.store.view import View

EXPECTED_MOVE_NS: Final = 60 * 60 * NS
"""For this long, a move is reported although the service's `shoal.volumes` label allowed it."""


class Move(NamedTuple):
    """A slot's task has started without data that other nodes have."""

    slot: int
    node_id: str
    volumes: list[str]
    from_nodes: list[str]
    """The one with the oldest data first."""
    is_fault: bool


def local_volumes(task: Task) -> list[str]:
    """The named volumes on the task's node that its successor would need, the read-only ones too."""
    return writable_local_volumes(replace(mount, read_only=False) for mount in task.spec.container_spec.mounts)


def services_with_data(view: View, node_id: str) -> list[str]:
    """The names of the replicated services whose local volumes are on this node."""
    with_data = set()
    for task in view.tasks_on_node(node_id):
        if _can_move(task) and local_volumes(task):
            slot = view.tasks_of_slot(task.service_id, task.slot, task.node_id)
            newest = max(slot, key=lambda candidate: candidate.meta.created_at)
            if not _takes_volumes_along(newest) or newest.home in ("", node_id):
                with_data.add(task.service_name)
    return sorted(with_data)


def _takes_volumes_along(task: Task) -> bool:
    return task.labels.get(VOLUMES) == MOVE or bool(task.volumes)


def find_moves(service: Service, tasks: Iterable[Task], now: int | None = None) -> Iterator[Move]:
    """At most one for each slot. `now`: None to count a move in spite of the label, whatever its age."""
    reported = set()
    for number, slot in sorted(service.slots.items()):
        if slot.home and not slot.removed_at and reports_left_volumes(service, slot):
            nodes = dict.fromkeys(node_id for nodes in slot.left_volumes.values() for node_id in nodes)
            if nodes:
                reported.add(number)
                yield Move(number, slot.home, list(slot.left_volumes), list(nodes), is_fault=True)
    yield from (move for move in _moves_in_history(service, tasks, now) if move.slot not in reported)


def _moves_in_history(service: Service, tasks: Iterable[Task], now: int | None) -> Iterator[Move]:
    """These need no report from the nodes, and include those of replicas that share a volume's name."""
    if is_replicated(service.spec.labels):
        return  # a member changes its node only to start empty, and its program then copies the data
    # Its user knows of the risk, so only a recent move that happened in spite of the label counts.
    labelled = VOLUMES in service.spec.labels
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
            nodes = list(reversed(left_by_node))
            left = left_by_node[nodes[0]]
            yield Move(newest.slot, newest.node_id, left, nodes, is_fault=_has_lost_data(service, newest, left))


def _has_lost_data(service: Service, task: Task, volumes: Iterable[str]) -> bool:
    """Several replicas usually keep a cache on each node, and the label's value says that the user accepts a move."""
    replicated = service.spec.mode.replicated
    if VOLUMES in service.spec.labels or replicated is None or (replicated.replicas or 1) > 1:
        return False
    return not set(volumes).isdisjoint(writable_local_volumes(task.spec.container_spec.mounts))


def _can_move(task: Task) -> bool:
    """A global service's task belongs to its node, and a job's task has no successor that needs its data."""
    return task.slot > 0 and task.job_iteration is None and task.desired_state is not TaskState.REMOVE


def left_behind_problem(view: View, service: Service, move: Move) -> Problem:
    name = service.spec.name
    old, *later = (view.node_name(node_id) for node_id in move.from_nodes)
    why = f"the data of {', '.join(move.volumes)} stayed on {old}"
    if later:
        why += f", and later data on {', '.join(later)}"
    problem = service_problem(
        "volume-left",
        service,
        f"{name}.{move.slot} moved from {old} to {view.node_name(move.node_id)} without its local volumes",
        why,
        _hint_for_left_behind(service, move, [old, *later]),
        part=f"{move.slot}/{move.from_nodes[0]}",
    )
    return problem if move.is_fault else as_warning(problem)


def _hint_for_left_behind(service: Service, move: Move, nodes: Sequence[str]) -> str:
    name = service.spec.name
    if move.is_fault and stays_with_data(service.spec.labels):
        arguments = f"{name} --slot {move.slot}" if len(service.slots) > 1 else name
        return (
            f"shoal volume adopt {arguments} {nodes[0]} makes that the current data. If the service has the right "
            f"data, run on {' and '.join(nodes)}: {DOCKER} volume rm {' '.join(move.volumes)}"
        )
    hint = (
        "each node's copy has other writes, so compare them. If it needs that data, copy it or run the task on "
        f"{' or '.join(nodes)} again (a constraint does that). Once it runs with the right data, "
        f"{advise_label(service.spec, VOLUMES, 'stay')}: that keeps each task on its present node and ends this report"
    )
    if STACK_LABEL in service.spec.labels and DEPLOYED_BY not in service.spec.labels:
        hint += ". Add the label to the stack's file too"
    return hint
