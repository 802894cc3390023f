"""Which other task on this node must exit before a task may start. Pure.

The managers cannot decide this alone. They count the tasks of a down node as stopped, so a node that comes back gets
"stop the old task" and "start the new task" together. They also see an unhealthy task as failed while its container is
still stopping, and they forget a removed service at once.

Data is protected by its volume or path, not by the name of a service: a renamed service is another service on the same
data.
"""

from collections.abc import Iterable
from itertools import product
from pathlib import PurePosixPath
from typing import Final

import msgspec

from api.types.mountsharing import TIME_ZONE_FILES, place_of, places_overlap, shared_mount, written_data
from api.types.objects import Task
from api.types.swarm import Mount

STOP_WAIT_S: Final = 60.0
"""How long a task waits for a stopping predecessor with which it shares nothing."""


class Use(msgspec.Struct, frozen=True):
    """A service's use of a volume or a path."""

    service_id: str
    place: str
    writes: bool

    def covers(self, other: Use) -> bool:
        """To have shared a directory says nothing about its parent, and to have read it nothing about two writers."""
        if self.service_id != other.service_id or (other.writes and not self.writes):
            return False
        return PurePosixPath(other.place).is_relative_to(self.place)


class LocalTask(msgspec.Struct, frozen=True):
    """A task whose container runs on this node, or may still start."""

    task: Task
    mounts: list[Mount]
    """With templates expanded. Once its links are resolved, a path is also there as a mount of its real name."""
    started: bool
    stopping_since: float | None = None
    """Monotonic seconds; None while the task is meant to run."""
    shared_with: frozenset[Use] = frozenset()
    """How other tasks have used its data while both were meant to run."""

    @property
    def is_active(self) -> bool:
        return self.started and self.stopping_since is None


class Hold(msgspec.Struct, frozen=True):
    reason: str
    until: float | None = None
    """Monotonic seconds; None if there is no time limit."""


def why_blocked(new: LocalTask, others: Iterable[LocalTask], now: float) -> Hold | None:
    """Why `new` must not start yet; None if it may. `others`: at least those of its service, and those with data."""
    for old in others:
        hold = _hold_in_slot(new, old) if _is_same_slot(new.task, old.task) else _hold_for_data(new, old)
        if hold is not None and (hold.until is None or now < hold.until):
            return hold
    return None


def _is_same_slot(one: Task, other: Task) -> bool:
    return (one.service_id, one.slot) == (other.service_id, other.slot)


def _hold_in_slot(new: LocalTask, old: LocalTask) -> Hold | None:
    reason = f"waiting for task {old.task.id} to stop"
    if old.stopping_since is None:
        # The request to stop it is delayed until the load balancers have dropped it. Only started tasks count, and
        # those do not wait here, so two tasks cannot wait for each other.
        return Hold(reason) if new.task.stop_first and old.started and not new.started else None
    shared = shared_mount(new.mounts, old.mounts)
    if shared is not None:
        return _hold_for_mount(old, shared)
    if new.task.host_ports and old.task.host_ports:
        return Hold(f"{reason}: both publish ports on this node")
    return Hold(reason, until=old.stopping_since + STOP_WAIT_S)


def _hold_for_data(new: LocalTask, old: LocalTask) -> Hold | None:
    """For a task of another slot or service."""
    if old.stopping_since is None:
        return None
    for names in _group_by_target(new.mounts):
        for written in _group_by_target(written_data(old.mounts)):
            shared = shared_mount(names, written)
            if shared is None or place_of(written[0]) in TIME_ZONE_FILES:
                continue
            # If the user runs these two side by side on this data, their programs support that. A web server must not
            # stay down while a worker on the same volume finishes a long job.
            uses = _shared_uses(new.task.service_id, names, written)
            if not any(known.covers(use) for known in old.shared_with for use in uses):
                return _hold_for_mount(old, shared)
    return None


def _group_by_target(mounts: Iterable[Mount]) -> Iterable[list[Mount]]:
    """Each mount under all its names. Sharing may have been noted before a link was resolved, so one name is enough."""
    names: dict[str, list[Mount]] = {}
    for mount in mounts:
        names.setdefault(mount.target, []).append(mount)
    return names.values()


def _hold_for_mount(old: LocalTask, mount: Mount) -> Hold:
    kind = "volume" if mount.type == "volume" else "path"
    return Hold(f"waiting for task {old.task.id} to stop: both use the {kind} {mount.source}")


def shared_uses(one: LocalTask, other: LocalTask) -> set[Use]:
    """How `one` uses the data of `other`, if the two are meant to run at once. The old and the new task of a slot do
    not count: they overlap only during a `start-first` update."""
    if not (one.is_active and other.is_active) or _is_same_slot(one.task, other.task):
        return set()
    return _shared_uses(one.task.service_id, one.mounts, other.mounts)


def _shared_uses(service_id: str, mounts: list[Mount], others: list[Mount]) -> set[Use]:
    """Of the data that a service's `mounts` have in common with `others`."""
    uses = set()
    for mount, other in product(mounts, others):
        if shared_mount([mount], [other]) is None:
            continue
        # A volume is the same by its name, whatever options each spec gives it.
        if mount.type == "volume" and mount.source == other.source:
            uses.add(Use(service_id, mount.source, writes=not mount.read_only))
        if places_overlap(place_of(mount), place_of(other)):
            inner = max(place_of(mount), place_of(other), key=len)
            uses.add(Use(service_id, inner, writes=not mount.read_only))
    return uses
