"""The secrets and configs for a node: those needed at its tasks' starts, for as long as these may start. Pure.

A secret or config never changes, so a node gets each once.
"""

from collections.abc import Iterable, Mapping

from api.rules.labels import secretenv
from api.types.objects import Task, TaskState
from api.types.secret import Dependency, DependencySpec
from manager.store.view import View


def find_needed_dependencies(tasks: Iterable[Task], view: View) -> dict[str, Dependency]:
    """By id, without secrets and configs removed from the swarm: a task with such a dependency fails."""
    needed: dict[str, Dependency] = {}
    for task in tasks:
        container = task.spec.container_spec
        if not container.has_dependencies:
            continue
        if task.desired_state > TaskState.RUNNING or task.status.state.terminal:
            continue
        for secret in container.secrets:
            _add_dependency(needed, view.get_dependency("secret", secret.secret_id))
        for config in container.configs:
            _add_dependency(needed, view.get_dependency("config", config.config_id))
        for name in container.secret_env.values():
            if (named := view.dependency_named("secret", name)) is not None:
                needed[secretenv.ID_PREFIX + named.id] = named
    return needed


def _add_dependency(needed: dict[str, Dependency], dependency: Dependency | None) -> None:
    if dependency is not None:
        needed[dependency.id] = dependency


def diff_dependencies(sent: Iterable[str], now: Mapping[str, Dependency]) -> tuple[list[Dependency], list[str]]:
    """(secrets and configs to send, ids to remove). Nodes have no use for labels."""
    update = [
        Dependency(
            id=key,
            spec=DependencySpec(
                name=dependency.spec.name, data=dependency.spec.data, templating=dependency.spec.templating
            ),
        )
        for key, dependency in now.items()
        if key not in sent
    ]
    return update, [key for key in sent if key not in now]
