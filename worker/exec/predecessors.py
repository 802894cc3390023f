"""Which other task on this node must exit before a task may start. Pure.

The managers cannot decide this alone. They count the tasks of a down node as stopped, so a node that comes back gets
"stop the old task" and "start the new task" together. They also see an unhealthy task as failed while its container is
still stopping, and they forget a removed service at once.
"""

from __future__ import annotations

from collections.abc import Collection
from typing import Final

import msgspec

from api.types.mountsharing import shared_mount
from api.types.objects import Task, TaskState
from api.types.swarm import Mount

STOP_WAIT_S: Final = 60.0
"""How long a task waits for a stopping predecessor with which it shares nothing."""


class LocalTask(msgspec.Struct, frozen=True):
    """A task whose container runs on this node, or may still start."""

    task: Task
    mounts: list[Mount]
    """With templates expanded."""
    started: bool
    stopping_since: float | None = None
    """Monotonic seconds; None while the task is meant to run."""


class Hold(msgspec.Struct, frozen=True):
    reason: str
    until: float | None = None
    """Monotonic seconds; None if there is no time limit."""


def hold_for(new: LocalTask, others: Collection[LocalTask], now: float) -> Hold | None:
    """Why `new` must not start yet; None if it may. `others`: the other tasks with the same service name."""
    for old in [each for each in others if each.stopping_since is not None or each.task.slot == new.task.slot]:
        if (hold := _hold(new, old, others)) is not None and (hold.until is None or now < hold.until):
            return hold
    return None


def _hold(new: LocalTask, old: LocalTask, others: Collection[LocalTask]) -> Hold | None:
    same_slot = (old.task.service_id, old.task.slot) == (new.task.service_id, new.task.slot)
    reason = f"waiting for task {old.task.id} to stop"
    if old.stopping_since is None:
        # The request to stop it is delayed until the load balancers have dropped it. Only started tasks count, and
        # those do not wait here, so two tasks cannot wait for each other.
        return Hold(reason) if same_slot and new.task.stop_first and old.started and not new.started else None
    shared = shared_mount(new.mounts, old.mounts)
    if shared is not None and (same_slot or _takes_over(new, old, others)):
        return Hold(f"{reason}: both use the {'volume' if shared.type == 'volume' else 'path'} {shared.source}")
    if not same_slot:
        return None
    if new.task.host_ports and old.task.host_ports:
        return Hold(f"{reason}: both publish ports on this node")
    return Hold(reason, until=old.stopping_since + STOP_WAIT_S)


def _takes_over(new: LocalTask, old: LocalTask, others: Collection[LocalTask]) -> bool:
    """Whether `new` replaces a task of another slot: the service was removed or scaled down, and then created or
    scaled up again. If a running replica uses the same data, the service supports concurrent writers."""
    running = (other for other in others if other.started and other.stopping_since is None)
    concurrent = any(shared_mount(new.mounts, other.mounts) is not None for other in running)
    return old.task.desired_state >= TaskState.REMOVE and not concurrent
