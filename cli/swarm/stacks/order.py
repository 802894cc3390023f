"""The order in which services start, by their label `shoal.after`. Pure."""

from collections.abc import Collection, Iterable, Mapping

from api.types.labels import AFTER, STACK_LABEL
from api.types.swarm_views import ServiceView


def map_dependencies(services: Iterable[ServiceView]) -> dict[str, set[str]]:
    """By name. As for the managers, a name means a service of the same stack if there is one."""
    labels = {service.spec["Name"]: service.spec.get("Labels") or {} for service in services}
    dependencies = {}
    for name, own in labels.items():
        entries = [entry.partition(":")[0].strip() for entry in own.get(AFTER, "").split(",")]
        in_stack = {entry: f"{own.get(STACK_LABEL, '')}_{entry}" for entry in entries}
        dependencies[name] = {full if full in labels else entry for entry, full in in_stack.items()} & labels.keys()
    return dependencies


def group_for_start(dependencies: Mapping[str, set[str]], chosen: Collection[str]) -> list[list[str]]:
    """The chosen services in groups, each after those that it depends on, also through services that are not chosen.
    Those in or behind a cycle form the last group."""
    remaining, groups = set(dependencies), []
    while remaining:
        ready = {name for name in remaining if remaining.isdisjoint(dependencies[name])} or remaining
        groups.append(sorted(ready.intersection(chosen)))
        remaining = remaining - ready
    return [group for group in groups if group]
