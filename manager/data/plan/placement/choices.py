"""The locations that a plan has chosen so far, and the facts that all its steps read. Pure."""

from collections.abc import Collection, Sequence
from typing import Final

from api.rules.specs.specparts import constraints_of
from api.types.datarecords import SLOT
from api.types.labels import SCHEDULE
from api.types.objects import Node, NodeState
from api.types.swarm import Mount, ServiceSpec
from api.types.volumelocations import (
    NODE_IS,
    Location,
    location_name,
)
from manager.data.locations import location_of
from manager.data.places import is_path, replicas_of, written_places
from manager.data.plan import copies
from manager.data.plan.copies import find_allowed_nodes, host_directories_of, local_volumes_of
from manager.data.plan.state import Plan, Planned
from manager.data.replicas import has_shared_node
from manager.labels.definitions import stays_with_data
from manager.labels.volumelabels import has_move_policy

REACH: Final = "Change deploy.placement.constraints, or bring the data to one node on which the service can run"


class Choices:
    def __init__(self, plan: Plan, this_node: str) -> None:
        """`this_node`: the manager that has the project's directory."""
        self.plan = plan
        self.this_node = this_node
        self.locations: dict[str, Location] = {}
        """By service. The node is empty if the scheduler chooses it."""
        self._users: dict[str, set[str]] = {}
        """The file's services, by the source of a mount."""
        for spec in (*(service.spec for service in plan.services), *plan.request.unselected):
            for mount in mounts_in(spec):
                self._users.setdefault(mount.source, set()).add(spec.name)

    def is_shared(self, service: Planned, source: str) -> bool:
        """Whether another service of the file mounts it too."""
        return bool(self._users.get(source, set()) - {service.name})

    def shared_volume(self, service: Planned) -> str:
        return min((name for name in local_volumes_of(service) if self.is_shared(service, name)), default="")

    def home_nodes_of(self, service: Planned) -> set[str]:
        """The nodes that its tasks cannot leave."""
        return set(service.homes) if stays_with_data(service.spec.labels) else set()

    def eligible_nodes(self, group: Sequence[Planned]) -> set[str]:
        """By the constraints, and by the locations so far."""
        located = (self.locations[service.name] for service in group if service.name in self.locations)
        return find_allowed_nodes(self.plan, group).intersection(
            *({location.node_id} for location in located if location.node_id)
        )

    def present_location(self, service: Planned) -> Location | None:
        """From an earlier deployment, if the constraints allow its node. Up to 0.3.1 that was a constraint."""
        if service.before is None:
            return None
        added = [text for text in constraints_of(service.before.spec) if text not in constraints_of(service.spec)]
        nodes = [text.removeprefix(NODE_IS) for text in added if text.startswith(NODE_IS)]
        location = Location(name="", node_id=nodes[0]) if nodes else None
        if (stored := location_of(self.plan.view, service.before.spec.labels)) is not None:
            location = copies.as_location(stored)
        return location if location is not None and location.node_id in self.eligible_nodes([service]) else None

    def best_node(self, nodes: Collection[str]) -> str:
        """One that takes tasks, if there is any."""

        def rank(node_id: str) -> tuple[bool, bool, str]:
            node = self.plan.view.get(Node, node_id)
            is_up = node is not None and node.status.state is not NodeState.DOWN and node.spec.availability == "active"
            return not is_up, node_id != self.this_node, node_id

        return min(nodes, key=rank, default="")

    def is_active(self, node_id: str) -> bool:
        node = self.plan.view.get(Node, node_id)
        return node is not None and node.spec.availability == "active" and node.status.state is not NodeState.DOWN

    def default_node(self) -> str:
        """Of the stack: where its services without constraints have their bind mounts, or else this manager."""
        for service in self.plan.services:
            present = self.present_location(service)
            if present is not None and is_path(present.name) and not constraints_of(service.spec):
                return present.node_id
        return self.this_node

    def locate(self, service: Planned, node: str) -> None:
        """The location's name says what keeps the service there. A path also keeps its volumes from moving."""
        if service.name in self.locations:
            return
        spec, present, shared_volume = service.spec, self.present_location(service), self.shared_volume(service)
        # With `move`, the user says that other nodes have the directories too.
        paths = [*service.given.project_paths, *([] if has_move_policy(spec.labels) else host_directories_of(service))]
        name = next(
            filter(None, [*paths, shared_volume, *local_volumes_of(service), *host_directories_of(service), spec.name])
        )
        is_shared = bool(service.given.project_paths or shared_volume or not written_places(spec))
        is_shared = is_shared or spec.mode.is_job or SCHEDULE in spec.labels or self._replicas_are_together(service)
        if present is not None and is_path(present.name) and not has_move_policy(spec.labels):
            names = {location_name(place.name, owner) for place in service.places for owner in ("", spec.name)}
            if present.name in names:
                name, is_shared = present.name, present.shared or bool(shared_volume)
        elif host_directories_of(service) and not constraints_of(spec):
            is_shared = True
        owner = present.service if present is not None and present.name == name else ""
        self.locations[spec.name] = Location(name=name, service=owner, node_id=node, shared=is_shared)

    def _replicas_are_together(self, service: Planned) -> bool:
        """Whether all of them belong on one node. A later `docker service scale` does not show that."""
        if (
            self.home_nodes_of(service)
            and not host_directories_of(service)
            and all(SLOT in place.name for place in service.places)
        ):
            return False  # each replica has found its own volume, and new ones can run anywhere
        if has_shared_node(service.homes):
            return True
        return (
            replicas_of(service.spec) > 1 and not self.plan.request.is_rollback and len(self.home_nodes_of(service)) < 2
        )


def mounts_in(spec: ServiceSpec) -> list[Mount]:
    return spec.task_template.container_spec.mounts
