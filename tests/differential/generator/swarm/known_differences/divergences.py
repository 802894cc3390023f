"""Moments at which the two swarms treat a service differently on purpose, each with its reason. Pure.

Such a moment shows in many places later. So it is recognised by what a command did in both swarms, and excuses later
differences of this service alone, except in the settings of containers whose tasks have the same template. A command
that changes a service whose tasks already differ in a listed way is such a moment, too.
"""

import json
import re
from collections.abc import Callable, Iterable, Iterator
from dataclasses import dataclass
from typing import Any

from tests.differential import normalize
from tests.differential.compare import Difference
from tests.differential.generator.swarm.known_differences.values import is_unlisted
from tests.differential.generator.swarm.settling import BUSY, Rows

Snapshot = tuple[Rows, Rows]
"""The services of a sequence and their tasks, at rest."""


@dataclass(frozen=True)
class Change:
    """What a command did to a service in one swarm."""

    before: dict[str, Any]
    after: dict[str, Any]
    old: Rows
    """The tasks that were there before, in their present state."""
    new: Rows

    @property
    def slots(self) -> int:
        """So many slots got new tasks."""
        return len(_slots(self.new))

    @property
    def failed(self) -> int:
        """So many new tasks have ended without an order."""
        return sum(task["Status"]["State"] in ("failed", "rejected", "complete") for task in self.new)

    @property
    def starts_first(self) -> bool:
        """Whether the update, or its rollback, may have the order `start-first`."""
        specs = self.before["Spec"], self.after["Spec"], self.after.get("PreviousSpec") or {}
        configs = (spec.get(key) or {} for spec in specs for key in ("UpdateConfig", "RollbackConfig"))
        return any(config.get("Order") == "start-first" for config in configs)

    @property
    def state(self) -> str:
        return _state(self.after)

    def changed(self, *path: str) -> bool:
        """Whether this part of the spec is another now."""
        old, new = self.before["Spec"], self.after["Spec"]
        for key in path:
            old, new = (old or {}).get(key), (new or {}).get(key)
        return bool(old != new)


_OF_TASKS = r"end\.json/(tasks|containers|sees|services/[^/]*/update)/.*|.* ?(ps|ls|services|logs|inspect)\.(out|err)"
"""All but specs and the responses to changes."""
_OF_SPECS = r"(end\.json/services|service inspect\.json)/.*"
_FROM_TEMPLATE = re.compile(
    r"end\.json/(containers/[^/]*/(Path|Args|Mounts|HostConfig/(?!PortBindings|NetworkMode)|"
    r"Config/(?!Hostname|Env|Labels|ExposedPorts))|sees/[^/]*/(files|process/(?!hostname))).*"
)
"""What a container gets from its task's template, whichever its slot and its ports."""


@dataclass(frozen=True)
class Consequences:
    """What may differ in a service after a divergence. It counts only for the service in which `seen` was true."""

    reason: str
    specs: bool = False
    """The service's specs may differ, too."""

    def covers(self, found: Difference, *, same_template: bool) -> bool:
        """`same_template`: the service's running tasks all have one template in both swarms."""
        if same_template and _FROM_TEMPLATE.fullmatch(found.place):
            return False
        return bool(re.fullmatch(_OF_TASKS, found.place) or (self.specs and re.fullmatch(_OF_SPECS, found.place)))


@dataclass(frozen=True)
class Divergence:
    """`seen` is given shoald's change and dockerd's. `follows` has the reason, and the places that may differ then."""

    seen: Callable[[Change, Change], bool]
    follows: Consequences


def _state(service: dict[str, Any]) -> str:
    return str((service.get("UpdateStatus") or {}).get("State", ""))


def _same_spec_again(ours: Change, theirs: Change) -> bool:
    forgotten = [side.after.get("PreviousSpec") == side.after["Spec"] for side in (ours, theirs)]
    return _state(ours.before) in BUSY and not ours.changed() and forgotten == [False, True]


def _failure_noticed_later(ours: Change, theirs: Change) -> bool:
    if ours.state != theirs.state or not ours.slots:
        return False
    if ours.state.startswith("rollback") and not ours.changed():  # the update went back by itself
        return len(ours.new) < len(theirs.new)
    return ours.state in ("paused", "rollback_paused") and ours.slots < theirs.slots


def _ports_beside_placement(ours: Change, theirs: Change) -> bool:
    both = theirs.changed("EndpointSpec") and theirs.changed("TaskTemplate", "Placement")
    return both and ours.slots > 0 and not theirs.slots


def _nothing_new_in_tasks(ours: Change, theirs: Change) -> bool:
    return theirs.changed("TaskTemplate") and _replaced_by_dockerd_alone(ours, theirs)


def _mesh_alone(ours: Change, theirs: Change) -> bool:
    own = [
        [port for port in _ports(service) if port.get("PublishMode") == "host"] for service in (ours.before, ours.after)
    ]
    same = own[0] == own[1] and bool(_wanted(ours.old))
    return theirs.changed("EndpointSpec") and same and _replaced_by_dockerd_alone(ours, theirs)


def _ports(service: dict[str, Any]) -> Rows:
    return (service["Spec"].get("EndpointSpec") or {}).get("Ports") or []


def _replaced_by_dockerd_alone(ours: Change, theirs: Change) -> bool:
    """Although the template of the tasks means the same as before."""
    old, new = (_bare(service["Spec"].get("TaskTemplate")) for service in (theirs.before, theirs.after))
    return old == new and theirs.slots > 0 and not ours.slots


def _waits_for_nobody(ours: Change, theirs: Change) -> bool:
    def held(tasks: Rows) -> set[int]:
        return _slots(_wanted(tasks, "ready")) & _slots(filter(is_unlisted, tasks))

    return bool(held(theirs.old + theirs.new)) and not held(ours.old + ours.new)


def _unproven(ours: Change, theirs: Change) -> bool:
    return ours.starts_first and ours.failed > 0 and len(_wanted(ours.old)) > len(_wanted(theirs.old))


def _job_without_end(ours: Change, theirs: Change) -> bool:
    failures = [sum(task["Status"]["State"] in ("failed", "rejected") for task in side.new) for side in (ours, theirs)]
    return "JobStatus" in ours.after and 0 < failures[0] < failures[1]


def _back_to_what_fails(ours: Change, theirs: Change) -> bool:
    return (ours.state, theirs.state) == ("rollback_paused", "rollback_completed") and not _wanted(
        theirs.old + theirs.new
    )


def _wanted(tasks: Rows, state: str = "running") -> Rows:
    return [task for task in tasks if task["DesiredState"] == state]


def _bare(value: Any) -> Any:
    """Without fields that are empty or 0: the docker CLI writes some of these out."""
    if not isinstance(value, dict):
        return value
    return {key: inner for key, item in value.items() if (inner := _bare(item))}


_STANDING = re.compile(r"end\.json/(tasks/[^/]*(/\d+/(State|wanted))?|services/[^/]*/update/State)")
GOES_ON = Consequences("a command goes on from tasks that differ on purpose")
"""For a service that was `apart` before a command changed it."""
DIVERGENCES = (
    Divergence(
        _same_spec_again,
        Consequences("the same spec again leaves an update as it is; dockerd forgets the version before", specs=True),
    ),
    Divergence(
        _failure_noticed_later,
        Consequences("a failing update ends before its next task; dockerd may begin more before it has noticed"),
    ),
    Divergence(_nothing_new_in_tasks, Consequences("an update that changes nothing in a task replaces none")),
    Divergence(_mesh_alone, Consequences("tasks stay when only the routing mesh or the endpoint's mode changes")),
    Divergence(
        _unproven,
        Consequences("with start-first, what serves stays until the new task has proven itself"),
    ),
    Divergence(
        _job_without_end,
        Consequences("a job gives up after as many failures as its policy allows; dockerd goes on without end"),
    ),
    Divergence(
        _waits_for_nobody,
        Consequences("no task waits for the end of another that never had a node; dockerd's does, for a minute"),
    ),
    Divergence(
        _back_to_what_fails,
        Consequences("a rollback of a service whose tasks have all given up is watched, too"),
    ),
    Divergence(
        _ports_beside_placement,
        Consequences("new ports are served; dockerd keeps the old tasks if their placement changes, too"),
    ),
)


def diverged_services(
    ours: tuple[Snapshot, Snapshot], theirs: tuple[Snapshot, Snapshot]
) -> Iterator[tuple[str, Consequences]]:
    """The names of services that a command has parted, with the entries. Of each swarm: before and after."""
    others = _changes(*theirs)
    for name, change in _changes(*ours).items():
        yield from (
            (name, divergence.follows)
            for divergence in DIVERGENCES
            if name in others and divergence.seen(change, others[name])
        )


def changed_services(ours: tuple[Snapshot, Snapshot], theirs: tuple[Snapshot, Snapshot]) -> set[str]:
    """The names of services that a command has given new tasks or another spec, in either swarm."""
    return {
        name for side in (ours, theirs) for name, change in _changes(*side).items() if change.new or change.changed()
    }


def apart(service: str, found: Iterable[Difference], listed: Callable[[Difference], object]) -> bool:
    """Whether the service has other tasks in each swarm, or another state of its update, for listed reasons alone.
    Other words for the same state don't count."""
    own = [difference for difference in found if _names(difference, service)]
    return any(_STANDING.fullmatch(difference.place) for difference in own) and all(map(listed, own))


def _names(found: Difference, service: str) -> bool:
    """Whether the difference is of this service. A response of the DNS to an alias names the service in its value."""
    answers = f" {found.shoald} {found.dockerd}" if "/dns/" in found.place else ""
    return bool(re.search(rf"[/.<]{re.escape(service)}\b", found.place + answers))


def follows(found: Difference, service: str, entry: Consequences, *now: Snapshot) -> bool:
    """Whether the difference may follow from the parting of a service. Texts of lists may not name their services.
    `now`: both swarms at present."""
    templates = [
        _bare(task.get("Spec"))
        for services, tasks in now
        for candidate in services
        if candidate["Spec"]["Name"] == service
        for task in tasks
        if task["ServiceID"] == candidate["ID"] and task["Status"]["State"] in ("starting", "running")
    ]
    same = bool(templates) and all(_comparable(template) == _comparable(templates[0]) for template in templates)
    return entry.covers(found, same_template=same) and (_names(found, service) or not found.place.startswith("end."))


def _comparable(template: Any) -> str:
    """Each swarm has its own IDs for networks, secrets and configs."""
    return normalize.text(json.dumps(template, sort_keys=True))


def _changes(before: Snapshot, after: Snapshot) -> dict[str, Change]:
    services, known = {service["ID"]: service for service in before[0]}, {task["ID"] for task in before[1]}

    def change(service: dict[str, Any]) -> Change:
        tasks = [task for task in after[1] if task["ServiceID"] == service["ID"]]
        new = [task for task in tasks if task["ID"] not in known]
        return Change(services[service["ID"]], service, [task for task in tasks if task["ID"] in known], new)

    return {service["Spec"]["Name"]: change(service) for service in after[0] if service["ID"] in services}


def _slots(tasks: Iterable[dict[str, Any]]) -> set[int]:
    return {task.get("Slot", 0) for task in tasks}
