"""When the slots of a service are backed up, and the orders for that. Pure.

The state is in `SlotStatus.backup`, so it follows a slot to another node.
"""

from __future__ import annotations

from collections.abc import Callable, Iterator
from typing import Final

from msgspec.structs import replace

from api.errors import InvalidArgument
from api.types.objects import BackupStatus, Node, Service, SlotStatus, TaskState
from api.types.volumeorders import BackupOrder, Repository, VolumeReport
from api.types.volumesets import Member, Phase, VolumeSet
from api.wire.backups import parse_credentials
from base.clock import NS
from manager.labels import volumelabels as labels
from manager.spec.peers import has_peer_channel
from manager.store.view import View
from manager.volumes.membership import node_name
from manager.volumes.targets import is_ready

RETRY_NS: Final = 10 * 60 * NS
"""After a failure, unless the schedule is due sooner."""
TASK_WAIT_NS: Final = 2 * 60 * NS
"""How long a backup with a command waits for a task that is restarting."""
STACK_LABEL: Final = "com.docker.stack.namespace"


def repository_of(view: View, service: Service) -> Repository:
    """Raises InvalidArgument without the labels, or without their secret."""
    policy = labels.backup_policy(service.spec.labels)
    if policy is None:
        raise InvalidArgument(f"service {service.spec.name} has no label {labels.BACKUP}")
    stack = service.spec.labels.get(STACK_LABEL)
    in_stack = view.dependency_named("secret", f"{stack}_{policy.secret}") if stack else None
    return repository_with(view, policy.repository, in_stack.spec.name if in_stack else policy.secret)


def repository_with(view: View, location: str, secret_name: str) -> Repository:
    """Raises InvalidArgument for a secret that is missing or holds no credentials."""
    secret = view.dependency_named("secret", secret_name)
    if secret is None:
        raise InvalidArgument(f"secret {secret_name} with the backup credentials does not exist")
    parse_credentials(secret.spec.data)
    return Repository(location=location, credentials=secret.spec.data)


def planned(view: View, service: Service, now: int, new_id: Callable[[], str]) -> tuple[Service, int | None]:
    """The service with the backups that are due, and when to look again."""
    try:
        policy = labels.backup_policy(service.spec.labels)
    except InvalidArgument:  # a time zone that this manager lacks; `manager.volumes.problems` reports it
        return service, None
    slots, wakes = dict(service.slots), []
    for number, slot in service.slots.items():
        if policy is None:
            slots[number] = replace(slot, backup=None)
        elif slot.home and not slot.removed_at:
            status = slot.backup or BackupStatus(since=now, started_at=now)
            due = policy.schedule.next(status.started_at)
            if status.error:
                due = min(due, status.failed_at + RETRY_NS)
            if not status.run_id and due <= now:
                status = started(status, slot, now, new_id())
            if status.run_id and (error := _obstacle(view, service, status)):
                status = replace(status, run_id="", error=error, failed_at=now)
            slots[number] = replace(slot, backup=status)
            wakes.append(now + TASK_WAIT_NS if status.run_id else due)
    return (service if slots == service.slots else replace(service, slots=slots)), min(wakes, default=None)


def started(status: BackupStatus, slot: SlotStatus, now: int, run_id: str) -> BackupStatus:
    return replace(status, run_id=run_id, node_id=slot.home, started_at=now, copied_bytes=0, total_bytes=0)


def _obstacle(view: View, service: Service, status: BackupStatus) -> str:
    node, name = view.get(Node, status.node_id), node_name(view, status.node_id)
    if node is None or not is_ready(node):
        return f"node {name} is down"
    if not has_peer_channel(node):
        return f"node {name} runs a release without backups. Upgrade it"
    try:
        repository_of(view, service)
    except InvalidArgument as error:
        return error.message
    return ""


def following_moves(service: Service, new_id: Callable[[], str]) -> Service:
    """A backup whose volumes have moved begins again on their new node."""
    slots = dict(service.slots)
    for number, slot in service.slots.items():
        if slot.backup is not None and slot.backup.run_id and slot.backup.node_id != slot.home:
            slots[number] = replace(slot, backup=started(slot.backup, slot, slot.backup.started_at, new_id()))
    return service if slots == service.slots else replace(service, slots=slots)


def orders(view: View, service: Service, now: int) -> Iterator[tuple[BackupStatus, BackupOrder]]:
    running = {n: slot.backup for n, slot in service.slots.items() if slot.backup is not None and slot.backup.run_id}
    if not running:
        return
    try:
        policy, repository = labels.backup_policy(service.spec.labels), repository_of(view, service)
    except InvalidArgument:
        return  # `planned` records the error
    cluster = view.cluster()
    assert policy is not None
    for number, status in running.items():
        if _in_transit(view, Member(service=service.spec.name, slot=number)):
            continue
        tasks = [task for task in view.tasks_of_slot(service.id, number) if task.node_id == status.node_id]
        task = next((task for task in tasks if task.status.state is TaskState.RUNNING and task.wanted), None)
        if policy.command and task is None and now < status.started_at + TASK_WAIT_NS:
            continue
        order = BackupOrder(
            id=status.run_id,
            name=f"{service.spec.name}.{number}",
            volumes=labels.volume_names(service, number, task.spec if task is not None else None),
            repository=repository,
            owner=cluster.id if cluster is not None else "",
            keep=policy.keep,
            command=policy.command,
            container_id=task.status.container_id if task is not None else "",
            max_freeze_ns=labels.duration_of(service.spec.labels, labels.MAX_FREEZE),
        )
        yield status, order


def _in_transit(view: View, member: Member) -> bool:
    transfers = (each.transfer for each in view.all(VolumeSet) if member in each.members)
    return any(transfer is not None and transfer.phase is not Phase.COPYING for transfer in transfers)


def reported(service: Service, node_id: str, report: VolumeReport, now: int) -> Service:
    for number, slot in service.slots.items():
        status = slot.backup
        if status is None or (status.run_id, status.node_id) != (report.id, node_id):
            continue
        if report.progress is not None:
            status = replace(status, copied_bytes=report.progress.copied_bytes, total_bytes=report.progress.total_bytes)
        else:
            status = replace(status, run_id="", error=report.error, failed_at=now if report.error else 0)
        if report.snapshot:  # also with an error, if only the removal of old snapshots failed
            status = replace(status, snapshot=report.snapshot, taken_at=report.taken_at, freeze_ns=report.freeze_ns)
        return replace(service, slots=service.slots | {number: replace(slot, backup=status)})
    return service
