"""One deployment of a stack at a time. Pure.

An expired lock stays its holder's until another one takes it, so an election or a clock jump alone ends no deployment.
"""

from typing import Final

from msgspec.structs import replace

from api.errors import Conflict
from api.types.stacks import LOCK_S, StackLock
from base.clock import NS, rfc3339nano
from manager.store.view import View

ABANDONED_NS: Final = 3600 * NS


def find_live_lock(view: View, stack: str, now: int) -> StackLock | None:
    lock = view.get(StackLock, stack)
    if lock is not None and lock.is_live(now):
        return lock
    return None


def find_client_lock(view: View, stack: str, now: int) -> StackLock | None:
    """The leader's own lock keeps nobody waiting: a new deployment or a rollback takes over from it at once."""
    lock = find_live_lock(view, stack, now)
    return None if lock is None or lock.is_leaders else lock


def refuse_if_locked(view: View, stack: str, now: int) -> None:
    if (lock := find_client_lock(view, stack, now)) is not None:
        raise Conflict(f"{lock.holder} has been deploying {stack} since {rfc3339nano(lock.since)[:19]}Z")


def acquire_lock(view: View, stack: str, token: str, holder: str, now: int) -> StackLock:
    """Raises Conflict while another deployment has the lock."""
    old = view.get(StackLock, stack)
    if old is not None and old.token == token:
        return renew_lock(view, stack, token, now)
    refuse_if_locked(view, stack, now)
    lock = StackLock(id=stack, token=token, holder=holder, since=now, expires_at=now + LOCK_S * NS)
    return lock if old is None else replace(lock, meta=old.meta)


def renew_lock(view: View, stack: str, token: str, now: int) -> StackLock:
    """Raises Conflict if the lock is no longer this token's."""
    lock = view.get(StackLock, stack)
    if lock is None or lock.token != token:
        successor = "another deployment" if lock is None else lock.holder
        raise Conflict(f"this deployment's lock on {stack} has expired, and {successor} has taken over")
    return replace(lock, expires_at=now + LOCK_S * NS)


def find_abandoned(view: View, now: int) -> list[StackLock]:
    return [lock for lock in view.all(StackLock) if lock.expires_at < now - ABANDONED_NS]
