"""Finding an object by a user's reference, and lists by filters. Pure reads of a view.

`ref` is tried as an id, then as a name, then as a unique prefix of an id.
"""

from collections.abc import Callable, Iterable, Mapping, Sequence
from typing import Protocol

from api.errors import InvalidArgument, NotFound
from api.types.objects import Node, NodeState, Service, Task, TaskState
from api.wire.filters import has_label
from base.ids import with_prefix
from manager.spec.specequal import specs_equal
from manager.store.view import View


class HasId(Protocol):
    @property
    def id(self) -> str: ...


Filters = Mapping[str, Sequence[str]]
_LABELS = frozenset({"label", "node.label"})


def find_service(view: View, ref: str) -> Service:
    """Raises NotFound `service x not found`."""
    named = view.service_named(ref)  # in any case: no two services may differ in it alone
    same = named if named is not None and named.spec.name == ref else None
    return view.get(Service, ref) or same or find_by_prefix("service", view.all(Service), ref)


def find_node(view: View, ref: str) -> Node:
    """Raises NotFound `node x not found`; a host name of several nodes is ambiguous."""
    exact = view.get(Node, ref)
    if exact is not None:
        return exact
    named = [node for node in view.all(Node) if ref and ref in (hostname_of(node), node.spec.name)]
    if len(named) == 1:
        return named[0]
    if named:
        raise InvalidArgument(f"node {ref} is ambiguous ({len(named)} matches found)")
    return find_by_prefix("node", view.all(Node), ref)


def find_task(view: View, ref: str) -> Task:
    exact = view.get(Task, ref)
    if exact is not None:
        return exact
    named = [task for task in view.all(Task) if task.name == ref]
    return named[0] if named else find_by_prefix("task", view.all(Task), ref)


def hostname_of(node: Node) -> str:
    return node.description.hostname if node.description is not None else ""


def find_by_prefix[T: HasId](noun: str, items: Iterable[T], ref: str, how: str = "") -> T:
    """The only item with this prefix of its id. Raises NotFound, InvalidArgument; `how` ends the latter's words."""
    by_id = {item.id: item for item in items}
    matches = with_prefix(ref, by_id)
    if not matches:
        raise NotFound(f"{noun} {ref} not found")
    if len(matches) > 1:
        raise InvalidArgument(f"{noun} {ref} is ambiguous ({len(matches)} matches found{how})")
    return by_id[matches[0]]


def list_services(view: View, filters: Filters) -> list[Service]:
    return _apply_filters(
        view.all(Service),
        filters,
        {
            "id": lambda service, value: service.id.startswith(value),
            "name": lambda service, value: service.spec.name.startswith(value),
            "label": lambda service, value: has_label(service.spec.labels, value),
            "mode": lambda service, value: value == service.spec.mode.name,
            "runtime": lambda service, value: value == "container",
        },
    )


def list_nodes(view: View, filters: Filters) -> list[Node]:
    for role in filters.get("role", ()):
        if role.lower() not in ("worker", "manager"):
            raise InvalidArgument(f"Invalid role filter: '{role}'")
    for membership in filters.get("membership", ()):
        if membership.lower() not in ("accepted", "pending"):
            raise InvalidArgument(f"Invalid membership filter: '{membership}'")
    return _apply_filters(
        view.all(Node),
        filters,
        {
            "id": lambda node, value: node.id.startswith(value),
            "name": lambda node, value: (
                hostname_of(node).startswith(value) or (bool(node.spec.name) and node.spec.name.startswith(value))
            ),
            "label": lambda node, value: has_label(
                node.description.engine.labels if node.description is not None else {}, value
            ),
            "node.label": lambda node, value: has_label(node.spec.labels, value),
            "role": lambda node, value: node.spec.role == value.lower(),
            "membership": lambda node, value: value.lower() == "accepted",
        },
    )


def list_tasks(view: View, filters: Filters, self_id: str = "") -> list[Task]:
    """`service` and `node` take ids or names of existing objects; `self` is the asked node.

    Raises NotFound for an unknown service or node, InvalidArgument for an unknown desired state.
    """
    services = {find_service(view, ref).id for ref in filters.get("service", ())}
    nodes = {find_node(view, self_id if ref == "self" else ref).id for ref in filters.get("node", ())}
    for state in filters.get("desired-state", ()):
        if state.upper() not in TaskState.__members__:
            raise InvalidArgument(f"Invalid desired-state filter: '{state}'")
    tasks = view.all(Task)
    if services:  # a deployment asks for each of its services, so the others' tasks must cost little
        tasks = [task for task in tasks if task.service_id in services]
    return _apply_filters(
        (task for task in tasks if _is_listed(view, task, is_by_label="label" in filters)),
        filters,
        {
            "id": lambda task, value: task.id.startswith(value),
            "name": lambda task, value: task.name.startswith(value),
            "service": lambda task, value: task.service_id in services,
            "node": lambda task, value: task.node_id in nodes,
            "label": lambda task, value: has_label(task.labels, value),
            "_up-to-date": lambda task, value: _is_up_to_date(view, task) is (value.lower() in ("1", "true")),
            "runtime": lambda task, value: value == "container",
            "desired-state": lambda task, value: task.desired_label == value.lower(),
            "volume": lambda task, value: any(mount.source == value for mount in task.spec.container_spec.mounts),
        },
    )


def _is_listed(view: View, task: Task, *, is_by_label: bool) -> bool:
    """`docker stack rm --detach=false` lists its tasks by label. It counts the lists that show an ended task, and
    returns when that count equals the list's length. Without ended tasks, it returns exactly when the list is empty.

    Nor does it wait for a node that is down. Other lists keep that task, because it may still write to its data.
    """
    if not task.service_id or view.get(Service, task.service_id) is not None:
        return True
    node = view.get(Node, task.node_id)
    is_out_of_reach = node is None or node.status.state is NodeState.DOWN
    return not task.status.state.terminal and not (is_by_label and is_out_of_reach)


def _is_up_to_date(view: View, task: Task) -> bool:
    """Whether the task was made from its service's present spec."""
    service = view.get(Service, task.service_id)
    return service is not None and specs_equal(task.spec, service.spec.task_template)


def _apply_filters[T: HasId](
    items: Iterable[T], filters: Filters, tests: Mapping[str, Callable[[T, str], bool]]
) -> list[T]:
    """The items that pass every filter. Several values of a filter are alternatives, but several labels are all asked
    for: `docker stack services` adds the stack's label to the user's."""
    unknown = set(filters) - set(tests)
    if unknown:
        raise InvalidArgument(f"Invalid filter '{min(unknown)}'")

    def passes(item: T, name: str, values: Sequence[str]) -> bool:
        enough = all if name in _LABELS else any
        return not values or enough(tests[name](item, value) for value in values)

    return [item for item in items if all(passes(item, name, values) for name, values in filters.items())]
