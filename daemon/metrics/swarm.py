"""Prometheus metrics of a manager and its swarm. Loads nothing of managers on a host without one."""

from collections import Counter
from collections.abc import Iterator
from typing import TYPE_CHECKING

from prometheus_client.core import CounterMetricFamily, GaugeMetricFamily, Metric

from api.errors import ShoalError
from api.types.objects import Node, Service, SwarmNetwork, TaskState
from api.types.overview import flatten_problems
from daemon.metrics.families import make_histogram
from daemon.metrics.httpproxy import http_proxy_metrics
from daemon.metrics.volumes import volume_metrics
from daemon.swarm.swarm import Swarm

if TYPE_CHECKING:
    from manager.dispatcher.dispatcher import Dispatcher
    from manager.manager import Manager
    from raft.status import Status


def swarm_metrics(swarm: Swarm, network_lag: int) -> Iterator[Metric]:
    """By the names that swarmkit has. `network_lag`: see `Overlays.lag`."""
    info = swarm.info()
    about = GaugeMetricFamily("swarm_node_info", "Information related to the swarm", labels=["swarm_id", "node_id"])
    if info.node_id:
        about.add_metric([info.cluster.id if info.cluster is not None else "", info.node_id], 1)
    yield about
    yield GaugeMetricFamily(
        "swarm_node_manager", "Whether this node is a manager or not", value=int(info.control_available)
    )
    yield GaugeMetricFamily(
        "shoal_network_index_lag",
        "Raft entries that this node has received but not yet applied to its networks",
        value=network_lag,
    )
    if (clock := swarm.clock()) is not None:
        yield GaugeMetricFamily(
            "shoal_clock_ahead_seconds",
            "Offset of this host's clock from the leader's, in seconds",
            value=clock.ahead_s,
        )
        yield GaugeMetricFamily(
            "shoal_manager_round_trip_seconds",
            "Round-trip time of the last heartbeat to the leader",
            value=clock.round_trip_s,
        )
    try:
        manager = swarm.manager()
        raft = manager.raft.status()
    except ShoalError:
        return  # a worker, or one that is on its way back
    yield GaugeMetricFamily(
        "swarm_manager_leader", "Indicates if this manager node is a leader", value=int(raft.is_leader)
    )
    yield from _raft_metrics(manager, raft)
    yield from _dispatcher_metrics(manager.dispatcher)
    yield from _usage_metrics(manager)
    if raft.is_leader:  # an alert for each problem, and not for each manager
        yield _problem_metric(manager)
        yield from http_proxy_metrics(manager.store.view(), manager.dispatcher.usages())
        yield from volume_metrics(manager.store.view())
    yield GaugeMetricFamily(
        "shoal_store_index",
        "The Raft index of this manager's store",
        value=manager.store.view().index,
    )
    yield from _object_count_metrics(manager)


def _raft_metrics(manager: Manager, raft: Status) -> Iterator[Metric]:
    metrics = manager.raft.metrics
    for name, help_, value in (
        ("term", "The current Raft term", raft.term),
        ("commit_index", "The index of the last committed Raft entry", raft.commit),
        ("applied_index", "The index of the last Raft entry that this manager has applied", raft.applied),
    ):
        yield GaugeMetricFamily(f"shoal_raft_{name}", help_, value=value)
    yield CounterMetricFamily("shoal_raft_proposals", "Raft entries proposed by this manager", value=metrics.proposals)
    yield CounterMetricFamily("shoal_raft_leader_changes", "Leader changes seen by this manager", value=metrics.leaders)
    yield make_histogram("swarm_raft_transaction_latency_seconds", "Raft transaction latency", metrics.commits)
    yield make_histogram("swarm_raft_snapshot_latency_seconds", "Raft snapshot create latency", metrics.snapshots)


def _dispatcher_metrics(dispatcher: Dispatcher) -> Iterator[Metric]:
    yield GaugeMetricFamily(
        "shoal_dispatcher_sessions", "Nodes with a dispatcher session on this manager", value=dispatcher.sessions()
    )
    yield CounterMetricFamily(
        "shoal_dispatcher_assignments", "Assignment messages sent to nodes", value=dispatcher.metrics.assignments
    )
    yield make_histogram(
        "swarm_dispatcher_scheduling_delay_seconds",
        "Scheduling delay is the time a task takes to go from NEW to RUNNING state",
        dispatcher.metrics.delays,
    )


def _usage_metrics(manager: Manager) -> Iterator[Metric]:
    """Of all nodes, on the leader alone: the others get no reports."""
    labels = ["node_id", "node"]
    cpu = GaugeMetricFamily("shoal_node_cpu_ratio", "CPU usage of a node, from 0 to 1", labels=labels)
    memory = GaugeMetricFamily("shoal_node_memory_used_bytes", "Used memory of a node", labels=labels)
    disk = GaugeMetricFamily(
        "shoal_node_disk_used_bytes", "Used space on the disk with a node's data root", labels=labels
    )
    size = GaugeMetricFamily("shoal_node_disk_size_bytes", "Size of the disk with a node's data root", labels=labels)
    view = manager.store.view()
    for node_id, usage in manager.dispatcher.usages().items():
        node = view.get(Node, node_id)
        if node is not None and node.description is not None:
            names = [node_id, node.description.hostname]
            cpu.add_metric(names, usage.cpu / 1000)
            memory.add_metric(names, usage.memory_bytes)
            disk.add_metric(names, usage.disk_bytes)
            size.add_metric(names, usage.disk_size)
    yield from (cpu, memory, disk, size)


def _problem_metric(manager: Manager) -> Metric:
    family = GaugeMetricFamily(
        "shoal_trouble", "The number of current problems, by area and object", labels=["about", "kind", "name"]
    )
    problems = flatten_problems(manager.problems())
    for labels, count in Counter((problem.about, problem.kind, problem.name) for problem in problems).items():
        family.add_metric(labels, count)
    return family


def _object_count_metrics(manager: Manager) -> Iterator[Metric]:
    view = manager.store.view()
    nodes = GaugeMetricFamily("swarm_manager_nodes", "The number of nodes", labels=["state"])
    present = Counter(node.status.state.value for node in view.all(Node))
    for state in ("ready", "down", "unknown", "disconnected"):
        nodes.add_metric([state], present[state])
    yield nodes
    tasks = GaugeMetricFamily(
        "swarm_manager_tasks_total", "The number of tasks in the cluster object store", labels=["state"]
    )
    for task_state in TaskState:
        tasks.add_metric([task_state.label], len(view.tasks_in_state(task_state)))
    yield tasks
    pending = view.tasks_in_state(TaskState.PENDING)
    waiting = sum(task.desired_state <= TaskState.RUNNING and bool(task.status.err) for task in pending)
    yield GaugeMetricFamily("shoal_tasks_without_a_node", "The number of unschedulable tasks", value=waiting)
    for name, count in (
        ("services", len(view.all(Service))),
        ("networks", len(view.all(SwarmNetwork))),
        ("secrets", len(view.list_dependencies("secret"))),
        ("configs", len(view.list_dependencies("config"))),
    ):
        help_ = f"The number of {name} in the cluster object store"
        yield GaugeMetricFamily(f"swarm_manager_{name}_total", help_, value=count)
