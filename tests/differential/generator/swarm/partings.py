"""Moments at which the two swarms treat a service differently on purpose, each with its reason. Pure.

Such a moment shows in many places later. So it is recognised by what a command did in both swarms, and excuses later
differences of this service alone.
"""

from __future__ import annotations

import re
from collections.abc import Callable, Iterable, Iterator
from dataclasses import dataclass
from typing import Any

from tests.differential.compare import Difference
from tests.differential.generator.entry import Meant
from tests.differential.generator.swarm.meant import unlisted
from tests.differential.generator.swarm.settling import BUSY, Rows

Snapshot = tuple[Rows, Rows]
"""The services of a sequence and their tasks, at rest."""


@dataclass(frozen=True)
class Change:
    """What a command did to a service in one swarm."""

    before: dict[str, Any]
    after: dict[str, Any]
    slots: int
    """So many slots got new tasks."""
    tasks: int
    """So many new tasks are there."""
    wanted: bool
    """The service has a task that shall run."""
    held: bool
    """A task may not start yet, in a slot whose earlier task was given up before it had a node."""

    @property
    def state(self) -> str:
        return _state(self.after)

    def changed(self, *path: str) -> bool:
        """Whether this part of the spec is another now."""
        old, new = self.before["Spec"], self.after["Spec"]
        for key in path:
            old, new = (old or {}).get(key), (new or {}).get(key)
        return bool(old != new)


@dataclass(frozen=True)
class Parting:
    """`seen` is given shoald's change and dockerd's. `follows` has the reason, and the places that may differ then."""

    seen: Callable[[Change, Change], bool]
    follows: Meant


def _state(service: dict[str, Any]) -> str:
    return str((service.get("UpdateStatus") or {}).get("State", ""))


def _same_spec_again(ours: Change, theirs: Change) -> bool:
    forgotten = [each.after.get("PreviousSpec") == each.after["Spec"] for each in (ours, theirs)]
    return _state(ours.before) in BUSY and not ours.changed() and forgotten == [False, True]


def _failure_noticed_later(ours: Change, theirs: Change) -> bool:
    if ours.state != theirs.state or not ours.slots:
        return False
    if ours.state.startswith("rollback") and not ours.changed():  # the update went back by itself
        return ours.tasks < theirs.tasks
    return ours.state in ("paused", "rollback_paused") and ours.slots < theirs.slots


def _ports_beside_placement(ours: Change, theirs: Change) -> bool:
    both = theirs.changed("EndpointSpec") and theirs.changed("TaskTemplate", "Placement")
    return both and ours.slots > 0 and not theirs.slots


def _nothing_new_in_tasks(ours: Change, theirs: Change) -> bool:
    old, new = (_bare(each["Spec"].get("TaskTemplate")) for each in (theirs.before, theirs.after))
    return old == new and theirs.changed("TaskTemplate") and theirs.slots > 0 and not ours.slots


def _waits_for_nobody(ours: Change, theirs: Change) -> bool:
    return theirs.held and not ours.held


def _back_to_what_fails(ours: Change, theirs: Change) -> bool:
    return (ours.state, theirs.state) == ("rollback_paused", "rollback_completed") and not theirs.wanted


def _bare(value: Any) -> Any:
    """Without fields that are empty or 0: the docker CLI writes some of these out."""
    if not isinstance(value, dict):
        return value
    return {key: inner for key, each in value.items() if (inner := _bare(each))}


_OF_TASKS = r"end\.json/(tasks|containers|sees|services/[^/]*/update)/.*|.* ?(ps|ls|services|logs|inspect)\.(out|err)"
"""All but specs and the answers to changes."""
_STANDING = re.compile(r"end\.json/(tasks/[^/]*(/\d+/(State|wanted))?|services/[^/]*/update/State)")
GOES_ON = Meant(_OF_TASKS, "a command goes on from tasks that differ on purpose")
"""For a service that was `apart` before a command `moved` it."""
PARTINGS = (
    Parting(
        _same_spec_again,
        Meant(
            rf"{_OF_TASKS}|(end\.json/services|service inspect\.json)/.*",
            "the same spec again leaves an update as it is; dockerd forgets the version before",
        ),
    ),
    Parting(
        _failure_noticed_later,
        Meant(_OF_TASKS, "a failing update ends before its next task; dockerd may begin more before it has noticed"),
    ),
    Parting(_nothing_new_in_tasks, Meant(_OF_TASKS, "an update that changes nothing in a task replaces none")),
    Parting(
        _waits_for_nobody,
        Meant(_OF_TASKS, "no task waits for the end of another that never had a node; dockerd's does, for a minute"),
    ),
    Parting(
        _back_to_what_fails, Meant(_OF_TASKS, "a rollback of a service whose tasks have all given up is watched, too")
    ),
    Parting(
        _ports_beside_placement,
        Meant(_OF_TASKS, "new ports are served; dockerd keeps the old tasks if their placement changes, too"),
    ),
)


def parted(ours: tuple[Snapshot, Snapshot], theirs: tuple[Snapshot, Snapshot]) -> Iterator[tuple[str, Meant]]:
    """The names of services that a command has parted, with the entries. Of each swarm: before and after."""
    others = _changes(*theirs)
    for name, change in _changes(*ours).items():
        yield from ((name, each.follows) for each in PARTINGS if name in others and each.seen(change, others[name]))


def moved(ours: tuple[Snapshot, Snapshot], theirs: tuple[Snapshot, Snapshot]) -> set[str]:
    """The names of services that a command has given new tasks or another spec, in either swarm."""
    return {
        name for each in (ours, theirs) for name, change in _changes(*each).items() if change.tasks or change.changed()
    }


def apart(service: str, found: Iterable[Difference], listed: Callable[[Difference], object]) -> bool:
    """Whether the service has other tasks in each swarm, or another state of its update, for listed reasons alone.
    Other words for the same state don't count."""
    own = [each for each in found if _names(each, service)]
    return any(_STANDING.fullmatch(each.place) for each in own) and all(map(listed, own))


def _names(found: Difference, service: str) -> bool:
    return bool(re.search(rf"[/.]{re.escape(service)}\b", found.place))


def follows(found: Difference, service: str, entry: Meant) -> bool:
    """Whether the difference may follow from the parting of a service. Texts of lists may not name their services."""
    return entry.covers(found) and (_names(found, service) or not found.place.startswith("end."))


def _changes(before: Snapshot, after: Snapshot) -> dict[str, Change]:
    services, known = {each["ID"]: each for each in before[0]}, {task["ID"] for task in before[1]}

    def change(service: dict[str, Any]) -> Change:
        tasks = [task for task in after[1] if task["ServiceID"] == service["ID"]]
        new = [task for task in tasks if task["ID"] not in known]
        wanted = any(task["DesiredState"] == "running" for task in tasks)
        held = _slots(task for task in tasks if task["DesiredState"] == "ready") & _slots(filter(unlisted, tasks))
        return Change(services[service["ID"]], service, len(_slots(new)), len(new), wanted, bool(held))

    return {each["Spec"]["Name"]: change(each) for each in after[0] if each["ID"] in services}


def _slots(tasks: Iterable[dict[str, Any]]) -> set[int]:
    return {task.get("Slot", 0) for task in tasks}
