"""When the own repository of a service is checked, and what is known about damage. Pure.

The site's backup checks the site's repository (`manager.site.schedule`).
"""

from collections.abc import Iterator
from typing import Final

from api.types.labelstate import BackupStatus
from api.types.objects import Node, Service
from api.types.site import CHECK_HINT
from base.clock import NS
from manager.labels.volumelabels import BackupPolicy
from manager.store.view import View
from manager.volumes.targets import is_ready

CHECK_RETRY_NS: Final = 3600 * NS
DAMAGE_RETRY_NS: Final = 24 * 3600 * NS
"""Damage does not heal, and storage providers charge for each download."""
WEEK_NS: Final = 7 * 24 * 3600 * NS
AT_ONCE: Final = 1
"""As `BackupStatus.checked_at`: the next check is due."""
REPAIR: Final = (
    "If a file is lost, run restic repair index (before restic 0.16, rebuild-index). If its content is damaged, back "
    "up to a new repository, and keep the old one"
)


def check_time(view: View, service: Service, number: int, status: BackupStatus, policy: BackupPolicy) -> int | None:
    """When the slot's next check is due."""
    if not status.snapshot:
        return None
    last = status.checked_at or status.since
    if policy.check is not None:
        due = policy.check.next(last)
    elif not is_ready(view.get(Node, service.slots[number].home)):
        return None  # that is a fault of its own
    elif policy.repository and (status.check_error or _is_checker(view, service, number, status)):
        due = last + WEEK_NS
    else:
        return None
    if not status.check_error:
        return due
    return min(due, status.checked_at + (DAMAGE_RETRY_NS if status.damaged else CHECK_RETRY_NS))


def _is_checker(view: View, service: Service, number: int, status: BackupStatus) -> bool:
    """A check reads a share of the whole repository, so one of its users is enough."""
    site = view.site_backup()
    if site is not None and site.settings.repository_id == status.repository_id:
        return False
    users = [(name, slot) for name, slot, other in _iter_users(view, status) if other.snapshot]
    return min(users, default=None) == (service.spec.name, number)


def _iter_users(view: View, status: BackupStatus) -> Iterator[tuple[str, int, BackupStatus]]:
    for service in view.all(Service):
        for number, slot in service.slots.items():
            other = slot.backup
            if other is None or slot.removed_at:
                continue
            if (other.repository, other.repository_id) == (status.repository, status.repository_id):
                yield service.spec.name, number, other


def describe_damage(view: View, status: BackupStatus) -> str:
    """What the last check has found in the slot's repository, with the repair; empty unless it is damaged."""
    site = view.site_backup()
    if site is not None and site.damaged and site.settings.repository_id == status.repository_id:
        return f"{site.check_error}. Hint: {CHECK_HINT}"
    for name, _, other in _iter_users(view, status):
        if other.damaged:
            return f"{other.check_error}. {REPAIR}. The check is repeated daily, and after shoal volume backup {name}"
    return ""
