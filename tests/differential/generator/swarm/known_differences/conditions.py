"""Conditions for the accepted differences of swarms; see also those for one host. Pure."""

import re
from typing import Any

from tests.differential.compare import Difference
from tests.differential.generator.known_differences.conditions import enclosing, on_values, values
from tests.differential.generator.known_differences.entry import Condition

_SERVICE = re.compile(r"end\.json/(?:tasks|services|containers|sees)/gen\d+(-w\d+|-k)")


def anywhere(pattern: str) -> Condition:
    """The commands so far, one on each line, have this."""
    return Condition(lambda found: re.search(pattern, "\n".join(found.commands)))


def of_service(pattern: str) -> Condition:
    """As `anywhere`, in the commands on the service (or stack) that differs and on the node."""

    def check(found: Difference) -> bool:
        named = _SERVICE.match(found.place)
        own = rf"\$N{named[1]}(\b|_)|^docker node " if named else ""
        return (
            re.search(pattern, "\n".join(command for command in found.commands if re.search(own, command))) is not None
        )

    return Condition(check)


def _documents(found: Difference) -> list[dict[str, Any]]:
    return list(found.path[0][1:]) if found.path else [{}, {}]


def _task(found: Difference) -> list[dict[str, Any]]:
    """Both versions of the task of `tasks/SLOT/INDEX/…`."""
    return list(found.path[3][1:]) if len(found.path) > 3 else [{}, {}]


def task_has(field: str, pattern: str) -> Condition:
    """In both swarms, this field of the task that differs matches."""
    return Condition(lambda found: all(re.fullmatch(pattern, str(task.get(field))) for task in _task(found)))


@Condition
def named_service_does_not_run(found: Difference) -> bool:
    """The service in shoald's DNS response has no running task in dockerd's swarm."""
    names = re.findall(r"<(\S+) on ", found.shoald)
    tasks = _documents(found)[1].get("tasks", {})
    return not any(
        task["State"] == "running"
        for slot, slot_tasks in tasks.items()
        if slot.rpartition(".")[0] in names
        for task in slot_tasks
    )


@Condition
def service_does_not_run(found: Difference) -> bool:
    """The service of `services/NAME/…` has no running task in dockerd's swarm."""
    name = found.place.split("/")[2]
    tasks = _documents(found)[1].get("tasks", {})
    return not any(
        task["State"] == "running"
        for slot, slot_tasks in tasks.items()
        if slot.rpartition(".")[0] == name
        for task in slot_tasks
    )


@on_values
def lacks_only_the_host_name(found: Difference) -> bool:
    ours, theirs = values(found)
    return bool(ours and theirs) and theirs[:-1] == ours


@on_values
def same_label_preferences(found: Difference) -> bool:
    """The placements are equal but for spreads over anything else than labels."""

    def spreads(placement: dict[str, Any] | None) -> list[Any]:
        return [
            preference for preference in (placement or {}).get("Preferences") or () if ".labels." in str(preference)
        ]

    ours, theirs = enclosing(found, "Placement")
    return ours is not None and spreads(ours) == spreads(theirs)


@on_values
def listed_twice(found: Difference) -> bool:
    ours, theirs = values(found)
    return bool(ours) and theirs == ours * 2


@on_values
def differ_in_ingress(found: Difference) -> bool:
    """The task's networks are the same but for the routing mesh's."""
    ours, theirs = ([name for name in value if name != "ingress"] for value in values(found))
    return ours == theirs


@Condition
def network_is_unused(found: Difference) -> bool:
    """No container is on the network of `networks/NAME`."""
    name = found.place.rpartition("/")[2]
    containers = _documents(found)[1].get("containers", {}).values()
    return not any(name in container.get("NetworkSettings", {}).get("Networks", ()) for container in containers)


@on_values
def newest_tasks_alike(found: Difference) -> bool:
    """The slots differ in their history: the newest task is in the same state, and as wanted, in both."""
    ours, theirs = ((value[-1].get("State"), value[-1].get("wanted")) for value in values(found))
    return ours == theirs


@on_values
def slot_has_two_containers(found: Difference) -> bool:
    """One swarm's container is the old task's and the other's the new task's, so the slot has both."""
    slot = found.place.split("/")[2]
    slots = [document.get("tasks", {}).get(slot, ()) for document in _documents(found)]
    return any(sum(task["State"] in ("running", "starting") for task in tasks) > 1 for tasks in slots)
