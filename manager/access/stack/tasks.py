"""How nodes run the tasks of a stack that has had a certificate. Pure."""

from __future__ import annotations

from msgspec.structs import replace

from api.types.labels import STACK_LABEL
from api.types.objects import Task
from api.types.swarm import ContainerSpec
from manager.store.view import View


def added_capabilities(container: ContainerSpec) -> set[str]:
    return {name.upper().removeprefix("CAP_") for name in container.capability_add}


def confine_task(view: View, task: Task) -> Task:
    """Without NET_RAW: all stacks share a node's bridges, where forged ARP packets would take another one's traffic.

    The service's spec stays as it is, so that an administrator and the client do not replace each other's tasks.
    """
    container, stack = task.spec.container_spec, task.labels.get(STACK_LABEL, "")
    if not view.confining_patterns(stack):
        return task
    if added_capabilities(container) & {"ALL", "NET_ADMIN", "NET_RAW"}:  # each needs a grant
        return task
    container = replace(container, capability_drop=[*container.capability_drop, "NET_RAW"])
    return replace(task, spec=replace(task.spec, container_spec=container))
