"""What a stack's certificate needs to act inside a task. Pure."""

from collections.abc import Sequence

from msgspec.structs import replace

from api.rules.access.grants import EXEC, Need
from api.types.objects import Service, Task
from api.types.swarm import Mount, ServiceSpec
from manager.access.stack.fields import needs_of
from manager.access.stack.ownership import Ownership, mounts_of, stack_of
from manager.access.stack.specs import needs_of_tasks, specs_of_tasks


def service_of(owner: Ownership, task: Task) -> Service:
    """Raises Forbidden unless the task and its service are both of the scope's stacks. An administrator may have given
    the service another stack's label since the task began."""
    owner.require_stack(stack_of(task.labels))
    service = owner.view.get(Service, task.service_id)
    if service is None:
        raise owner.scope.refusal("a task whose service has been removed")
    owner.require_stack(stack_of(service.spec.labels))
    return service


def list_specs(owner: Ownership, service: Service, tasks: Sequence[Task]) -> list[ServiceSpec]:
    """The present one first. Each of `tasks` counts with its own spec, because one that is being stopped still runs."""
    own = [replace(service.spec, task_template=task.spec, labels=task.labels) for task in tasks]
    return [service.spec, *own, *specs_of_tasks(owner, service)]


def needs_of_commands(owner: Ownership, specs: Sequence[ServiceSpec]) -> list[Need]:
    """`specs`: from `list_specs`. A command can do all that a new version of the service could, such as serving its
    host name. So it needs the same grants as a change."""
    needs = [*needs_of(owner, specs[0]), *needs_of_tasks(owner, specs[1:])]
    return [Need(EXEC), *(need._replace(is_running=True) for need in needs)]


def list_volume_mounts(specs: Sequence[ServiceSpec]) -> list[Mount]:
    """Those for which the nodes may have a volume with other options than the spec has."""
    return [mount for spec in specs for mount in mounts_of(spec) if mount.source and mount.type != "bind"]
