"""The swarm at one moment, and what may be done to a node in it. Pure."""

from collections.abc import Collection, Iterator, Sequence
from typing import Final

import msgspec

from api.errors import Conflict, InvalidArgument, NotFound
from api.rules.wording.drain import describe_outage, has_data
from api.types.labels import SSH
from api.types.nodelabels import RESTORE_AVAILABILITY_LABEL
from api.types.servicestatus import ServiceReport
from api.types.swarm_views import ManagerStatusView, NodeView, TaskView
from cli.parser import suggest_similar

FIREWALL: Final = "shoal.ssh.firewall"
REPLICATED: Final = "replicated"
"""A value of `shoal.volumes`."""
SHORT_ID: Final = 12
RESTORE: Final = RESTORE_AVAILABILITY_LABEL


def name_of(node: NodeView) -> str:
    return node.shown_name


def labels_of(node: NodeView) -> dict[str, str]:
    return dict(node.spec.get("Labels") or {})


def ssh_of(node: NodeView) -> str:
    if not (address := labels_of(node).get(SSH)):
        raise InvalidArgument(
            f"the SSH address of {name_of(node)} is unknown. Record it: shoal node add USER@{name_of(node)}"
        )
    return address


def is_manager(node: NodeView) -> bool:
    return isinstance(node.manager_status, ManagerStatusView)


def is_leader(node: NodeView) -> bool:
    return isinstance(node.manager_status, ManagerStatusView) and node.manager_status.leader is True


def is_healthy(node: NodeView) -> bool:
    status = node.manager_status
    if isinstance(status, ManagerStatusView):
        return node.status.state == "ready" and status.reachability == "reachable"
    return node.status.state == "ready" and node.spec["Role"] != "manager"


def address_of(node: NodeView) -> str:
    """The address by which the other nodes reach it."""
    if isinstance(node.manager_status, ManagerStatusView):
        return node.manager_status.addr.rpartition(":")[0].strip("[]")
    return node.status.addr or ""


class State(msgspec.Struct, frozen=True, kw_only=True):
    nodes: list[NodeView]
    services: list[ServiceReport]
    tasks: list[TaskView]
    """Those that run."""
    start_first: frozenset[str] = frozenset()
    """The IDs of the services with that update order."""

    def node(self, name: str) -> NodeView:
        """By ID, host name, or a prefix of an ID. Raises NotFound or InvalidArgument."""
        matches = [node for node in self.nodes if name in (node.id, name_of(node))]
        if not matches and len(name) >= SHORT_ID:  # a mistyped host name must not select a node
            matches = [node for node in self.nodes if node.id.startswith(name)]
        if not matches:
            raise NotFound(f"node {name} not found{suggest_similar(name, map(name_of, self.nodes))}")
        if matches[1:]:
            raise InvalidArgument(f"{len(matches)} nodes are named {name}: use the ID that docker node ls shows")
        return matches[0]

    def order_workers_first(self, names: Sequence[str]) -> list[NodeView]:
        """These nodes, or all: the workers first, and the leader last."""
        chosen = {node.id: node for node in (map(self.node, names) if names else self.nodes)}
        return sorted(chosen.values(), key=lambda node: (is_leader(node), is_manager(node), name_of(node)))

    def check_quorum(self, node: NodeView) -> None:
        """Raises Conflict if the swarm would lose its quorum while the node is away, unless it always would."""
        managers = [other for other in self.nodes if is_manager(other)]
        failed = [name_of(manager) for manager in managers if not is_healthy(manager) and manager.id != node.id]
        if is_manager(node) and failed and len(managers) - len(failed) - 1 <= len(managers) // 2:
            raise Conflict(f"the swarm would lose its quorum without {name_of(node)}: first repair {', '.join(failed)}")

    def loses_quorum(self, node: NodeView) -> bool:
        return is_manager(node) and sum(map(is_manager, self.nodes)) < 3

    def data_on(self, node: NodeView, *policies: str) -> list[str]:
        """The services with one of these values of `shoal.volumes`, or any, that have volumes on the node."""
        return [
            service.name
            for service in self.services
            if service.volumes and (not policies or service.volumes.policy in policies)
            if any(home.node_id == node.id for home in service.volumes.homes)
        ]

    def find_needed_members(self, node: NodeView) -> list[str]:
        """Returns a text for each replicated service whose majority needs its member on the node."""
        texts = []
        for service in self.services:
            volumes = service.volumes
            if volumes is not None and node.id in volumes.serving_nodes:
                others = len(volumes.serving_nodes) - 1
                if others < volumes.min_serving:
                    texts.append(f"members of {service.name} ({others} of {volumes.min_serving} serve on other nodes)")
        return texts

    def find_replaceable_members(self, node: NodeView) -> list[str]:
        """Returns the replicated services whose member on the node would be refilled by the others."""
        names = self.data_on(node, REPLICATED)
        return [
            service.name
            for service in self.services
            if service.name in names and service.volumes is not None
            if len(set(service.volumes.serving_nodes) - {node.id}) >= max(service.volumes.min_serving, 1)
        ]

    def services_only_on(self, node: NodeView) -> list[ServiceReport]:
        """The services that stop serving with the node."""
        return [
            service
            for service in self._long_running()
            if {task.node_id for task in self._tasks_of(service)} == {node.id}
        ]

    def drain_warnings(self, node: NodeView) -> Iterator[str]:
        """For the services without volumes that have all their tasks on the node."""
        for service in self.services_only_on(node):
            yield from describe_outage(service, self._tasks_of(service), self.start_first)

    def unprotected_data_on(self, node: NodeView) -> list[str]:
        """The services with a writable volume on the node whose tasks may start elsewhere without it."""
        # Not only those with a home there: after a failover, the down node's last report still has the old task.
        protected = [
            service.name
            for service in self.services
            if service.volumes and service.volumes.homes and service.volumes.policy in ("stay", "move", REPLICATED)
        ]
        return [
            service.name
            for service in self._long_running()
            if service.name not in protected and service.mode == "replicated"
            if any(task.node_id == node.id and has_data(task) for task in self._tasks_of(service))
        ]

    def needs_drain(self, node: NodeView) -> bool:
        """Before a reboot: whether a drain keeps a service serving, and neither moves a volume nor leaves one."""
        others = [other for other in self.nodes if other.id != node.id and other.spec["Availability"] == "active"]
        movable = [
            service
            for service in self.services_only_on(node)
            if service.mode == "replicated" and service.volumes is None
        ]
        leaves_data = self.data_on(node, "move") or self.unprotected_data_on(node)
        return bool(movable) and any(map(is_healthy, others)) and not leaves_data

    def find_regressions(self, before: State, ignored: Collection[str] = ()) -> Iterator[str]:
        """What was healthy before, and is not now. `ignored`: names of services."""
        healthy = {other.id for other in before.nodes if is_healthy(other)}
        yield from (f"node {name_of(other)}" for other in self.nodes if other.id in healthy and not is_healthy(other))
        running = {service.id: service.running_tasks for service in before.services}
        for service in self._long_running():
            if service.name in ignored:
                continue
            if service.running_tasks < min(service.desired_tasks, running.get(service.id, 0)):
                reason = f": {service.waiting[0].reason}" if service.waiting else ""
                yield f"service {service.name} ({service.running_tasks}/{service.desired_tasks}{reason})"

    def _long_running(self) -> list[ServiceReport]:
        return [service for service in self.services if service.schedule is None and "job" not in service.mode]

    def _tasks_of(self, service: ServiceReport) -> list[TaskView]:
        return [task for task in self.tasks if task.service_id == service.id]
