"""One member of a replicated service is backed up. Its slot is the only one with a `BackupStatus`. Pure."""

from collections.abc import Collection
from typing import Final

from msgspec.structs import replace

from api.types.objects import Node, Service
from manager.replication import members
from manager.store.view import View

NO_MEMBER: Final = "no member serves, so none is known to have the present data"


def find_current_members(view: View, service: Service) -> Collection[int]:
    """The slots that are known to have the present data: those that serve, or that have served until the stop."""
    tasks = view.tasks_of_service(service.id)
    if not service.stopped_at:
        return members.find_serving(tasks, view.by_id(Node))
    newest = {task.slot: task for task in sorted(tasks, key=lambda task: task.meta.created_at)}
    return [slot for slot, task in newest.items() if task.was_stopped and task.status.ran_at and not task.unreachable]


def find_holder(service: Service) -> int | None:
    """Returns the slot that is backed up. Several have a status if the service has just got the label."""
    statuses = [(slot.backup.taken_at, number) for number, slot in service.slots.items() if slot.backup is not None]
    return max(statuses)[1] if statuses else None


def choose_member(service: Service, serving: Collection[int]) -> int | None:
    """Returns the slot for the next backup; None if no member serves. One that does not may have outdated data, and
    its snapshot would be the newest. The choice changes rarely, because each member has its own series of snapshots."""
    candidates = sorted(number for number in serving if number in service.slots and service.slots[number].home)
    holder = find_holder(service)
    if holder in candidates:
        return holder
    return candidates[0] if candidates else None


def hand_over(service: Service, member: int) -> Service:
    """Returns the service with its status in this slot alone."""
    holder = find_holder(service)
    status = service.slots[holder].backup if holder is not None else None
    slots = {
        number: replace(slot, backup=status if number == member else None) for number, slot in service.slots.items()
    }
    return service if slots == service.slots else replace(service, slots=slots)
