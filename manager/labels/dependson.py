"""Start order: services that depend on others (`shoal.after`). Pure."""

from collections.abc import Mapping
from typing import Final, NamedTuple

from api.errors import InvalidArgument
from api.types.labels import AFTER, DEPENDS_ON, STACK_LABEL

COMPLETED: Final = "completed"
"""After a name and a colon: the tasks of that service have to exit with 0, as those of a job."""


class Dependency(NamedTuple):
    name: str
    condition: str

    @property
    def completed(self) -> bool:
        return self.condition == COMPLETED


def parse_dependencies(labels: Mapping[str, str]) -> list[Dependency]:
    return _parse_dependencies(labels.get(AFTER, ""))


def is_from_depends_on(labels: Mapping[str, str], dependency: Dependency) -> bool:
    """Whether `shoal deploy` has derived the entry from a Compose file. Otherwise the user has written it."""
    return dependency in _parse_dependencies(labels.get(DEPENDS_ON, ""))


def _parse_dependencies(value: str) -> list[Dependency]:
    entries = (entry.partition(":") for entry in value.split(",") if entry.strip())
    return [Dependency(name.strip(), condition.strip()) for name, _, condition in entries]


def check_order(own_name: str, labels: Mapping[str, str]) -> None:
    """Raises InvalidArgument for an empty list, an unknown condition, and a service that would wait for itself."""
    if AFTER not in labels:
        return
    stack, dependencies = labels.get(STACK_LABEL, ""), parse_dependencies(labels)
    if not dependencies or not all(dependency.name for dependency in dependencies):
        raise InvalidArgument(f"label {AFTER} names no service (example: db,cache)")
    for name, condition in dependencies:
        if condition not in ("", COMPLETED):
            raise InvalidArgument(f"label {AFTER}: unknown condition {condition!r}. Example: db,migrate:{COMPLETED}")
        if own_name in (name, f"{stack}_{name}"):
            raise InvalidArgument(f"label {AFTER}: service {own_name} would wait for itself")
