"""Two instances of one server that write to the same data on a node, as after a rename or a scaling with `docker`
commands. Many programs support that, so sharing is reported only if nothing shows that the user has meant it. Pure."""

from __future__ import annotations

from collections.abc import Iterator, Sequence
from typing import Final

from api.types.labels import SCALE, SCHEDULE
from api.types.lease import is_exclusive
from api.types.mountsharing import have_own_data, is_same_program, place_of, repository_of, written_data
from api.types.objects import Service, Task, TaskState
from api.types.overview import Problem
from api.types.stacks import ONE_OFF_LABEL
from api.types.volumelocations import SHARE_LABEL
from api.wire import httplabels
from base.clock import NS
from manager.data.writers import Use, last_deployed, may_share, uses_of, were_deployed_together
from manager.labels.volumelabels import is_protected
from manager.spec.checks import as_warning, service_problem
from manager.store.view import View

TOGETHER_NS: Final = 2 * NS
"""Services that were created within this time come from one file."""
WHY: Final = "two servers on the same files corrupt a database"


def writer_problems(view: View) -> Iterator[Problem]:
    groups: dict[tuple[str, Use], dict[str, list[Task]]] = {}
    writers = {service.id: service for service in view.all(Service) if _keeps_writing(service)}
    # A web application's replicas and workers share its data, also while it has no task on their node.
    uploads = {
        place_of(mount)
        for service in writers.values()
        if httplabels.HOST in service.spec.labels
        for mount in written_data(service.spec.task_template.container_spec.mounts)
    }
    for service in writers.values():
        for task in view.tasks_of_service(service.id):
            if task.status.state is TaskState.RUNNING and task.wanted and not task.unreachable:
                for use in uses_of(task):
                    groups.setdefault((task.node_id, use), {}).setdefault(service.id, []).append(task)
    for (node_id, use), tasks in groups.items():
        services = [writers[service_id] for service_id in tasks]
        services.sort(key=lambda service: service.meta.created_at)
        if use.place in uploads or any(httplabels.HOST in service.spec.labels for service in services):
            continue
        where = f"{use.shown} on {view.node_name(node_id)}"
        for position, service in enumerate(services):
            if not may_share(service):
                yield from _of_replicas(view, service, tasks[service.id], where)
                own = uses_of(tasks[service.id][0])
                earlier = [old for old in services[:position] if not have_own_data(own, uses_of(tasks[old.id][0]))]
                yield from _of_services(view, service, earlier, where)


def _keeps_writing(service: Service) -> bool:
    spec = service.spec
    if spec.mode.replicated is None or SCHEDULE in spec.labels or ONE_OFF_LABEL in spec.labels:
        return False
    return bool(written_data(spec.task_template.container_spec.mounts))


def _of_replicas(view: View, service: Service, tasks: Sequence[Task], where: str) -> Iterator[Problem]:
    name, slots = service.spec.name, {task.slot for task in tasks}
    if len(slots) < 2 or SCALE in service.spec.labels or not _was_single(view, service):
        return
    yield service_problem(
        "two-writers",
        service,
        f"Several replicas of {name} write to {where}",
        f"it was deployed with one replica, and {WHY}",
        f"docker service scale {name}=1. {_consent(name)}",
        part="replicas",
    )


def _was_single(view: View, service: Service) -> bool:
    """Whether Shoal looks after its data, and knows it as a service with one replica."""
    for spec in last_deployed(view, service):
        if spec.name == service.spec.name:
            return spec.mode.replicated is not None and spec.mode.replicated.replicas in (None, 1)
    created = sorted(slot.created_at for slot in service.slots.values())
    return _is_guarded(service) and len(created) > 1 and created[0] != created[1]


def _of_services(view: View, service: Service, earlier: Sequence[Service], where: str) -> Iterator[Problem]:
    name = service.spec.name
    for other in earlier:
        template, other_template = service.spec.task_template, other.spec.task_template
        is_same = is_same_program(template, other_template)
        # A rename may come with a new flag.
        has_same_image = repository_of(template) == repository_of(other_template)
        is_similar = has_same_image and _is_guarded(service) and _is_guarded(other)
        if may_share(other) or not (is_same or is_similar) or _are_of_one_file(view, service, other):
            continue
        problem = service_problem(
            "two-writers",
            service,
            f"{other.spec.name} and {name} both write to {where}",
            f"they run the same {'program' if is_same else 'image'}, and {WHY}",
            f"after a rename, remove the old service: docker service rm {other.spec.name}. {_consent(name)}",
            part=other.id,
        )
        # Variables often give the services of one image different roles.
        is_copy = template.container_spec.env == other_template.container_spec.env
        is_fault = is_same and (is_copy or _is_guarded(service) or _is_guarded(other))
        yield problem if is_fault else as_warning(problem)


def _are_of_one_file(view: View, service: Service, other: Service) -> bool:
    if abs(service.meta.created_at - other.meta.created_at) < TOGETHER_NS:
        return True
    return were_deployed_together(view, service, other)


def _is_guarded(service: Service) -> bool:
    return is_protected(service.spec.labels) or is_exclusive(service.spec.labels)


def _consent(name: str) -> str:
    return f"If the program supports several writers: docker service update -d --label-add {SHARE_LABEL}=true {name}"
