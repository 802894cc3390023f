"""Finds the node of each service's data, because a Compose file assumes a single host. Pure.

A service that already uses its volumes needs nothing: the label `shoal.volumes` keeps it with them. Any other one gets
a location, which the scheduler obeys.
"""

from __future__ import annotations

from collections.abc import Collection, Mapping, Sequence
from typing import Final

from msgspec.structs import replace

from api.types.dataplan import DataPlacement, RefusalCode
from api.types.datarecords import SLOT
from api.types.labels import CANARY, SCHEDULE, VOLUMES
from api.types.lease import is_exclusive
from api.types.mountsharing import TIME_ZONE_FILES, volumes_of_all_replicas
from api.types.objects import Node, NodeState
from api.types.swarm import Mount, ServiceSpec
from api.types.volumelocations import (
    LOCATION_LABEL,
    NODE_IS,
    SHARE_LABEL,
    DataLocation,
    Location,
    location_id,
    location_name,
)
from api.wire.specparts import constraints_of, image_and_build, with_constraints
from manager.data.locations import location_of
from manager.data.places import is_path, replicas_of, shown, written_places
from manager.data.plan import copies, replicas
from manager.data.plan.copies import allowed, directories, volumes
from manager.data.plan.state import Plan, Planned
from manager.data.replicas import allows_sharing, share_a_node
from manager.labels.definitions import PREFER, STAY, stays_with_data
from manager.labels.volumelabels import is_protected, moves

_REACH: Final = "Change deploy.placement.constraints, or bring the data to one node on which the service can run"
_CHOOSE: Final = "Among several copies, choose one with deploy.placement.constraints, or remove the others"
_MOVE: Final = "To take the volumes to the new node, set the label shoal.volumes: move"
_MOVE_LATER: Final = (
    "To move the data of a new or renamed service, deploy it on that node first, and then change its constraints"
)
_COPY: Final = "To change the node, copy the directory to the same path on the new node, and deploy again"
_COPY_TOO: Final = "Copy its directories to the same paths there first"
_RECREATE: Final = "To change the nodes, copy the data, remove the service with docker service rm, and deploy again"
_FROM_FILE: Final = "To stay on that node, deploy the earlier version from a file whose constraints allow it"
_SHARED_STORAGE: Final = "For a path on shared storage, set the label shoal.volumes: prefer"


class Placer:
    def __init__(self, plan: Plan, this_node: str) -> None:
        """`this_node`: the manager that has the project's directory."""
        self._plan, self._this_node = plan, this_node
        self._locations: dict[str, Location] = {}
        """By service. The node is empty if the scheduler chooses it."""
        self._users: dict[str, set[str]] = {}
        """The file's services, by the source of a mount."""
        for spec in (*(service.spec for service in plan.services), *plan.request.unselected):
            for mount in _mounts(spec):
                self._users.setdefault(mount.source, set()).add(spec.name)

    def assign_nodes(self) -> dict[str, set[str]]:
        """Adds the placements and locations to the result. Returns the nodes on which each service may run."""
        plan = self._plan
        if plan.request.is_rollback:
            for service in plan.services:
                self._keep_node(service)
        for group in self._groups():
            self._assign_group(group)
            for service in group:
                self._check_constraints(service)
        for service in plan.services:
            for path in directories(service, read_only=True):
                self._assign_reader(service, path)
            self._locate_replicas(service)
            self._locate_bind_mounts(service)
            replicas.check(plan, service, self._locations.get(service.name))
            plan.result.placements[service.name] = self._placement(service)
        return {service.name: self._homes(service) or self._eligible([service]) for service in plan.services}

    # --- facts ------------------------------------------------------------------------------------------------------

    def _groups(self) -> list[list[Planned]]:
        """Services that share a volume are in one."""
        groups: list[tuple[set[str], list[Planned]]] = []
        for service in self._plan.services:
            names = set(volumes(service))
            if not service.spec.mode.on_each_node and (names or service.given.project_paths or directories(service)):
                joined = [group for group in groups if not names.isdisjoint(group[0])]
                groups = [group for group in groups if names.isdisjoint(group[0])]
                members = [*(member for _, group in joined for member in group), service]
                groups.append((names.union(*(theirs for theirs, _ in joined)), members))
            elif service.given.project_paths or self._shared_volume(service):
                self._plan.warn(
                    service, "each node has its own copy of its data; check that its placement fits", is_standing=True
                )
        return [group for _, group in groups]

    def _shared_volume(self, service: Planned) -> str:
        """One that another service of the file mounts too."""
        return min((name for name in volumes(service) if self._users.get(name, set()) - {service.name}), default="")

    def _homes(self, service: Planned) -> set[str]:
        """The nodes that its tasks cannot leave."""
        return set(service.homes) if stays_with_data(service.spec.labels) else set()

    def _eligible(self, group: Sequence[Planned]) -> set[str]:
        """By the constraints, and by the locations so far."""
        located = (self._locations[service.name] for service in group if service.name in self._locations)
        return allowed(self._plan, group).intersection(*({found.node_id} for found in located if found.node_id))

    def _present_location(self, service: Planned) -> Location | None:
        """From an earlier deployment, if the constraints allow its node. Up to 0.3.1 that was a constraint."""
        if service.before is None:
            return None
        added = [text for text in constraints_of(service.before.spec) if text not in constraints_of(service.spec)]
        nodes = [text.removeprefix(NODE_IS) for text in added if text.startswith(NODE_IS)]
        found = Location(name="", node_id=nodes[0]) if nodes else None
        if (stored := location_of(self._plan.view, service.before.spec.labels)) is not None:
            found = copies.as_location(stored)
        return found if found is not None and found.node_id in self._eligible([service]) else None

    def _best_node(self, nodes: Collection[str]) -> str:
        """One that takes tasks, if there is any."""

        def rank(node_id: str) -> tuple[bool, bool, str]:
            node = self._plan.view.get(Node, node_id)
            is_up = node is not None and node.status.state is not NodeState.DOWN and node.spec.availability == "active"
            return not is_up, node_id != self._this_node, node_id

        return min(nodes, key=rank, default="")

    def _locate(self, service: Planned, node: str) -> None:
        """The location's name says what keeps the service there. A path also keeps its volumes from moving."""
        if service.name in self._locations:
            return
        spec, present, shared_volume = service.spec, self._present_location(service), self._shared_volume(service)
        # With `move`, the user says that other nodes have the directories too.
        paths = [*service.given.project_paths, *([] if moves(spec.labels) else directories(service))]
        name = next(filter(None, [*paths, shared_volume, *volumes(service), *directories(service), spec.name]))
        is_shared = bool(service.given.project_paths or shared_volume or not written_places(spec))
        is_shared = is_shared or spec.mode.is_job or SCHEDULE in spec.labels or self._replicas_are_together(service)
        if present is not None and is_path(present.name) and not moves(spec.labels):
            names = {location_name(place.name, owner) for place in service.places for owner in ("", spec.name)}
            if present.name in names:
                name, is_shared = present.name, present.shared or bool(shared_volume)
        elif directories(service) and not constraints_of(spec):
            is_shared = True
        owner = present.service if present is not None and present.name == name else ""
        self._locations[spec.name] = Location(name=name, service=owner, node_id=node, shared=is_shared)

    def _replicas_are_together(self, service: Planned) -> bool:
        """Whether all of them belong on one node. A later `docker service scale` does not show that."""
        if self._homes(service) and not directories(service) and all(SLOT in place.name for place in service.places):
            return False  # each replica has found its own volume, and new ones can run anywhere
        if share_a_node(service.homes):
            return True
        return replicas_of(service.spec) > 1 and not self._plan.request.is_rollback and len(self._homes(service)) < 2

    # --- services that share volumes --------------------------------------------------------------------------------

    def _assign_group(self, group: list[Planned]) -> None:
        plan = self._plan
        has_project = any(service.given.project_paths for service in group)
        together = has_project or (len(group) > 1 and not all(moves(service.spec.labels) for service in group))
        needs = self._needs(group)
        if self._waits_for_lost_data(group):
            return
        if all(
            self._has_its_data(service, needs) and (not together or constraints_of(service.spec)) for service in group
        ):
            for service in group:
                self._stay(service, together=together)
            return
        doubtful = self._doubtful_places(group, needs)
        needs = {shown(name): nodes for name, nodes in needs.items()}
        needs |= {
            f"the present data of {service.name}": self._homes(service) for service in group if self._homes(service)
        }
        if has_project:
            needs["the project's directory"] = self._project_nodes(group)
        node = self._choose(group, needs, doubtful) if needs else self._first_node(group, together=together)
        if not node:
            return
        for service in group:
            if self._eligible([service]) != {node} or (together and not constraints_of(service.spec)):
                if self._present_location(service) is None:
                    reason = next(iter(needs), "the data that it shares" if together else "its directory")
                    plan.result.lines.append(f"run {service.name} on {plan.node_names([node])}, for {reason}")
                self._locate(service, node)
            if service.given.project_paths and node != self._this_node:
                self._check_other_project(service, node)

    def _needs(self, group: Sequence[Planned]) -> dict[str, set[str]]:
        """The nodes that have each existing volume of the group, and each directory that a service gets."""
        plan = self._plan
        names = sorted({name for service in group for name in volumes(service)})
        needs = {name: copies.nodes_with_volume(plan, name, group) for name in names}
        for service in group:
            # With `prefer`, the user says that its directories are shared storage.
            if not stays_with_data(service.spec.labels):
                continue
            for path in directories(service):
                if not copies.has_run_with(service, path):
                    nodes = copies.nodes_with_files(plan, path)
                    needs[path] = nodes & self._homes(service) or nodes
        unknown = [name for name, nodes in needs.items() if not nodes]
        if unknown and plan.survey.silent:
            for service in group:
                service.record = replace(service.record, is_unconfirmed=service.before is None)
            if named := [name for name in unknown if copies.is_only_in_history(plan, name)]:
                text = f"{shown(named[0])} may be on {plan.node_names(plan.survey.silent)}, which did not respond"
                plan.risk(group, text, "Start that node, or remove it with docker node rm", places=named)
            elif paths := [name for name in unknown if is_path(name)]:
                # When that node returns, it reports its volumes, but not its directories.
                silent = plan.node_names(plan.survey.silent)
                plan.warn(
                    group[0], f"starts on an empty {paths[0]}. {silent} did not respond, and may have files there"
                )
        return {name: nodes for name, nodes in needs.items() if nodes}

    def _has_its_data(self, service: Planned, needs: Mapping[str, set[str]]) -> bool:
        """Whether it has run, and gets nothing that has data elsewhere."""
        homes = set(service.homes)
        if not homes or (self._written_project_paths(service) and not homes & self._eligible([service])):
            return False
        gained = [name for name in (*volumes(service), *directories(service)) if not copies.has_run_with(service, name)]
        return all(is_path(name) and needs[name] <= homes for name in gained if name in needs)

    def _stay(self, service: Planned, *, together: bool) -> None:
        present, policy = self._present_location(service), service.spec.labels.get(VOLUMES, STAY)
        if present is None:
            if together and len(self._eligible([service])) > 1:
                self._plan.warn(
                    service, "each node has its own copy of its data; check that its placement fits", is_standing=True
                )
        # A location follows a volume that moves, which the constraint of an earlier release does not.
        elif together or policy == STAY or (moves(service.spec.labels) and present.name):
            self._locate(service, present.node_id)

    def _waits_for_lost_data(self, group: Sequence[Planned]) -> bool:
        """Whether the group stays with a node that has left the swarm, because no other node has its volume."""
        plan = self._plan
        for name in sorted({name for service in group for name in volumes(service)}):
            rows = plan.copies(name)
            lost = [row for row in rows if plan.view.get(Node, row.node_id) is None and row.current]
            if lost and len(lost) == len(rows) and any(stays_with_data(service.spec.labels) for service in group):
                for service in group:
                    plan.warn(
                        service, f"waits, because volume {name} is on a node that has left the swarm. See shoal doctor"
                    )
                    self._locate(service, lost[0].node_id)
                return True
        for service in group:
            paths = directories(service) if service.spec.labels.get(VOLUMES) != PREFER else []
            for path in (*paths, *self._written_project_paths(service)):
                recorded = copies.recorded_nodes(plan, path)
                if recorded and not plan.copies(path) and not any(plan.view.get(Node, node) for node in recorded):
                    text = f"the directory {path} was on a node that has left the swarm"
                    plan.risk([service], text, "Copy the directory to the same path on another node", places=[path])
        return False

    def _doubtful_places(self, group: Sequence[Planned], needs: Mapping[str, set[str]]) -> list[str]:
        """Return those that a flag must name if no node has all data: the ambiguous or unreachable ones, if any."""
        eligible = self._eligible(group)
        return [name for name, nodes in needs.items() if len(nodes & eligible) != 1] or list(needs)

    def _choose(self, group: Sequence[Planned], needs: Mapping[str, set[str]], doubtful: Sequence[str]) -> str:
        """The one node that has all the data; empty if there is none, or if the service needs none."""
        plan, eligible, (first, *others) = self._plan, self._eligible(group), group
        found = {node for nodes in needs.values() for node in (nodes & eligible or nodes)}
        if len(found) == 1 and found <= eligible:
            return found.pop()
        if not others and found <= eligible and self._has_a_copy_per_replica(first, found, needs):
            return ""
        remedies = [_CHOOSE if any(len(nodes & eligible) > 1 for nodes in needs.values()) else _REACH]
        # The managers move only the volumes of a service that has run on them.
        if not found <= eligible and any(moves(service.spec.labels) and service.before is None for service in group):
            remedies.append(_MOVE_LATER)
        if any(map(directories, group)):
            remedies.append(_SHARED_STORAGE)
        where = ", ".join(f"{what} is on {plan.node_names(nodes)}" for what, nodes in needs.items())
        if not found <= eligible:
            where += ", which the placement constraints exclude"
        plan.risk(group, where, *remedies, places=doubtful)
        return self._best_node(eligible) if others or first.given.project_paths else ""

    def _has_a_copy_per_replica(self, service: Planned, nodes: set[str], needs: Collection[str]) -> bool:
        plan, spec = self._plan, service.spec
        needs_one_copy = service.replicas <= 1 and (VOLUMES in spec.labels or bool(service.given.project_paths))
        if nodes == self._eligible([service]) and not needs_one_copy:
            return True
        if not stays_with_data(spec.labels) or not set(needs) <= set(map(shown, volumes(service))):
            return False
        # The scheduler starts each replica on the copy that its slot had in a removed service.
        rows = [row for name in volumes(service) for row in plan.copies(name) if row.node_id in nodes]
        slots = {(slot, row.node_id) for row in rows for slot in copies.inherited_slots(plan, row, service)}
        return {node for _, node in slots} == nodes and len(dict(slots)) == len(slots)

    def _first_node(self, group: Sequence[Planned], *, together: bool) -> str:
        """For new data; empty if any node will do. A directory goes where `docker compose up` would have put it."""
        eligible, first = self._eligible(group), group[0]
        present = {found.node_id for service in group if (found := self._present_location(service)) is not None}
        if together:
            return self._best_node(present & eligible or eligible)
        if (
            len(group) > 1
            or not directories(first)
            or first.spec.labels.get(VOLUMES, STAY) != STAY
            or len(eligible) < 2
        ):
            return ""  # the scheduler keeps services together that move a shared volume
        used = {node for path in directories(first) for node in copies.recorded_nodes(self._plan, path)}
        nodes = used & eligible or {self._default_node()} & eligible
        if len(nodes) == 1 and first.replicas <= 1 and self._is_active(min(nodes)):
            return min(nodes)
        self._plan.warn(
            first,
            f"each node has its own {directories(first)[0]}, and a task stays on its first node",
            is_standing=True,
        )
        return ""

    def _is_active(self, node_id: str) -> bool:
        node = self._plan.view.get(Node, node_id)
        return node is not None and node.spec.availability == "active" and node.status.state is not NodeState.DOWN

    def _default_node(self) -> str:
        """Of the stack: where its services without constraints have their bind mounts, or else this manager."""
        for service in self._plan.services:
            present = self._present_location(service)
            if present is not None and is_path(present.name) and not constraints_of(service.spec):
                return present.node_id
        return self._this_node

    # --- the project's directory ------------------------------------------------------------------------------------

    def _written_project_paths(self, service: Planned) -> list[str]:
        return [place.name for place in written_places(service.spec) if place.name in service.given.project_paths]

    def _project_nodes(self, group: Sequence[Planned]) -> set[str]:
        """The project's files are on this node. But if services write to them, the deployment may come from another
        manager than the one that has the data."""
        plan, eligible = self._plan, self._eligible(group)
        paths = [path for service in group for path in self._written_project_paths(service)]
        used = {node for path in paths for node in copies.recorded_nodes(plan, path)}
        filled = {row.node_id for path in paths for row in plan.copies(path)}
        nodes = used & eligible or filled & eligible or filled or {self._this_node}
        return {self._this_node} if self._this_node in nodes & eligible else nodes

    def _check_other_project(self, service: Planned, node: str) -> None:
        plan, name = self._plan, self._plan.node_names([node])
        for path in service.given.project_paths:
            filled = {row.node_id for row in plan.copies(path)}
            if self._this_node in filled and node not in filled and not copies.has_run_with(service, path):
                text = f"its data is on {name}, which has no files in {path}. Deploy from {name}"
                plan.risk([service], text, places=[path])
                return
        plan.warn(
            service,
            f"mounts the project's paths of {name}, which has its data, and not those of this node",
            is_standing=True,
        )

    # --- constraints that exclude the node with the data ------------------------------------------------------------

    def _excluded_homes(self, service: Planned) -> set[str]:
        """Those on which a replica would wait. A service that is also scaled down may not need all of them."""
        nodes = allowed(self._plan, [service])
        usable = [home for home in service.homes if home in nodes]
        return set() if len(usable) >= max(service.replicas, 1) else self._homes(service) - nodes

    def _keep_node(self, service: Planned) -> None:
        """A rollback leaves data alone, so it does not undo a change of node. Only volumes with `move` go back."""
        earlier = service.spec
        # Its spec does not show which paths are the project's, but has the location that the service has now.
        stored = location_of(self._plan.view, earlier.labels)
        if stored is not None and (stored.shared or earlier.labels.get(VOLUMES) != PREFER):
            self._locations[service.name] = copies.as_location(stored)
        if service.before is None or (moves(earlier.labels) and not directories(service)):
            return
        if self._excluded_homes(service):
            service.spec = with_constraints(earlier, constraints_of(service.before.spec))
            if self._excluded_homes(service):
                service.spec = earlier  # the present constraints are no better
            else:
                where = self._plan.node_names(service.homes)
                self._plan.warn(service, f"keeps its present constraints, because its data is on {where}")

    def _check_constraints(self, service: Planned) -> None:
        """A task whose constraints exclude its node is stopped. With `stay`, its successor waits for that node, unless
        the location names another one."""
        plan, excluded, nodes = self._plan, self._excluded_homes(service), allowed(self._plan, [service])
        if not excluded:
            return
        if not nodes:
            plan.refuse(service, RefusalCode.NO_NODE, "no node meets its placement constraints")
            return
        old = plan.node_names(excluded)
        if moves(service.spec.labels):
            # Only its volumes move, and the managers choose any of the allowed nodes for them.
            prepared = nodes.intersection(*(copies.has_directories_of(plan, service, home, nodes) for home in excluded))
            if nodes != prepared:
                text = (
                    f"would move to {plan.node_names(nodes - prepared)} without the files in its directories on {old}"
                )
                plan.risk([service], text, _COPY_TOO, places=[*directories(service), *service.given.project_paths])
            return
        # A location names one node, so it cannot tell each of several replicas where to go. A volume of the same name
        # on another node is not known to be a copy, and a rollback would find the files that the service has left.
        has_one_node, prepared = len(set(service.homes)) == 1, set()
        if has_one_node and not volumes(service):
            prepared = copies.has_directories_of(plan, service, service.homes[0], nodes)
        if prepared and not plan.request.is_rollback:
            target = plan.node_names([self._best_node(prepared)])
            plan.warn(service, f"changes to node {target}. What it has written on {old} stays there")
        else:
            text = f"its data is on {old}, which the placement constraints exclude"
            plan.risk([service], text, *self._ways_to_another_node(service, has_one_node=has_one_node))
        located = self._locations.get(service.name)
        if has_one_node and (located is None or located.node_id not in (prepared or nodes)):
            self._locations.pop(service.name, None)
            self._locate(service, self._best_node(prepared or nodes))
        if has_one_node:
            service.homes = [self._locations[service.name].node_id]

    def _ways_to_another_node(self, service: Planned, *, has_one_node: bool) -> list[str]:
        if self._plan.request.is_rollback:
            return [_FROM_FILE]
        if volumes(service):
            return [_MOVE, _COPY_TOO] if directories(service) else [_MOVE]
        return [_COPY if has_one_node else _RECREATE]

    # --- single services --------------------------------------------------------------------------------------------

    def _assign_reader(self, service: Planned, path: str) -> None:
        """A node without the path would mount an empty directory."""
        plan, eligible = self._plan, self._homes(service) or self._eligible([service])
        writers = [
            other for other in plan.services if path in directories(other) and stays_with_data(other.spec.labels)
        ]
        writers = [other for other in writers if not moves(other.spec.labels)]
        nodes = copies.nodes_with_files(plan, path).union(*map(self._homes, writers))
        nodes = nodes or {node for writer in writers for node in self._eligible([writer])}
        if plan.survey.silent:  # such a node may have the files too
            present = self._present_location(service)
            nodes = {present.node_id} if present is not None else eligible
        if not nodes or eligible <= nodes:
            return
        where = f"the directory {path} is on {plan.node_names(nodes)}"
        if len(nodes & eligible) == 1 and not service.spec.mode.on_each_node:
            if self._present_location(service) is None:
                plan.result.lines.append(
                    f"run {service.name} on {plan.node_names(nodes & eligible)}, for {shown(path)}"
                )
            self._locations[service.name] = Location(name=path, node_id=min(nodes & eligible), shared=True)
        elif nodes & eligible or (
            service.before and any(mount.source == path for mount in _mounts(service.before.spec))
        ):
            plan.warn(service, f"{where}, and is empty on other nodes", is_standing=True)
        else:
            plan.risk([service], f"{where}, where the service cannot run", _REACH, places=[path])

    def _locate_replicas(self, service: Planned) -> None:
        """Under Compose, all replicas share a named volume. Those of a protected service do so only with consent."""
        spec = service.spec
        has_common_volume = bool(volumes_of_all_replicas(_mounts(spec)))
        if not has_common_volume or spec.mode.on_each_node or service.replicas < 2 or not is_protected(spec.labels):
            return
        location = self._locations.get(spec.name)
        nodes = allowed(self._plan, [service])
        if len(nodes) == 1:
            self._locate(service, *nodes)
        elif location is not None and not is_path(location.name) and not self._shared_volume(service):
            was_single = service.before is not None and replicas.established_count(self._plan, service) == 1
            if was_single and not replicas.may_share(self._plan, service):
                location.shared = False  # with the flag, further replicas get volumes of their own

    def _locate_bind_mounts(self, service: Planned) -> None:
        """For a service that has no location yet. This one binds only the first replica, so others can spread. A job
        gets none, because a new label would run it again."""
        plan, spec, present = self._plan, service.spec, self._present_location(service)
        if service.name in self._locations or spec.mode.replicated is None or spec.labels.get(VOLUMES, STAY) != STAY:
            return
        nodes, homes = allowed(plan, [service]), self._homes(service)
        if paths := directories(service):
            # Without a location, it would start on an empty directory once its node has left the swarm.
            if VOLUMES not in spec.labels or len(homes) > 1 or not nodes or (service.replicas > 1 and len(nodes) > 1):
                return
            users = [other for other in plan.services if any(place.name == paths[0] for place in other.places)]
            owner = spec.name if len(users) > 1 else ""
            name = location_name(paths[0], owner)
            # A location that an earlier deployment has left would otherwise decide.
            is_decided = len(nodes) == 1 or plan.view.get(DataLocation, location_id(plan.stack, name)) is not None
            node = self._best_node(homes or (nodes if is_decided else ()))
            self._locations[spec.name] = Location(name=name, service=owner, node_id=node)
            return
        # The file means one host's sockets, logs and kernel. Every host has a time zone.
        binds = [
            mount.source for mount in _mounts(spec) if mount.type == "bind" and mount.source not in TIME_ZONE_FILES
        ]
        if not binds or constraints_of(spec):
            return
        name = location_name(binds[0], spec.name)
        if present is not None and present.name == name:
            self._locations[spec.name] = present
        elif service.before is None and service.replicas == 1 and not plan.request.is_rollback:
            node = self._default_node()
            if len(nodes) > 1 and self._is_active(node) and not any(map(plan.copies, volumes(service))):
                plan.result.lines.append(f"run {spec.name} on {plan.node_names([node])}, for its bind mount {binds[0]}")
                self._locations[spec.name] = Location(name=name, service=spec.name, node_id=node)

    # --- the result -------------------------------------------------------------------------------------------------

    def _placement(self, service: Planned) -> DataPlacement:
        plan, spec, location = self._plan, service.spec, self._locations.get(service.name)
        placement = DataPlacement(constraints=list(constraints_of(spec)))
        if self._keeps_sharing_label(service):
            placement.labels[SHARE_LABEL] = "true"
        if location is None:
            return placement
        if _keeps_constraint(service, location.node_id):
            placement.constraints.append(NODE_IS + location.node_id)
            return placement
        others = {other.name: other for other in plan.result.locations}
        if location.name in others and others[location.name].node_id != location.node_id:
            # Services on different nodes have their own copies of one path.
            location = replace(location, name=location_name(location.name, spec.name), service=spec.name)
        placement.labels[LOCATION_LABEL] = location.name
        if location.name in others:
            others[location.name].shared |= location.shared
        elif location.node_id:  # otherwise the managers store it when the first task has started
            stored = plan.view.get(DataLocation, location_id(plan.stack, location.name))
            plan.result.locations.append(replace(location, replaces=stored.node_id if stored is not None else ""))
        return placement

    def _keeps_sharing_label(self, service: Planned) -> bool:
        """Releases up to 0.5.0 added the label for a file with several replicas on one node. It stays for as long as
        they share that node, so that an upgrade changes no service. Shoal never adds it."""
        spec = service.spec
        if service.before is None or not allows_sharing(service.before.spec) or SHARE_LABEL in spec.labels:
            return False
        if self._plan.request.is_rollback or replicas_of(spec) < 2 or not share_a_node(service.homes):
            return False
        if not is_protected(spec.labels) or is_exclusive(spec.labels) or not volumes_of_all_replicas(_mounts(spec)):
            return False
        location = self._locations.get(service.name)
        is_together = location is not None and location.shared and not moves(spec.labels)
        return is_together or len(allowed(self._plan, [service])) == 1


def _keeps_constraint(service: Planned, node: str) -> bool:
    """Removing the constraint of an earlier release restarts no running task. But it would repeat a task that has
    ended, and begin a canary, so those services keep it until their image changes."""
    if service.before is None or NODE_IS + node not in constraints_of(service.before.spec):
        return False
    spec, policy = service.spec, service.spec.task_template.restart_policy
    if image_and_build(spec) != image_and_build(service.before.spec) or NODE_IS + node in constraints_of(spec):
        return False
    may_end = spec.mode.is_job or (policy is not None and policy.condition != "any")
    return (may_end and SCHEDULE not in spec.labels) or CANARY in spec.labels


def _mounts(spec: ServiceSpec) -> list[Mount]:
    return spec.task_template.container_spec.mounts
