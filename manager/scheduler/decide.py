"""The nodes for pending tasks. Pure: tasks and nodes in, decisions with a reason out.

Equal tasks of a service are placed as one group. The nodes are filtered once. Then a heap spreads the tasks, first by
the service's tasks on a node, then by all tasks on the node. A node comes last when the service's tasks have failed
there again and again.
A service may name labels to spread over. Nodes with equal values are a site, each site has a heap, and the site with
the fewest tasks of the service comes first.
Invariant: a batch never promises more than a node has.
"""

import contextlib
import heapq
from collections import Counter
from collections.abc import Callable, Collection, Hashable, Iterable, Mapping, Sequence

import msgspec

from api.rules.specs import constraints
from api.rules.wording.taskerrors import NO_SUITABLE_NODE, Failure, failure_of
from api.types import waits
from api.types.labels import BACKUP, VOLUMES
from api.types.mountsharing import writable_local_volumes
from api.types.objects import Hold, Node, Service, Task, TaskState
from api.types.swarm import ServiceSpec
from api.types.waits import WaitCause
from base.clock import NS
from manager.data.locations import NodeLimit
from manager.labels.definitions import stays_with_data
from manager.labels.volumelabels import volume_names
from manager.scheduler.filters import DISK, PIPELINE, RESOURCES, NodeInfo, awaited_slot_of, host_ports
from manager.scheduler.load import FAILED, Totals
from manager.spec.genericresources import GenericResourcePool
from manager.spec.reservations import occupies_resources, reserved_resources
from manager.spec.runtime import has_worked
from manager.store.tables import slot_key

FAILURES_MAX = 3
"""A node is avoided after so many recent failures of tasks with the service's present spec. The task history is long
enough to count so far."""
FAILURES_WITHIN_NS = 5 * 60 * NS
Site = tuple[str, ...]
"""The values of the labels to spread over; empty for a service without such labels."""
Rank = tuple[int, int, int, str]
"""Of a node, the best first: failures, the service's tasks, all tasks, the node's id."""
Failures = Mapping[tuple[str, int, str], int]
"""Recent ones, by service, version of the spec, and node."""


class Decision(msgspec.Struct, frozen=True):
    """`node_id` empty: nowhere, for `reason`."""

    task: Task
    node_id: str
    reason: str = ""
    hold: Hold = Hold.NONE
    cause: WaitCause | None = None


def decide(
    pending: Sequence[Task],
    nodes: Iterable[Node],
    placed: Iterable[Task],
    now: int = 0,
    totals: Mapping[str, Totals] | None = None,
    limits: Mapping[str, NodeLimit] | None = None,
    replaced: Iterable[Task] = (),
    successors: Collection[str] = (),
) -> list[Decision]:
    """Schedule the pending tasks.

    Args:
        pending: tasks in PENDING that shall run. A task with a node id (of a global service) is only checked.
        placed: tasks with a node. A task that is over or shall end takes no space, but keeps ports and generic
            resources until the end.
        now: ns; recent failures before this time count against a node.
        totals: by node, the sum of further tasks that are not in `placed`.
        limits: by task ID, the nodes that its data allows.
        replaced: tasks that still take their space, and will stop once the successor in their slot runs.
        successors: the IDs of the pending tasks that may go to a node with a full disk, if no other one fits.
    """
    infos = {node.id: _build_node_info(node, (totals or {}).get(node.id)) for node in nodes}
    failures: Counter[tuple[str, int, str]] = Counter()
    followed = {awaited_slot_of(task) for task in pending if task.stop_first} - {""}
    for task in placed:
        if task.node_id in infos and occupies_resources(task):
            infos[task.node_id].add(task)
            if followed and slot_key(task.service_id, task.slot, task.node_id) in followed:
                infos[task.node_id].lend_ports(task)
        elif task.node_id in infos and TaskState.ASSIGNED <= task.status.state <= TaskState.RUNNING:
            infos[task.node_id].leave(task)
        elif task.status.state in FAILED and now - task.status.timestamp < FAILURES_WITHIN_NS:
            failures[task.service_id, task.spec_version, task.node_id] += _weight_of_failure(task)
    replaced = [task for task in replaced if task.node_id in infos]
    for task in replaced:
        infos[task.node_id].replaced[task.service_id] += 1
    predecessors = _find_predecessors(pending, replaced)
    decisions: list[Decision] = []
    limits = limits or {}
    for group in _group_tasks(pending, limits, predecessors):
        limit, old = limits.get(group[0].id) or NodeLimit(), predecessors.get(group[0].id)
        with contextlib.nullcontext() if old is None else infos[old.node_id].lend_room(old):
            by_task = {decision.task.id: decision for decision in _schedule_group(group, infos, failures, limit)}
            # A restart or an update must not leave a service down on a node that has a little space left.
            if unplaced := [task for task in group if task.id in successors and not by_task[task.id].node_id]:
                second = _schedule_group(unplaced, infos, failures, limit, on_full_disks=True)
                by_task |= {decision.task.id: decision for decision in second}
        decisions.extend(by_task.values())
    return decisions


def _find_predecessors(pending: Sequence[Task], replaced: Sequence[Task]) -> dict[str, Task]:
    """By the ID of a pending task: the one that runs only until the pending one's node has the image."""
    by_slot = {(task.service_id, task.slot): task for task in replaced}
    return {
        task.id: by_slot[task.service_id, task.slot]
        for task in pending
        if task.stop_first and task.desired_state is TaskState.READY and (task.service_id, task.slot) in by_slot
    }


def _weight_of_failure(task: Task) -> int:
    """How much a failed task counts against its node."""
    # A full disk is no matter of luck: the next task would fail there, too.
    if failure_of(task.status.err) is Failure.NO_SPACE:
        return FAILURES_MAX
    # The node can run this program, and on any other node it would start without its data.
    if has_worked(task) and writable_local_volumes(task.spec.container_spec.mounts):
        return 0
    return 1


def rank_nodes(
    tasks: Sequence[Task], nodes: Iterable[Node], placed: Iterable[Task]
) -> tuple[list[str], dict[str, str]]:
    """The nodes that can take all of `tasks` together, the best first; and the reason against each other node."""
    infos = {node.id: _build_node_info(node) for node in nodes}
    for task in placed:
        if task.node_id in infos and occupies_resources(task):
            infos[task.node_id].add(task)
    refused: dict[str, str] = {}
    for task in tasks:
        checks = [(stage, stage.make(task)) for stage in PIPELINE]
        for node_id, info in infos.items():
            if (stage := next((stage for stage, check in checks if not check(info)), None)) is not None:
                refused.setdefault(node_id, stage.explain(1).removesuffix(" on 1 node").removeprefix("1 node "))
            info.add(task)
    rank = _make_rank_function(tasks[0], {}) if tasks else lambda info: (0, 0, info.tasks, info.node.id)
    return [info.node.id for info in sorted(infos.values(), key=rank) if info.node.id not in refused], refused


def _build_node_info(node: Node, totals: Totals | None = None) -> NodeInfo:
    description, taken = node.description, totals or Totals()
    return NodeInfo(
        node,
        nano_cpus=(description.nano_cpus if description is not None else 0) - taken.nano_cpus,
        memory_bytes=(description.offered_memory_bytes if description is not None else 0) - taken.memory_bytes,
        tasks=taken.tasks,
        service_tasks=dict(taken.service_tasks),
        generic_resources=GenericResourcePool(description.generic_resources if description is not None else ()),
    )


def _group_tasks(pending: Sequence[Task], limits: Mapping[str, NodeLimit], alone: Collection[str]) -> list[list[Task]]:
    """`alone`: the IDs of the tasks that get a group of their own."""
    groups: dict[Hashable, list[Task]] = {}
    for task in pending:
        spec = msgspec.msgpack.encode(task.spec)
        key = (
            task.service_id,
            task.node_id,
            task.home,
            task.spec_version,
            spec,
            host_ports(task),
            awaited_slot_of(task),
            task.id if task.id in alone else "",
        )
        groups.setdefault((key, limits.get(task.id)), []).append(task)
    return list(groups.values())


def _can_return(task: Task, home: NodeInfo, limit: NodeLimit) -> bool:
    """For a task that only prefers its home. It does not wait for a node that another replica has taken."""
    is_taken = limit.alone and home.node.id in limit.excluded and bool(home.service_tasks.get(task.service_id))
    return not is_taken and _Checks(task).accepts_node(home)


def _schedule_group(
    group: list[Task], infos: dict[str, NodeInfo], failures: Failures, limit: NodeLimit, *, on_full_disks: bool = False
) -> list[Decision]:
    """Schedule equal tasks."""
    first = group[0]
    if limit.together and len(group) > 1:
        (decision,) = _schedule_group([first], infos, failures, limit, on_full_disks=on_full_disks)
        if decision.node_id:
            same_node = NodeLimit(only=decision.node_id, reason="the replicas share their data, so they need one node")
            return [decision, *_schedule_group(group[1:], infos, failures, same_node, on_full_disks=on_full_disks)]
    candidates = list(infos.values())
    explanation = f": {limit.reason}" if limit.reason else ""
    is_bound = stays_with_data(first.labels) or first.must_return
    if first.node_id:
        candidates = [infos[first.node_id]] if first.node_id in infos else []
    elif limit.only:
        candidates = [infos[limit.only]] if limit.only in infos else []
    elif (home := infos.get(first.home)) is not None and (is_bound or _can_return(first, home, limit)):
        candidates = [home]
        explanation = _why_only_home(first, home.node) if is_bound else ""
    checks = _Checks(first, on_full_disks=on_full_disks)

    def fits(info: NodeInfo) -> bool:
        # New replicas must not share a volume with each other either.
        if info.node.id in limit.excluded or (limit.alone and info.service_tasks.get(first.service_id)):
            return False
        return checks.accepts_node(info)

    sites = _Sites(first, candidates, fits, _make_rank_function(first, failures))
    decisions = []
    for task in group:
        info = sites.best()
        if info is None:
            decisions.append(Decision(task, "", checks.reason() + explanation, cause=checks.cause()))
            continue
        if wanted := reserved_resources(task).generic_resources:
            task = msgspec.structs.replace(task, generic_resources=info.generic_resources.choose(wanted))
        info.add(task)
        sites.count_assignment()
        decisions.append(Decision(task, info.node.id))
    return decisions


def _why_only_home(task: Task, node: Node) -> str:
    """Explains why only one node was considered."""
    hostname = node.shown_name
    volumes = _volume_names_of(task)
    data = f", which has its volume {', '.join(volumes)}" if volumes else ""
    if task.must_return:
        return (
            f": the task returns to node {hostname}{data}. To run it on any node, run docker service update --force "
            f"{task.service_name}"
        )
    label = f"{VOLUMES}={task.labels[VOLUMES]}" if VOLUMES in task.labels else BACKUP
    return f": the label {label} keeps the task on node {hostname}{data}"


def _volume_names_of(task: Task) -> list[str]:
    """The user knows a volume by the name that it has on the node, and not by its template."""
    service = Service(id="", spec=ServiceSpec(name=task.service_name, labels=task.labels))
    return volume_names(service, task.slot, task.spec)


class _Checks:
    """The filters for one group of tasks, with the number of nodes that each filter has refused."""

    def __init__(self, task: Task, *, on_full_disks: bool = False) -> None:
        self._stages = [stage for stage in PIPELINE if not (on_full_disks and stage is DISK)]
        self._checks = [stage.make(task) for stage in self._stages]
        self._refused = [0] * len(self._stages)
        self._chosen = bool(task.node_id)

    def accepts_node(self, info: NodeInfo) -> bool:
        for position, check in enumerate(self._checks):
            if not check(info):
                self._refused[position] += 1
                return False
        return True

    def reason(self) -> str:
        """For a task that can't run. A global service's task has a node: only what that node lacks is reported."""
        most_first = sorted(zip(self._stages, self._refused, strict=True), key=lambda entry: -entry[1])
        parts = "; ".join(stage.explain(count) for stage, count in most_first if count)
        if self._chosen:
            return parts or NO_SUITABLE_NODE
        return f"{NO_SUITABLE_NODE} ({parts})" if parts else NO_SUITABLE_NODE

    def cause(self) -> WaitCause:
        code = waits.UNFIT_NODE if self._chosen and any(self._refused) else waits.NO_NODE
        lacks_resources = self._refused[self._stages.index(RESOURCES)] > 0
        return WaitCause(code=code, awaited=waits.RESOURCES if lacks_resources else "")


def _make_rank_function(task: Task, failures: Failures) -> Callable[[NodeInfo], Rank]:
    service_id, spec_version = task.service_id, task.spec_version

    def rank(info: NodeInfo) -> Rank:
        failed_here = failures.get((service_id, spec_version, info.node.id), 0) if failures else 0
        avoided = failed_here if failed_here >= FAILURES_MAX else 0
        # A task that only waits for its successor's image must not drive that successor to another node.
        all_tasks = info.tasks - info.replaced[service_id] if task.stop_first else info.tasks
        return avoided, info.count_staying_tasks(service_id), all_tasks, info.node.id

    return rank


class _Sites:
    """The nodes for one group of tasks: a heap for each site, the best node on top."""

    def __init__(
        self,
        task: Task,
        candidates: Iterable[NodeInfo],
        fits: Callable[[NodeInfo], bool],
        rank: Callable[[NodeInfo], Rank],
    ) -> None:
        self._fits = fits
        self._rank = rank
        self._heaps: dict[Site, list[tuple[Rank, NodeInfo]]] = {}
        self._held: Counter[Site] = Counter()
        """The service's tasks at each site, and at the larger sites around."""
        self._best: Site = ()
        keys = constraints.spread_keys(task.spec.placement)
        for info in candidates:
            site = tuple(constraints.spread_value_of(key, info.node) for key in keys)
            self._held.update(dict.fromkeys(_enclosing_sites(site), info.count_staying_tasks(task.service_id)))
            if fits(info):
                self._heaps.setdefault(site, []).append((rank(info), info))
        for heap in self._heaps.values():
            heapq.heapify(heap)

    def best(self) -> NodeInfo | None:
        """The node for the next task. Nodes without capacity for another task of the group are dropped."""
        while self._heaps:
            self._best = min(self._heaps, key=self._site_rank)
            heap = self._heaps[self._best]
            if self._fits(heap[0][1]):
                return heap[0][1]
            heapq.heappop(heap)
            if not heap:
                del self._heaps[self._best]
        return None

    def count_assignment(self) -> None:
        """The best node has one task more."""
        heap = self._heaps[self._best]
        info = heap[0][1]
        self._held.update(_enclosing_sites(self._best))
        heapq.heapreplace(heap, (self._rank(info), info))

    def _site_rank(self, site: Site) -> tuple[int, list[int], Rank]:
        best = self._heaps[site][0][0]
        return best[0], [self._held[enclosing] for enclosing in _enclosing_sites(site)], best


def _enclosing_sites(site: Site) -> list[Site]:
    """The site and the larger sites around, the largest first."""
    return [site[:depth] for depth in range(1, len(site) + 1)]
