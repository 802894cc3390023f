"""Which tasks write to the same data on a node, as far as their specs show. Pure."""

from __future__ import annotations

import contextlib
import posixpath
from typing import NamedTuple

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
from manager.store.view import View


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
    replicas, and the same server under another name. A slot may return to a node on which it has run."""
    uses = uses_of(task)
    if not uses or not is_exclusive(task.labels) or may_share(service):
        return []
    known = {earlier.node_id for earlier in view.tasks_of_slot(service.id, task.slot) if earlier.status.ran_at}
    if known:
        known.add(task.home)  # its volumes may have moved, together with those of their other users
    rivals = []
    for other_service in view.all(Service):
        if other_service.id != service.id and not _is_other_name(view, service, other_service):
            continue
        for other in view.tasks_of_service(other_service.id):
            is_predecessor = (other.service_id, other.slot) == (task.service_id, task.slot)
            # Tasks that were created together, and got no node yet, may share one as in Docker.
            if is_predecessor or not other.node_id or other.node_id in known or other.desired_state > TaskState.RUNNING:
                continue
            if _ran_there_before_upgrade(
                other.node_id, service.slots.get(task.slot), other_service.slots.get(other.slot)
            ):
                continue
            theirs = uses_of(other)
            if uses & theirs and (other.service_id == service.id or not have_own_data(uses, theirs)):
                rivals.append((other, min(uses & theirs)))
    replicas = {(other.node_id, other.slot) for other, _ in rivals if other.service_id == service.id}
    shares_already = len({node_id for node_id, _ in replicas}) < len(replicas)
    if shares_already or _has_shared_its_node(service, task.slot):
        return [(other, use) for other, use in rivals if other.service_id != service.id]
    return rivals


def _ran_there_before_upgrade(node_id: str, *slots: SlotStatus | None) -> bool:
    """Release 0.3.1 let such tasks share their data, and no task shows that after scaling down."""
    return all(slot is not None and slot.home == node_id and not slot.upgraded for slot in slots)


def _has_shared_its_node(service: Service, number: int) -> bool:
    """Whether the slot has come to its node together with another one. The same node alone does not show that they
    have met, because a slot that was scaled away keeps its home."""
    own = service.slots.get(number)
    if own is None or not own.home:
        return False
    return sum(slot.home == own.home and slot.home_since == own.home_since for slot in service.slots.values()) > 1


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
