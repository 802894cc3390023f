"""Which tasks write to the same data on a node, as far as their specs show. Pure."""

from __future__ import annotations

import contextlib
import posixpath
from collections.abc import Iterable, Iterator
from typing import Final, NamedTuple

from msgspec.structs import replace

from api.errors import InvalidArgument
from api.types.labels import STACK_LABEL
from api.types.lease import is_exclusive
from api.types.mountsharing import (
    have_own_data,
    is_local_volume,
    is_same_program,
    place_of,
    written_data,
    written_directories,
)
from api.types.objects import Service, SlotStatus, Task, TaskState
from api.types.stacks import Result, StackRevision
from api.types.swarm import ServiceSpec
from api.types.volumelocations import SHARE_LABEL
from api.wire import templates
from base.clock import NS
from manager.store.view import View

_FIRST_TASK_NS: Final = NS
"""A slot and its first task are created within this time."""


class Use(NamedTuple):
    """Two instances of one server have all of this in common."""

    place: str
    subpath: str
    target: str

    @property
    def shown(self) -> str:
        return f"directory {self.place}" if self.place.startswith("/") else f"volume {self.place}"


def uses_of(task: Task) -> set[Use]:
    """The local volumes and the directories to which it writes."""
    mounts = task.spec.container_spec.mounts
    found = set()
    for mount in [*filter(is_local_volume, written_data(mounts)), *written_directories(mounts)]:
        subpath = mount.volume_options.subpath if mount.volume_options is not None else ""
        with contextlib.suppress(InvalidArgument):  # the node rejects such a task
            known = templates.of_task(task, hostname="", architecture="", os="")
            place = place_of(replace(mount, source=templates.expand(mount.source, known, "mount")))
            found.add(Use(place, subpath, posixpath.normpath(mount.target)))
    return found


def may_share(service: Service) -> bool:
    return service.spec.labels.get(SHARE_LABEL) == "true"


def exclusive_rivals(view: View, service: Service, task: Task) -> list[tuple[Task, Use]]:
    """For a pending task with `shoal.exclusive`: the tasks beside which it would be a second writer. They are the other
    replicas, also those that have no node yet, and the same server under another name."""
    if not is_exclusive(task.labels) or may_share(service) or not uses_of(task):
        return []
    rivals = []
    # Replicas are one server, even if an update changes the target. A further volume per replica does not show that the
    # shared data is harmless, because `shoal deploy` makes one for each `VOLUME` of the image.
    for other in _rival_replicas(view, service, task):
        places = {(use.place, use.subpath) for use in uses_of(other)}
        if shared := [use for use in _uses_beside(task, other) if (use.place, use.subpath) in places]:
            rivals.append((other, min(shared)))
    for other in _tasks_under_other_names(view, service, task):
        uses, theirs = _uses_beside(task, other), uses_of(other)
        if uses & theirs and not have_own_data(uses, theirs):
            rivals.append((other, min(uses & theirs)))
    return rivals


def _uses_beside(task: Task, other: Task) -> set[Use]:
    """What it would write to on the other task's node, because a volume's name can contain the node's ID."""
    return uses_of(replace(task, node_id=other.node_id))


def slots_that_share_a_node(tasks: Iterable[Task]) -> set[int]:
    """Of the tasks of one service. They need not share data yet: an update that adds a mount must not stop one."""
    slots_by_node: dict[str, set[int]] = {}
    for task in tasks:
        if task.wanted and task.node_id:
            slots_by_node.setdefault(task.node_id, set()).add(task.slot)
    return {number for numbers in slots_by_node.values() if len(numbers) > 1 for number in numbers}


def _rival_replicas(view: View, service: Service, task: Task) -> Iterator[Task]:
    tasks, slots = view.tasks_of_service(service.id), service.slots
    if slots_that_share_a_node(tasks) or any(slot.has_shared_node for slot in slots.values()):
        return  # the service depends on sharing
    has_data = any(slot.home for slot in slots.values())
    for other in tasks:
        if other.slot == task.slot or other.desired_state > TaskState.RUNNING:
            continue
        own, theirs = slots.get(task.slot), slots.get(other.slot)
        if not other.node_id and (not has_data or _began_at_one_home(own, theirs)):
            continue  # the first replicas of a service may share a node, as in Docker
        if not _shared_before_upgrade(own, theirs, other.node_id):
            yield other


def _began_at_one_home(own: SlotStatus | None, theirs: SlotStatus | None) -> bool:
    """The slots of a service that was renamed or created again get their home from the existing volume."""
    if own is None or theirs is None or not own.home or not _is_at_first_home(own):
        return False
    return (own.created_at, own.home, own.home_since) == (theirs.created_at, theirs.home, theirs.home_since)


def _is_at_first_home(slot: SlotStatus) -> bool:
    return slot.home_since < slot.created_at + _FIRST_TASK_NS


def _tasks_under_other_names(view: View, service: Service, task: Task) -> Iterator[Task]:
    """A task that restarts may return to its home, so that two services which run together stay available."""
    own = service.slots.get(task.slot)
    homes = set()
    if any(earlier.status.ran_at for earlier in view.tasks_of_slot(service.id, task.slot)):
        # They differ if its volumes have moved, together with those of their other users.
        homes = {task.home, own.home if own is not None else ""}
    for other_service in view.all(Service):
        if other_service.id == service.id or not _is_other_name(view, service, other_service):
            continue
        for other in view.tasks_of_service(other_service.id):
            # Services that were created together, and got no node yet, may share one as in Docker.
            if other.desired_state > TaskState.RUNNING or not other.node_id or other.node_id in homes:
                continue
            if not _shared_before_upgrade(own, other_service.slots.get(other.slot), other.node_id):
                yield other


def _shared_before_upgrade(own: SlotStatus | None, theirs: SlotStatus | None, their_node: str) -> bool:
    """Release 0.3.1 let such tasks share their data, and no task shows that after scaling down. Equal homes show it,
    unless a slot has moved: it may have come to the node while the other one was waiting or scaled away."""
    if own is None or theirs is None or not own.home or own.home != theirs.home or their_node not in ("", own.home):
        return False
    if own.upgraded or theirs.upgraded:
        return False
    return _is_at_first_home(own) and _is_at_first_home(theirs)


def _is_other_name(view: View, service: Service, other: Service) -> bool:
    if not is_exclusive(other.spec.labels) or may_share(other):
        return False
    if not is_same_program(service.spec.task_template, other.spec.task_template):
        return False
    return not were_deployed_together(view, service, other)


def were_deployed_together(view: View, service: Service, other: Service) -> bool:
    """`shoal deploy` leaves no second writer that the file does not ask for."""
    return {service.spec.name, other.spec.name} <= {spec.name for spec in last_deployed(view, service)}


def last_deployed(view: View, service: Service) -> list[ServiceSpec]:
    """The specs of the last `shoal deploy` of its stack."""
    stack = service.spec.labels.get(STACK_LABEL)
    revisions = [
        revision
        for revision in view.all(StackRevision)
        if revision.stack == stack and revision.result not in (Result.FOUND, Result.REVERTED)
    ]
    return max(revisions, key=lambda revision: revision.number).services if revisions else []
