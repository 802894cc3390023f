"""How nodes run the tasks of a stack that has had a certificate. Pure."""

from collections.abc import Iterable
from typing import Final

from msgspec.structs import replace

from api.types.labels import STACK_LABEL
from api.types.objects import Task
from api.types.swarm import ContainerSpec
from manager.store.view import View

_WITH_RAW_SOCKETS: Final = frozenset({"ALL", "NET_ADMIN", "NET_RAW"})
"""Each needs a grant, and a task that adds one keeps NET_RAW."""


def _normalize(capabilities: Iterable[str]) -> set[str]:
    return {name.upper().removeprefix("CAP_") for name in capabilities}


def added_capabilities(container: ContainerSpec) -> set[str]:
    return _normalize(container.capability_add)


def lacks_confinement(task: Task, dropped: Iterable[str]) -> bool:
    """Whether the task has NET_RAW although its spec does not add it. `dropped`: by its container."""
    is_added = added_capabilities(task.spec.container_spec) & _WITH_RAW_SOCKETS
    return not is_added and not _normalize(dropped) & {"ALL", "NET_RAW"}


def confine_task(view: View, task: Task) -> Task:
    """Without NET_RAW: all stacks share a node's bridges, where forged ARP packets would take another one's traffic.

    The service's spec stays as it is, so that an administrator and the client do not replace each other's tasks.
    """
    container, stack = task.spec.container_spec, task.labels.get(STACK_LABEL, "")
    if not view.confining_patterns(stack):
        return task
    if added_capabilities(container) & _WITH_RAW_SOCKETS:
        return task
    container = replace(container, capability_drop=[*container.capability_drop, "NET_RAW"])
    return replace(task, spec=replace(task.spec, container_spec=container))
