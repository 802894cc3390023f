"""The steps of a placement, in their order. Pure."""

from __future__ import annotations

from collections.abc import Collection, Mapping

from msgspec.structs import replace

from api.types.labels import VOLUMES
from api.types.volumelocations import SHARE_LABEL, Location
from cli.swarm.deploy.locations import Tie, refer, stored_location
from cli.swarm.deploy.model import Stack
from cli.swarm.deploy.placement.directories import locate_directory, place_reader
from cli.swarm.deploy.placement.groups import find_groups, place_group
from cli.swarm.deploy.placement.nodechanges import check_constraints, keep_constraints
from cli.swarm.deploy.placement.replicas import check_replicas, file_shares_volumes
from cli.swarm.deploy.placement.specs import data_need
from cli.swarm.deploy.placement.state import State
from cli.swarm.deploy.sources import Cluster
from cli.swarm.deploy.swarm import Deployed


class Placer:
    def __init__(
        self, stack: Stack, current: Mapping[str, Deployed], cluster: Cluster, removed: Collection[str] = ()
    ) -> None:
        """`removed`: the present services that the deployment removes."""
        state = self._state = State(stack, current, cluster, removed)
        # The steps append to these lists; `State` describes them.
        self.notes, self.refusals, self.risks, self.remedies = state.notes, state.refusals, state.risks, state.remedies

    def place(self) -> list[Location]:
        """Changes the specs of the stack's services. Returns the locations to which they refer."""
        state = self._state
        for service in state.stack.services:
            if state.stack.is_rollback:
                keep_constraints(state, service)
            if service.spec.mode.on_each_node and (service.needs_project or service.shared_volume):
                state.note(
                    service, f"each node has its own copy of {data_need(service)}; check that its placement fits"
                )
            # Only the specs of a rollback have a location already. They do not show which paths are the project's.
            location = stored_location(state.cluster, service.spec)
            if location is not None and (location.shared or service.spec.labels.get(VOLUMES) != "prefer"):
                state.ties[service.spec.name] = Tie(location.node_id, location.name, location.shared)
        for group in find_groups(state):
            place_group(state, group)
            for service in group:
                check_constraints(state, service)
        for service in state.stack.services:
            for path in service.read_directories:
                place_reader(state, service, path)
            check_replicas(state, service)
            if file_shares_volumes(state, service):
                service.spec = replace(service.spec, labels={SHARE_LABEL: "true"} | service.spec.labels)
        for service in state.stack.services:
            locate_directory(state, service)
        return refer(state.stack, state.ties, state.current, state.cluster)

    def nodes(self) -> dict[str, set[str]]:
        """After `place`: by service, the nodes on which it may run."""
        state = self._state
        return {
            service.spec.name: state.homes(service) or state.eligible([service]) for service in state.stack.services
        }
