"""A node's stream of assignments: the sent state, and the messages from there to the store's state.

Every message after the first is an increment. A long increment is split, and only its last part carries the index.
"""

from collections.abc import Callable, Iterator, Sequence

from msgspec.structs import replace

from api.types.dispatch import AssignmentsMessage
from api.types.mountsharing import is_persistent, place_of, places_overlap, written_data
from api.types.objects import Node, NodeState, Service, Task, TaskState
from api.types.secret import Dependency
from api.types.swarm import Mount
from base.clock import NS
from base.incremental import Merged, Seen
from manager.access.stack.tasks import confine_task
from manager.dispatcher.assignments import diff_tasks, is_wanted
from manager.dispatcher.draining import POLL_S, Draining, is_stopping
from manager.dispatcher.networks import NetworkState, NodeInputs, NodeNetworks, network_difference, networks_of
from manager.dispatcher.secrets import diff_dependencies as payload_difference
from manager.dispatcher.secrets import find_needed_dependencies
from manager.isolation import isolate_task
from manager.labels.stopdelay import stop_delay_ns
from manager.store.view import View

TASKS_PER_MESSAGE = 500
"""Keeps an assignments message below the RPC's size limit."""


class AssignmentSet:
    """The sent state of a session's node."""

    def __init__(
        self, node_id: str, network_state: NetworkState, draining: Draining, now_ns: Callable[[], int]
    ) -> None:
        self._now_ns = now_ns
        self._node_id = node_id
        self._network_state = network_state
        self._draining = draining
        self._tasks: dict[str, Task] = {}
        self._held: set[str] = set()
        """The tasks whose last change is held back."""
        self._stored: Seen[Task] = Seen()
        """The node's tasks in the store. The next three follow from them."""
        self._wanted: dict[str, Task] = {}
        self._task_networks: Merged[str, None] = Merged()
        self._with_dependencies: dict[str, None] = {}
        self._networks = NodeNetworks()
        self._needs: NodeInputs | None = None
        """The sources of `_networks`."""
        self._dependencies: frozenset[str] = frozenset()
        """Ids of the node's secrets and configs."""
        self._sequence = 0
        self._delayed: dict[str, float] = {}
        """By task id: when its stop delay ends."""
        self.retry_s: float | None = None
        """While an order to stop is held back: the time until `next` must be called again."""

    def complete_message(self, view: View, now_s: float) -> AssignmentsMessage:
        """The first message, with everything. A task with a held order to stop is sent as a running task. A node with
        an order to stop from an earlier stream ignores this."""
        self._read_tasks(view)
        self._tasks = {task_id: _without_stop_order(task) for task_id, task in self._wanted.items()}
        self._tasks = self._hold_back_orders(dict(self._wanted), view, now_s)
        self._derive_networks(view)
        dependencies, _ = self._new_dependencies(view)
        return AssignmentsMessage(
            complete=True,
            sequence=self._sequence,
            index=view.index,
            update_tasks=list(self._tasks.values()),
            update_networks=list(self._networks.networks.values()),
            update_services=list(self._networks.services.values()),
            update_dependencies=dependencies,
            wireguard=self._networks.wireguard if self._networks.wireguard.phase else None,
        )

    def next(self, view: View, now_s: float) -> list[AssignmentsMessage]:
        """The messages that bring the node up to the view; none for an up-to-date node."""
        update, remove = self._task_difference(view, now_s)
        before = self._networks
        self._derive_networks(view)
        changed, gone, services, gone_services = network_difference(before, self._networks)
        dependencies, gone_dependencies = self._new_dependencies(view)
        messages: list[AssignmentsMessage] = []
        plan = self._networks.wireguard if self._networks.wireguard != before.wireguard else None
        while any((update, remove, changed, gone, services, gone_services, dependencies, gone_dependencies, plan)):
            self._sequence += 1
            last = len(update) <= TASKS_PER_MESSAGE and len(services) <= TASKS_PER_MESSAGE
            messages.append(
                AssignmentsMessage(
                    complete=False,
                    sequence=self._sequence,
                    index=view.index if last else 0,
                    update_tasks=update[:TASKS_PER_MESSAGE],
                    remove_tasks=remove,
                    update_networks=changed,
                    remove_networks=gone,
                    update_services=services[:TASKS_PER_MESSAGE],
                    remove_services=gone_services,
                    update_dependencies=dependencies,
                    remove_dependencies=gone_dependencies,
                    wireguard=plan,
                )
            )
            plan = None
            update, services = update[TASKS_PER_MESSAGE:], services[TASKS_PER_MESSAGE:]
            remove, changed, gone, gone_services, dependencies, gone_dependencies = [], [], [], [], [], []
        return messages

    def _task_difference(self, view: View, now_s: float) -> tuple[list[Task], list[str]]:
        """(tasks to update, the oldest first; ids to remove). They count as sent from here on."""
        unsent = self._read_tasks(view) | self._held
        wanted = [self._wanted[task_id] for task_id in unsent if task_id in self._wanted]
        wanted.sort(key=lambda task: (task.meta.created_at, task.slot, task.id))
        now = self._hold_back_orders({task.id: task for task in wanted}, view, now_s)
        sent = {task_id: self._tasks.pop(task_id) for task_id in unsent if task_id in self._tasks}
        self._tasks |= now
        return diff_tasks(sent, now)

    def _read_tasks(self, view: View) -> set[str]:
        """Update the wanted tasks. Only changed tasks are looked at; returns their ids."""
        changes = self._stored.changes(view.tasks_on_node_by_id(self._node_id))
        for task_id, task in changes.items():
            if task is None or not is_wanted(task):
                self._wanted.pop(task_id, None)
                self._with_dependencies.pop(task_id, None)
            else:
                self._wanted[task_id] = isolate_task(view, confine_task(view, task))
                if task.spec.container_spec.has_dependencies:
                    self._with_dependencies[task_id] = None
            self._task_networks.put(task_id, dict.fromkeys(networks_of(task)) if task is not None else {})
        self._task_networks.take_changed()
        return set(changes)

    def _new_dependencies(self, view: View) -> tuple[list[Dependency], list[str]]:
        """The secrets and configs needed by the node's tasks and missing on the node, and the ids of secrets and
        configs no longer needed. They count as sent from here on."""
        now = find_needed_dependencies((self._tasks[task_id] for task_id in self._with_dependencies), view)
        changes = payload_difference(self._dependencies, now)
        self._dependencies = frozenset(now)
        return changes

    def _derive_networks(self, view: View) -> None:
        needs = self._network_state.needs(view, self._node_id, self._task_networks.values)
        if needs != self._needs:
            self._networks, self._needs = self._network_state.build_node_networks(view, needs), needs

    def _hold_back_orders(self, now: dict[str, Task], view: View, now_s: float) -> dict[str, Task]:
        """These tasks, among them all held ones. If an order to stop has to wait, the node keeps the task as sent
        before."""
        waits_s: list[float] = []
        delayed: dict[str, float] = {}
        self._held = set()
        for task_id, task in now.items():
            before = self._tasks.get(task_id)
            if before is None or before is task:
                continue
            if is_stopping(before, task):
                delayed[task_id] = self._delayed.get(task_id) or now_s + self._remaining_delay_s(task, view)
            if delayed.get(task_id, now_s) > now_s:
                waits_s.append(delayed[task_id] - now_s)
            elif self._draining.must_hold_order(before, task, now_s, _iter_present_nodes(view)):
                waits_s.append(POLL_S)
            else:
                continue
            now[task_id] = before
            self._held.add(task_id)
        self._delayed, self.retry_s = delayed, min(waits_s, default=None)
        for task_id in sorted(self._held):
            if given_up := _find_released_mounts(self._wanted[task_id], view):
                self._hold_starts(now, given_up, is_long=delayed.get(task_id, now_s) > now_s)
        return now

    def _hold_starts(self, tasks: dict[str, Task], given_up: Sequence[Mount], *, is_long: bool) -> None:
        """The node makes a new task wait for a stopping one on the same data, but it cannot know of an order to stop
        that is held back. Until that is sent, tasks with data are prepared and not started.

        Only the node sees symbolic links, so a short wait holds all such tasks. A stop delay may last an hour, and
        holds only those that name the data.
        """
        for task_id, task in tasks.items():
            is_due = task.desired_state is TaskState.RUNNING and task.status.state < TaskState.STARTING
            mounts = [mount for mount in task.spec.container_spec.mounts if is_persistent(mount)]
            if is_long:
                mounts = [mount for mount in mounts if any(_may_overlap(mount, other) for other in given_up)]
            if is_due and task_id not in self._held and mounts:
                tasks[task_id] = replace(task, desired_state=TaskState.READY)
                self._held.add(task_id)

    def _remaining_delay_s(self, task: Task, view: View) -> float:
        """The delay counts from the task's last change, so a new leader does not start it again. The service's current
        label applies, also to tasks that are older than the label. A removed service has no delay."""
        service = view.get(Service, task.service_id)
        delay_ns = stop_delay_ns(service.spec.labels) if service is not None else 0
        return min(delay_ns, task.meta.updated_at + delay_ns - self._now_ns()) / NS


def _iter_present_nodes(view: View) -> Iterator[str]:
    """The present nodes. A generator, because hardly any order needs them."""
    for node in view.all(Node):
        if node.status.state is NodeState.READY:
            yield node.id


def _find_released_mounts(task: Task, view: View) -> list[Mount]:
    """The data that the task writes to and no task of its service keeps, so that another service may take it over."""
    written = written_data(task.spec.container_spec.mounts)
    service = view.get(Service, task.service_id)
    if service is None or _has_no_replicas(service):
        return written
    still_mounted = {mount.source for mount in service.spec.task_template.container_spec.mounts}
    if task.desired_state is TaskState.REMOVE:
        # Its slot is scaled away, and a template may give each slot data of its own.
        still_mounted = {source for source in still_mounted if "{{" not in source}
    return [mount for mount in written if mount.source not in still_mounted]


def _may_overlap(one: Mount, other: Mount) -> bool:
    """A template may stand for any name that begins as it does."""
    if one.source == other.source:  # a volume keeps the options with which it was created
        return True
    places = place_of(one), place_of(other)
    if not any("{{" in place for place in places):
        return places_overlap(*places)
    first, second = (place.partition("{{")[0] for place in places)
    return first.startswith(second) or second.startswith(first)


def _has_no_replicas(service: Service) -> bool:
    replicated = service.spec.mode.replicated
    return replicated is not None and replicated.replicas == 0


def _without_stop_order(task: Task) -> Task:
    """The task before its order to stop."""
    return replace(task, desired_state=min(task.desired_state, TaskState.RUNNING))
