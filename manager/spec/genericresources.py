"""Generic resources of a node, during the placement of tasks. Pure but for its own state."""

from collections import Counter
from collections.abc import Iterable

from api.types.genericresource import GenericResource, counted_resource, named_resource


class GenericResourcePool:
    """The free resources. Tasks ask for names, or for a number of a kind. If the node has named resources of the kind,
    they get names for a number, too."""

    def __init__(self, offered: Iterable[GenericResource] = ()) -> None:
        self._counts: Counter[str] = Counter()
        self._names: dict[str, list[str]] = {}
        for resource in offered:
            if resource.named_resource_spec is not None:
                self._names.setdefault(resource.named_resource_spec.kind, []).append(resource.named_resource_spec.value)
            elif resource.discrete_resource_spec is not None:
                self._counts[resource.discrete_resource_spec.kind] += resource.discrete_resource_spec.value

    def has(self, wanted: Iterable[GenericResource]) -> bool:
        wanted = list(wanted)
        free = self._names_left_after(wanted)
        return free is not None and all(
            count <= max(self._counts[kind], len(free.get(kind, ()))) for kind, count in _count_by_kind(wanted).items()
        )

    def _names_left_after(self, wanted: Iterable[GenericResource]) -> dict[str, list[str]] | None:
        """The names that are left beside those asked for; None if the node lacks one of these."""
        left = {kind: list(names) for kind, names in self._names.items()}
        for resource in wanted:
            if (requested := resource.named_resource_spec) is not None:
                if requested.value not in left.get(requested.kind, ()):
                    return None
                left[requested.kind].remove(requested.value)
        return left

    def choose(self, wanted: Iterable[GenericResource]) -> list[GenericResource]:
        """Resources for a task's reservations, which must be available; `mark_assigned` still has to follow."""
        wanted = list(wanted)
        chosen = [resource for resource in wanted if resource.named_resource_spec is not None]
        free = self._names_left_after(wanted) or {}
        for kind, count in _count_by_kind(wanted).items():
            if kind in free:
                chosen += [named_resource(kind, name) for name in free[kind][:count]]
            else:
                chosen.append(counted_resource(kind, count))
        return chosen

    def mark_assigned(self, assigned: Iterable[GenericResource]) -> None:
        """Give the resources to a task. Resources no longer offered by the node are passed over."""
        for resource in assigned:
            if resource.named_resource_spec is not None:
                names = self._names.get(resource.named_resource_spec.kind, [])
                if resource.named_resource_spec.value in names:
                    names.remove(resource.named_resource_spec.value)
            elif resource.discrete_resource_spec is not None:
                self._counts[resource.discrete_resource_spec.kind] -= resource.discrete_resource_spec.value


def _count_by_kind(wanted: Iterable[GenericResource]) -> Counter[str]:
    counts: Counter[str] = Counter()
    for resource in wanted:
        if resource.discrete_resource_spec is not None:
            counts[resource.discrete_resource_spec.kind] += resource.discrete_resource_spec.value
    return counts
