"""The present plan for a slot of a service. Pure.

Invariant: at most a single task of a slot is wanted (desired state up to RUNNING). It may run only after the stop of
all earlier tasks, or some time after the order to stop them (`restart.release_time`). The tasks of a down node count as
stopped here; if the node returns, it holds the new task back itself (`worker.exec.predecessors`). With the order
`start-first` the old task is wanted, too, until the new task has run for a moment. With `stop-first`, a task of
`shoal deploy` or with data is wanted until the new task's node has its image. `eviction.py` keeps it wanted in more
cases, and plans the rest of the slot here.
"""

from collections.abc import Callable, Collection, Iterable, Mapping, Sequence
from typing import Final

import msgspec

from api.rules.labels import httplabels
from api.rules.specs.constraints import meets_placement
from api.types.labels import PORT_CHECK
from api.types.lease import is_exclusive
from api.types.objects import (
    MISPLACED,
    Eviction,
    EvictionCause,
    Hold,
    Node,
    NodeState,
    Service,
    Task,
    TaskState,
    TaskStatus,
)
from api.types.swarm import EndpointSpec, ServiceSpec, TaskSpec
from api.types.volumelocations import LOCATION_LABEL
from api.types.waits import WaitCause
from base.clock import NS
from manager.assets.images import find_previous_image
from manager.assets.versions import last_pages_ns
from manager.data import homes, hostnames
from manager.labels.definitions import stays_with_data
from manager.orchestrator.restart import (
    FAILURES,
    SELF_ENDED,
    release_time,
    runs_once,
    should_restart,
    was_lost_with_node,
)
from manager.replication.membersets import MemberSets
from manager.spec.logins import earlier_login_for, login_for
from manager.spec.specequal import specs_equal
from manager.spec.updatestatus import PAUSES, extra_watch_ns, proof_ns, starts_first
from manager.startup.versions import is_from_compose, is_unproven

STEADY_NS: Final = 30 * NS
RECOVERED_NS: Final = 15 * 60 * NS
"""The failure of a task that ran for this long begins a new count of crashes."""


class Context(msgspec.Struct, frozen=True):
    """The planners' input for a service. `now` in ns."""

    service: Service
    nodes: Mapping[str, Node]
    now: int
    new_id: Callable[[], str]
    start_wait: str = ""
    """Why a new task would be held back for another service. No running task is stopped for it meanwhile."""
    start_cause: WaitCause | None = None
    has_client: bool = False
    """A deployment of the service's stack is running, and applies its own time limit."""
    allows_closed_ports: bool = False
    """This and the next are as in the lock of that deployment."""
    ignores_majority: bool = False
    first_slot: int = 0
    """The number of the slot that an update replaces first. All slots of a global service have the number 0."""
    outdated_slots: frozenset[int] = frozenset()
    """The numbers of the slots in which an outdated task has traffic. Empty for a global service."""
    member_sets: MemberSets = {}
    find_taken_hosts: Callable[[ServiceSpec], Collection[str]] = lambda spec: ()
    """For a rollback to this spec: its host names that other services have now."""
    find_changing_service: Callable[[], str] = lambda: ""
    """See `manager.startup.responses`."""


class SlotPlan(msgspec.Struct):
    """Tasks to write together, and when to look again (ns)."""

    puts: list[Task] = msgspec.field(default_factory=list)
    wake_at: int | None = None


class Slot(msgspec.Struct, frozen=True):
    """A slot (or a node, for a global service) and its tasks, oldest first, without tasks under removal."""

    number: int
    node_id: str
    tasks: Sequence[Task]

    @property
    def live(self) -> list[Task]:
        """The wanted tasks: usually one; more with the order `start-first`."""
        return [task for task in self.tasks if task.desired_state <= TaskState.RUNNING]

    @property
    def wanted(self) -> Task | None:
        """The newest wanted task."""
        live = self.live
        return live[-1] if live else None

    @property
    def newest(self) -> Task | None:
        return self.tasks[-1] if self.tasks else None

    def without_task(self, task: Task | None) -> Slot:
        """The slot without this task."""
        return (
            self if task is None else Slot(self.number, self.node_id, [other for other in self.tasks if other != task])
        )


def slots_of(tasks: Sequence[Task]) -> dict[str, Slot]:
    """Group a service's tasks by slot: key is the slot's number, or its node's id. Tasks under removal are left out, as
    are orphaned tasks that may have a successor."""
    groups: dict[str, list[Task]] = {}
    for task in sorted(tasks, key=lambda task: (task.meta.created_at, task.id)):
        counts = task.status.state is not TaskState.ORPHANED or runs_once(task)
        if task.desired_state < TaskState.REMOVE and counts:
            groups.setdefault(str(task.slot or task.node_id), []).append(task)
    return {key: Slot(group[0].slot, "" if group[0].slot else group[0].node_id, group) for key, group in groups.items()}


def is_dirty(task: Task, service: Service) -> bool:
    """Whether the task differs from the service's present spec. For a wanted task, only ports published by its own
    container count: all others are the routing mesh's, which only needs the task to be on the ingress network. A slot
    that has given up is tried again after any change of ports."""
    if task.spec_version != service.spec_version and not specs_equal(task.spec, service.spec.task_template):
        return True
    if task.node_id and task.wanted and is_exclusive(task.labels) != is_exclusive(service.spec.labels):
        return True  # a node fences a task from its start, or not at all
    if task.endpoint is None:
        return False
    if task.desired_state > TaskState.RUNNING:
        return not (service.spec.endpoint_spec or EndpointSpec()).is_granted_by(task.endpoint.ports)
    if httplabels.replaces_task(task.labels, service.spec):
        return True
    return set(task.host_ports) != set(service.spec.host_ports) or _misses_a_network(task, service)


def _misses_a_network(task: Task, service: Service) -> bool:
    """Whether a wanted task misses a network of the service's addresses: the ingress network, after the service's first
    published port or after a replacement of the ingress network. The mesh can't reach such a task."""
    addresses = service.endpoint.virtual_ips if service.endpoint is not None else ()
    if not addresses:
        return False
    network_ids = [attachment.network_id for attachment in task.networks]
    return task.desired_state <= TaskState.RUNNING and any(vip.network_id not in network_ids for vip in addresses)


def find_current_task(context: Context, slot: Slot) -> Task | None:
    """The task that stands for the slot: the newest wanted task, or an older running task that needs no successor. Such
    a task has the present spec already (after a rollback), or the update has paused."""
    live = slot.live
    if len(live) < 2:
        return slot.wanted
    running = [task for task in live if _runs_well(context, task)]
    if running and _is_update_paused(context.service):
        return running[0]
    present = [task for task in running if not is_dirty(task, context.service)]
    return present[-1] if present else live[-1]


def is_outdated(context: Context, slot: Slot) -> bool:
    """Whether the slot has had no task of the present spec yet. With `start-first`, an update tries each slot once: the
    old task may run on after the new task has failed."""
    service, newest = context.service, slot.newest
    task = find_current_task(context, slot) or newest
    if task is None or newest is None:
        return False
    over = task.status.state.terminal and is_settled(slot)
    if not is_dirty(with_desired_state(task) if over else task, service):
        return False
    status = service.update_status
    tried = status is not None and newest.meta.created_at >= status.started_at and not is_dirty(newest, service)
    if _fetches_first(service):
        # A successor that was given up, as when its node was away, says nothing about the new image.
        return not (tried and (newest.desired_state <= TaskState.RUNNING or newest.status.state in FAILURES))
    return not (tried and starts_first(service))


def _runs_well(context: Context, task: Task) -> bool:
    return task.status.state is task.desired_state is TaskState.RUNNING and may_stay_on_node(task, context.nodes)


def _is_update_paused(service: Service) -> bool:
    return service.update_status is not None and service.update_status.state in PAUSES


def may_stay_on_node(task: Task, nodes: Mapping[str, Node]) -> bool:
    """Whether a task may stay on its node: the node exists, is up, not drained, and meets the constraints. Those don't
    count while the node is paused: its user is at work there."""
    node = nodes.get(task.node_id)
    return not task.node_id or (node is not None and _takes_part(node) and not _is_misplaced(task, node))


def _takes_part(node: Node) -> bool:
    return node.status.state is not NodeState.DOWN and node.spec.availability != "drain"


def _is_misplaced(task: Task, node: Node) -> bool:
    return node.spec.availability != "pause" and not meets_placement(node, task.spec)


def takes_each(service: Service, node: Node | None) -> bool:
    """Whether a node gets a task of a global service."""
    if node is None or node.status.state is not NodeState.READY or node.spec.availability != "active":
        return False
    return meets_placement(node, service.spec.task_template)


def is_node_excluded(context: Context, slot: Slot) -> bool:
    """Whether a global service has got a placement that excludes the slot's node. No update comes to such a slot."""
    node, spec = context.nodes.get(slot.node_id), context.service.spec.task_template
    moved = any(task.spec.placement != spec.placement for task in slot.live)
    return moved and node is not None and not meets_placement(node, spec)


def with_desired_state(task: Task, desired: TaskState = TaskState.SHUTDOWN) -> Task:
    """The task, no longer wanted."""
    return msgspec.structs.replace(task, desired_state=desired)


def eviction_cause(task: Task, nodes: Mapping[str, Node]) -> EvictionCause | None:
    """Why a task cannot stay on its node; None if it can, or if the node has left the swarm."""
    node = nodes.get(task.node_id)
    if node is None:
        return None
    if node.status.state is NodeState.DOWN:
        return EvictionCause.NODE_DOWN
    if node.spec.availability == "drain":
        return EvictionCause.DRAIN
    return EvictionCause.CONSTRAINT if _is_misplaced(task, node) else None


def give_up_task(context: Context, task: Task) -> Task:
    """The task, no longer wanted. It records that its node is down, or no longer meets the constraints."""
    cause = eviction_cause(task, context.nodes)
    if cause is EvictionCause.CONSTRAINT:
        task = msgspec.structs.replace(task, status=msgspec.structs.replace(task.status, err=MISPLACED))
    down = cause is EvictionCause.NODE_DOWN and task.status.state >= TaskState.ASSIGNED
    eviction = Eviction(cause=EvictionCause.NODE_DOWN, since=context.now) if down else None
    return msgspec.structs.replace(task, desired_state=TaskState.SHUTDOWN, eviction=eviction)


def make_task(context: Context, whole_slot: Slot, serving: Task | None = None) -> Task:
    """A task of the service's present spec. It may run at once if no delay is due, and nothing of the slot runs but
    `serving`."""
    service, slot = context.service, whole_slot.without_task(serving)
    required_home = homes.find_required_home(service, slot.number, whole_slot.newest)
    task = Task(
        id=context.new_id(),
        service_id=service.id,
        service_name=service.spec.name,
        slot=slot.number,
        node_id=slot.node_id,
        spec=service.spec.task_template,
        spec_version=service.spec_version,
        labels=service.spec.labels,
        job_iteration=service.job.iteration if service.job is not None else None,
        status=TaskStatus(timestamp=context.now, state=TaskState.NEW, message="created"),
        registry_auth=login_for(service, service.spec.task_template),
        earlier_auth=earlier_login_for(service, service.spec.task_template),
        home=required_home or _find_home_node(service, slot, context.nodes.values()),
        must_return=bool(required_home),
        hostname=hostnames.hostname_of_next_task(service, slot.number, whole_slot.tasks),
        given_up=service.data.given_up if service.data is not None else {},
        stop_first=service.job is None and not starts_first(service),
        requires_ports=is_unproven(service, whole_slot.tasks),
        awaited_ports=find_awaited_ports(context, serving) if starts_first(service) else [],
        replaces_running=_replaces_running(context, whole_slot),
        previous_image=find_previous_image(service),
    )
    if slot.newest is not None and not _has_ended_with_host(context, slot.newest):
        task = _inherit_crash_count(_inherit_failure_count(task, slot.newest), slot.newest)
    held = release_time(task, slot.tasks, context.nodes) != 0
    return msgspec.structs.replace(task, desired_state=TaskState.READY if held else TaskState.RUNNING)


def find_awaited_ports(context: Context, serving: Task | None) -> list[int]:
    """Returns `Task.awaited_ports` for the successor of a task that serves until then."""
    ports = httplabels.backend_ports(context.service.spec.labels)
    if serving is None or context.allows_closed_ports:
        return []
    if serving.labels.get(PORT_CHECK) == "false":
        return []  # nobody has tried its ports, so none is known to be open
    open_ports = set(httplabels.backend_ports(serving.labels)) - set(serving.status.closed_ports)
    return [port for port in ports if port in open_ports]


def has_running_task(context: Context, slot: Slot) -> bool:
    """Whether a task of the slot runs, and can stay on its node."""
    return any(_runs_well(context, task) for task in slot.live)


def has_outdated_traffic(context: Context, slot: Slot) -> bool:
    """Whether an outdated task of the slot has traffic after this plan. It loses that with its successor's proof, so
    two slots whose proofs end together do not rely on each other."""
    running = [task for task in slot.live if _runs_well(context, task)]
    successors = [task for task in running if not is_dirty(task, context.service)]
    if len(successors) == len(running):
        return False
    return all(task.meta.updated_at + proof_ns(context.service) > context.now for task in successors)


def _replaces_running(context: Context, slot: Slot) -> bool:
    """A task that has never had a node passes the fact on, so that a second bad update stops no second replica."""
    if not is_from_compose(context.service):
        return False
    last = slot.newest
    is_inherited = last is not None and last.replaces_running and last.status.state < TaskState.ASSIGNED
    return is_inherited or has_running_task(context, slot)


def _find_home_node(service: Service, slot: Slot, nodes: Iterable[Node]) -> str:
    """The node to which the slot's next task returns; "" without that label, or before the first task has run."""
    last = slot.newest
    inherited = ""
    if last is not None and not homes.predates_data(service, last, nodes):
        inherited = last.node_id if homes.may_have_written(last) else last.home
    return homes.home_of(service, slot.number, inherited)


def _is_away_from_home(context: Context, task: Task) -> bool:
    """Whether a task that has not started got its node before `shoal.volumes=stay` applied to it."""
    if (
        not stays_with_data(context.service.spec.labels)
        or not TaskState.ASSIGNED <= task.status.state <= TaskState.READY
    ):
        return False
    home = homes.home_of(context.service, task.slot)
    if home not in context.nodes or home == task.node_id:
        return False
    # A deployment can send a task to the location of its data, if its constraints exclude its home.
    is_relocated = LOCATION_LABEL in task.labels and task.home == task.node_id
    return not is_relocated or meets_placement(context.nodes[home], task.spec)


def _inherit_failure_count(task: Task, last: Task) -> Task:
    """The task with its predecessor's count of failures. A run of `STEADY_NS` or another spec ends the count."""
    if last.status.state not in SELF_ENDED or last.spec_version != task.spec_version:
        return task
    status = last.status
    if status.ran_at and status.timestamp - status.ran_at >= STEADY_NS:
        return task
    since = last.failing_since or status.timestamp
    return msgspec.structs.replace(task, failures=last.failures + 1, failing_since=since)


def _has_ended_with_host(context: Context, task: Task) -> bool:
    """That is neither a failure of the service nor a crash."""
    node = context.nodes.get(task.node_id)
    return was_lost_with_node(task) or (node is not None and 0 < task.status.timestamp <= node.away_until)


def _inherit_crash_count(task: Task, last: Task) -> Task:
    """The task with its predecessor's count of crashes."""
    if last.status.state not in FAILURES or not specs_equal(last.spec, task.spec):
        return task
    status = last.status
    if not last.crashes or (status.ran_at and status.timestamp - status.ran_at >= RECOVERED_NS):
        return msgspec.structs.replace(task, crashes=1, crashing_since=status.timestamp)
    return msgspec.structs.replace(task, crashes=last.crashes + 1, crashing_since=last.crashing_since)


def plan_slot(context: Context, slot: Slot, *, may_update: bool, may_create: bool = True) -> SlotPlan:
    """Bring a slot a step nearer to a single running task of the present spec.

    Args:
        may_update: the updater may replace a task of an older spec here.
        may_create: false if the slot shall stay empty after its task's end (a node unfit for a global service).
    """
    plan = SlotPlan()
    task, newest = find_current_task(context, slot), slot.newest
    awaiting_image = _awaiting_image(context, slot, task)
    serving = awaiting_image or _find_serving_task(context, slot, task, plan)
    rest = slot.without_task(serving)
    update = may_update and is_outdated(context, slot)
    replace = False
    if task is None:
        replace = newest is None or not is_settled(slot) or update
    elif task.status.state.terminal:
        if not update and not _is_due(context, rest, task, plan):
            return plan
        replace = should_restart(task, slot.tasks)
        plan.puts.append(with_desired_state(task))
    elif not may_stay_on_node(task, context.nodes) or update or _is_away_from_home(context, task):
        replace = (
            update
            or not runs_once(task)
            or task.status.state < TaskState.ASSIGNED
            or may_stay_on_node(task, context.nodes)
        )
        if task is not serving:
            plan.puts.append(give_up_task(context, task))
    elif task.desired_state is TaskState.READY and not _follows_wanted_task(context, slot, task):
        _release_task_if_due(context, rest, task, plan)
    plan.puts.extend(
        with_desired_state(other) if other.status.state.terminal else give_up_task(context, other)
        for other in slot.tasks
        if other.desired_state <= TaskState.RUNNING and other is not task and other is not serving
    )
    if replace and may_create:
        successor = make_task(context, slot, serving)
        plan.puts.append(with_desired_state(successor, TaskState.READY) if awaiting_image is not None else successor)
    return plan


def _fetches_first(service: Service) -> bool:
    """Whether an update that stops a task first has the successor's node fetch the new image before. Plain `docker`
    commands keep Swarm's order, except for a task with data, which has no other node if the image does not arrive."""
    labels = service.spec.labels
    if service.spec.mode.is_job or service.schedule is not None or starts_first(service):
        return False
    if is_from_compose(service):
        return True
    return service.spec.mode.replicated is not None and (stays_with_data(labels) or LOCATION_LABEL in labels)


def _awaiting_image(context: Context, slot: Slot, task: Task | None) -> Task | None:
    """The running task that may not stop yet, because no node has prepared a successor with the new image."""
    service = context.service
    if task is None or not _fetches_first(service):
        return None
    old = next((other for other in slot.live if _runs_well(context, other)), None)
    if old is None or runs_once(old) or _image_of(old.spec) == _image_of(service.spec.task_template):
        return None
    if task is old or is_dirty(task, service):
        return old
    if TaskState.READY <= task.status.state <= TaskState.RUNNING:
        return None
    if task.status.hold is Hold.SERVICE:  # it waits for another service, which the old task's stop does not help
        return old
    # The successor may need what the old task holds, such as reserved memory or a lease.
    is_held_up = task.status.state is TaskState.PENDING and bool(task.status.err)
    if is_held_up and context.nodes[old.node_id].spec.availability == "active":
        return None
    return old


def _image_of(template: TaskSpec) -> tuple[str, str]:
    return template.container_spec.image, template.pinned_image.id if template.pinned_image is not None else ""


def _follows_wanted_task(context: Context, slot: Slot, task: Task) -> bool:
    """Such a task is released by a later plan, which measures its wait from the order to stop."""
    return _fetches_first(context.service) and any(other is not task for other in slot.live)


def _find_serving_task(context: Context, slot: Slot, task: Task | None, plan: SlotPlan) -> Task | None:
    """With `start-first`, the running task that may not stop yet: `task`, or an older task until `task` has run for
    some time. A broken version often runs for a moment before it fails."""
    if task is None or not starts_first(context.service):
        return None
    running = [other for other in slot.tasks[: slot.tasks.index(task) + 1] if _runs_well(context, other)]
    proof = proof_ns(context.service)
    while len(running) > 1 and (proven_at := running[-1].meta.updated_at + proof) > context.now:
        plan.wake_at = proven_at
        running.pop()
    if len(running) > 1 and _keep_without_traffic(context, slot, running[-2], running[-1], plan):
        return running[-2]
    return running[-1] if running else None


def _keep_without_traffic(context: Context, slot: Slot, old: Task, new: Task, plan: SlotPlan) -> bool:
    """Keeps the old task of the first slot while the update still watches the new one, so that a late crash causes no
    outage. One slot is enough for that, and more would need room for all tasks twice. Also keeps an old task for
    `kept_for_pages_ns`. Returns whether it is kept."""
    service = context.service
    if is_dirty(new, service):
        return False
    verdict_ns = extra_watch_ns(service, new) if slot.number == context.first_slot else 0
    kept_until = new.meta.updated_at + proof_ns(service) + max(verdict_ns, kept_for_pages_ns(context, slot))
    if kept_until <= context.now:
        return False
    plan.wake_at = kept_until
    if old.yields_to != new.id:
        plan.puts.append(msgspec.structs.replace(old, yields_to=new.id))
    return True


def kept_for_pages_ns(context: Context, slot: Slot) -> int:
    """With `start-first`: for how long after its successor's proof the slot's old task stays for static files.
    While another slot has an outdated task with traffic, browsers get the files from that one."""
    running = [task for task in slot.live if _runs_well(context, task)]
    if len(running) < 2 or context.outdated_slots - {slot.number}:
        return 0
    return last_pages_ns(context.service, running[-2], running[-1])


def is_settled(slot: Slot) -> bool:
    """Whether the slot's last task ended without an order, and the restart policy wants no successor; or a task that
    runs only once has ended in any way."""
    newest = slot.newest
    if newest is not None and newest.was_stopped:
        return False
    if newest is not None and runs_once(newest):
        return True
    if newest is None or newest.status.state not in (TaskState.COMPLETE, TaskState.FAILED, TaskState.REJECTED):
        return False
    return not should_restart(newest, slot.tasks)


def _release_task_if_due(context: Context, slot: Slot, task: Task, plan: SlotPlan) -> None:
    if _is_due(context, slot, task, plan):
        plan.puts.append(with_desired_state(task, TaskState.RUNNING))


def _is_due(context: Context, slot: Slot, task: Task, plan: SlotPlan) -> bool:
    """Whether a task held at READY is due; otherwise the plan has the time of the next look.

    A held task that fails gets its successor only after the restart delay. Otherwise a task with a failing preparation
    would be tried again without any delay.
    """
    if task.desired_state is not TaskState.READY:
        return True
    when = release_time(task, [other for other in slot.tasks if other.id != task.id], context.nodes)
    if when is None or when <= context.now:
        return when is not None
    plan.wake_at = when
    return False
