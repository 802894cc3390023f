"""The protections that a service's tasks were deployed behind: access control of routes, and private addresses. Pure.

A protection that is added, or removed without another change, applies to all tasks at once. One that is removed along
with a new task template stays while a task of the old template can get requests, because that program may rely on it.

A task has the labels of its creation. `Service.relabelings` records the later changes that have applied to it.
"""

from collections.abc import Iterable, Mapping, Sequence

from msgspec.structs import replace

from api.rules.labels import httplabels, publishing
from api.types.labelstate import Relabeling
from api.types.objects import Service, Task, TaskState
from manager.spec.specequal import specs_equal


def earlier_labels(service: Service, tasks: Iterable[Task]) -> list[dict[str, str]]:
    """The last labels of each other template that still has tasks, or gets new ones while a canary waits."""
    earlier = []
    if service.canary is not None and service.canary.promoted_spec is not None:
        earlier.append(_protection_labels(service.canary.promoted_spec.labels))
    recorded = _recorded_labels_by_task(service)
    for task in filter(_may_serve, tasks):
        labels = recorded.get(task.id, _protection_labels(task.labels))
        if labels and labels not in earlier and not _is_current(task, service):
            earlier.append(labels)
    return earlier


def record_relabelings(before: Service, after: Service, tasks: Sequence[Task]) -> Service:
    """`after`, the result of a user's change of `before`, with the relabelings of its tasks."""
    known = _recorded_labels_by_task(before)
    promoted = before.canary.promoted_spec if before.canary is not None else None
    groups: dict[tuple[tuple[str, str], ...], list[str]] = {}
    for task in filter(_may_serve, tasks):
        # The labels of a spec apply to the tasks of its template. Others keep the last labels of their own template.
        if specs_equal(task.spec, after.spec.task_template):
            labels = _protection_labels(after.spec.labels)
        elif _is_current(task, before):
            labels = _protection_labels(before.spec.labels)
        elif promoted is not None and specs_equal(task.spec, promoted.task_template):
            labels = _protection_labels(promoted.labels)
        else:
            labels = known.get(task.id, _protection_labels(task.labels))
        # Only what differs from the labels of the task needs to be stored.
        if labels != _protection_labels(task.labels):
            groups.setdefault(tuple(sorted(labels.items())), []).append(task.id)
    return replace(after, relabelings=[Relabeling(task_ids=ids, labels=dict(key)) for key, ids in groups.items()])


def published_addresses(service: Service, tasks: Sequence[Task]) -> dict[int, str]:
    """As `publishing.values_by_port`, with the addresses that earlier tasks still need."""
    addresses = publishing.values_by_port(service.spec.labels)
    for labels in earlier_labels(service, tasks):
        for number, value in publishing.values_by_port(labels).items():
            opened = number not in addresses or publishing.is_everywhere(addresses[number])
            # The more private address wins: any address over all interfaces, and loopback over any other.
            if opened or (publishing.is_loopback(value) and not publishing.is_loopback(addresses[number])):
                addresses[number] = value
    # An update can also publish a private port of the tasks under another number.
    private = _private_targets(service, tasks)
    if not private or service.endpoint is None:
        return addresses
    for port in service.endpoint.ports:
        if (port.protocol, port.target_port) in private:
            addresses.setdefault(port.published_port, private[port.protocol, port.target_port])
    return addresses


def _private_targets(service: Service, tasks: Iterable[Task]) -> dict[tuple[str, int], str]:
    """By protocol and port in the container, the addresses of ports that earlier tasks had only on such addresses."""
    recorded, targets = _recorded_labels_by_task(service), {}
    for task in filter(_may_serve, tasks):
        private = publishing.values_by_port(recorded.get(task.id, task.labels))
        if not private or task.endpoint is None or _is_current(task, service):
            continue
        public = {
            (port.protocol, port.target_port) for port in task.endpoint.ports if port.published_port not in private
        }
        for port in task.endpoint.ports:
            if (port.protocol, port.target_port) not in public:
                targets[port.protocol, port.target_port] = private[port.published_port]
    return targets


def _recorded_labels_by_task(service: Service) -> dict[str, dict[str, str]]:
    return {task_id: entry.labels for entry in service.relabelings for task_id in entry.task_ids}


def _protection_labels(labels: Mapping[str, str]) -> dict[str, str]:
    """Those that describe a protection. Without access control, the labels of routes describe none."""
    is_protected = any(route.policy.controls_access for route in httplabels.routes(labels))
    prefixes = (publishing.PREFIX, httplabels.PREFIX) if is_protected else (publishing.PREFIX,)
    return {name: value for name, value in labels.items() if name.startswith(prefixes)}


def _may_serve(task: Task) -> bool:
    return task.desired_state <= TaskState.RUNNING and not task.status.state.terminal


def _is_current(task: Task, service: Service) -> bool:
    return task.spec_version == service.spec_version or specs_equal(task.spec, service.spec.task_template)
