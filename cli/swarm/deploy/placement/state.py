"""The facts that all steps of a placement read, and the decisions and findings that they add. Pure."""

from __future__ import annotations

from collections.abc import Collection, Iterable, Mapping, Sequence
from typing import Final

from api.types.labels import SCHEDULE
from api.types.mountsharing import volumes_of_all_replicas
from api.wire import constraints
from cli.swarm.deploy.locations import Tie, constraints_of, present_node, stored_location
from cli.swarm.deploy.model import Stack, StackService
from cli.swarm.deploy.placement.specs import keeps_node, moves
from cli.swarm.deploy.sources import Cluster, bound_paths, is_path, mounts_of, project_paths, volume_names, written
from cli.swarm.deploy.swarm import Deployed, replicas_of

REACH: Final = "Change deploy.placement.constraints, or bring the data to one node on which the service can run"


class State:
    def __init__(
        self, stack: Stack, current: Mapping[str, Deployed], cluster: Cluster, removed: Collection[str] = ()
    ) -> None:
        """`removed`: the present services that the deployment removes."""
        self.stack, self.current, self.cluster = stack, current, cluster
        self.remaining = current.keys() - set(removed)
        self.ties: dict[str, Tie] = {}
        self.new_homes: dict[str, str] = {}
        """By service, the node to which its constraints take it."""
        self.at_risk: set[str] = set()
        self.notes: list[str] = []
        self.refusals: list[str] = []
        """Why a service would stop, and could not start again."""
        self.risks: list[str] = []
        """Why a service might start without its data."""
        self.remedies: list[str] = []
        """What the user can do about these risks."""

    def tie(self, service: StackService, node: str) -> None:
        if service.spec.name in self.ties:
            return
        volumes = sorted(volume_names(service.spec, 1))
        # A path keeps the volumes on its node. With `move`, the user says that other nodes have the directories too.
        paths = [*project_paths(service), *([] if moves(service) else service.directories)]
        names = [*paths, service.shared_volume, *volumes, *service.directories, service.spec.name]
        current = self.current.get(service.spec.name)
        location = stored_location(self.cluster, current.spec) if current is not None else None
        if location is not None and location.name in service.read_directories and not moves(service):
            names.insert(0, location.name)  # an unchanged deployment keeps the label that `_place_reader` has chosen
        name = next(filter(None, names))
        self.ties[service.spec.name] = Tie(node, name, is_path(name) or self.shares_data(service))

    def shares_data(self, service: StackService) -> bool:
        """Whether all its tasks belong on one node. A later `docker service scale` does not show that."""
        spec = service.spec
        if service.shared_volume or service.needs_project or service.directories or not written(spec):
            return True
        if spec.mode.is_job or SCHEDULE in spec.labels:
            return True
        if self.homes(service) and not volumes_of_all_replicas(mounts_of(spec)):
            return False  # each replica has found its own volume, and new ones can run anywhere
        for row in self.cluster.volumes:
            if sum(slot.rpartition(".")[0] == spec.name for slot in row.slots) > 1:
                return True
        return replicas_of(spec, None) > 1 and not self.stack.is_rollback and len(self.homes(service)) < 2

    def has_directory_location(self, service: StackService) -> bool:
        """Whether its present location comes from `_locate_directory`. Other locations of paths are shared."""
        current = self.current.get(service.spec.name)
        location = stored_location(self.cluster, current.spec) if current is not None else None
        return location is not None and is_path(location.name) and not location.shared

    def directory(self, path: str, group: list[StackService]) -> set[str]:
        """The nodes on which it has data. One that already has these services, or another user, counts first."""
        nodes = {row.node_id for row in self.cluster.directories if row.name == path} & self.cluster.nodes.keys()
        return nodes & self.users_of({path}).union(*map(self.homes, group)) or nodes

    def users_of(self, paths: set[str]) -> set[str]:
        users = (name for name, service in self.current.items() if bound_paths(service.spec) & paths)
        return {node for name in users for node in self.cluster.homes.get(name, ())}

    def homes(self, service: StackService) -> set[str]:
        """The nodes that its tasks cannot leave."""
        if service.spec.name in self.new_homes:
            return {self.new_homes[service.spec.name]}
        return self.cluster.homes.get(service.spec.name, set()) if keeps_node(service.spec) else set()

    def pinned(self, service: StackService) -> list[str]:
        """By an earlier deployment."""
        node = present_node(self.cluster, service, self.current.get(service.spec.name))
        return [node] if node in self.eligible([service]) else []

    def allowed(self, group: Iterable[StackService]) -> set[str]:
        """By the constraints in the file."""
        wanted = constraints.parse(text for service in group for text in constraints_of(service.spec))
        return {node.id for node in self.cluster.nodes.values() if constraints.satisfied(wanted, node)}

    def eligible(self, group: Sequence[StackService]) -> set[str]:
        """By the constraints, and by the ties so far."""
        ties = (self.ties.get(service.spec.name) for service in group)
        return self.allowed(group).intersection(*({tie.node} for tie in ties if tie is not None and tie.node))

    def is_active(self, node: str) -> bool:
        return self.cluster.nodes[node].spec.availability == "active"

    def replicas(self, service: StackService) -> int:
        return replicas_of(service.spec, self.current.get(service.spec.name))

    def volumes(self, group: Iterable[StackService]) -> set[str]:
        return {name for service in group for name in volume_names(service.spec, self.replicas(service))}

    def names(self, nodes: Collection[str]) -> str:
        descriptions = {node_id: self.cluster.nodes[node_id].description for node_id in nodes}
        return " and ".join(sorted((found and found.hostname) or node for node, found in descriptions.items()))

    def note(self, service: StackService, text: str) -> None:
        self.notes.append(f"{service.spec.name}: {text}")

    def risk(self, group: Sequence[StackService], text: str, *remedies: str) -> None:
        self.at_risk.update(service.spec.name for service in group)
        self.risks.append(f"{', '.join(service.spec.name for service in group)}: {text}")
        self.remedies += [remedy for remedy in remedies if remedy not in self.remedies]
