"""Finds the node on which each service's data is, because a Compose file assumes a single host. Pure.

A service that already uses its volumes needs nothing: the label `shoal.volumes` keeps it with them. Any other one is
tied to the node that has its data, and so are services that share a volume. The managers store that location, and the
scheduler obeys it.
"""

from __future__ import annotations

from collections.abc import Collection, Iterable, Mapping, Sequence
from typing import Final

from msgspec.structs import replace

from api.types.lease import is_exclusive
from api.types.mountsharing import is_adopted, volumes_of_all_replicas
from api.types.swarm import ServiceSpec
from api.types.volumelocations import SHARE_LABEL, Location
from api.types.volumeviews import SwarmVolume
from api.wire import constraints
from cli.swarm.deploy import relocation
from cli.swarm.deploy.locations import Tie, constraints_of, present_node, refer, stored_location, with_constraints
from cli.swarm.deploy.model import SCHEDULE, VOLUMES, Stack, StackService
from cli.swarm.deploy.sources import Cluster, bound_paths, is_path, mounts_of, project_paths, volume_names, written
from cli.swarm.deploy.swarm import Deployed, replicas_of

_NOT_CURRENT: Final = ("old copy", "other data of")
_CHOOSE: Final = "Among several copies, choose one with deploy.placement.constraints, or remove the others"
_REACH: Final = "Change deploy.placement.constraints, or bring the data to one node on which the service can run"
_SHARED_STORAGE: Final = "For a path on shared storage, set the label shoal.volumes: prefer"
_SILENT: Final = "Start that node, or remove it with docker node rm"


class Placer:
    def __init__(
        self, stack: Stack, current: Mapping[str, Deployed], cluster: Cluster, removed: Collection[str] = ()
    ) -> None:
        """`removed`: the present services that the deployment removes."""
        self._stack, self._current, self._cluster = stack, current, cluster
        self._remaining = current.keys() - set(removed)
        self._ties: dict[str, Tie] = {}
        self._new_homes: dict[str, str] = {}
        """By service, the node to which its constraints take it."""
        self._at_risk: set[str] = set()
        self.notes: list[str] = []
        self.refusals: list[str] = []
        """Why a service would stop, and could not start again."""
        self.risks: list[str] = []
        """Why a service might start without its data."""
        self.remedies: list[str] = []
        """What the user can do about these risks."""

    def place(self) -> list[Location]:
        """Changes the specs of the stack's services. Returns the locations to which they refer."""
        for service in self._stack.services:
            if self._stack.is_rollback:
                self._keep_constraints(service)
            if service.spec.mode.on_each_node and (service.needs_project or service.shared_volume):
                self._note(service, f"each node has its own copy of {_need(service)}; check that its placement fits")
            # Only the specs of a rollback have a location already. They do not show which paths are the project's.
            location = stored_location(self._cluster, service.spec)
            if location is not None and (location.shared or service.spec.labels.get(VOLUMES) != "prefer"):
                self._ties[service.spec.name] = Tie(location.node_id, location.name, location.shared)
        for group in self._groups():
            self._place(group)
            for service in group:
                self._check_constraints(service)
        for service in self._stack.services:
            for path in service.read_directories:
                self._place_reader(service, path)
            self._check_replicas(service)
            if self._file_shares_volumes(service):
                service.spec = replace(service.spec, labels={SHARE_LABEL: "true"} | service.spec.labels)
        for service in self._stack.services:
            self._locate_directory(service)
        return refer(self._stack, self._ties, self._current, self._cluster)

    def nodes(self) -> dict[str, set[str]]:
        """After `place`: by service, the nodes on which it may run."""
        return {
            service.spec.name: self._homes(service) or self._eligible([service]) for service in self._stack.services
        }

    def _tie(self, service: StackService, node: str) -> None:
        if service.spec.name in self._ties:
            return
        volumes = sorted(volume_names(service.spec, 1))
        # A path keeps the volumes on its node. With `move`, the user says that other nodes have the directories too.
        paths = [*project_paths(service), *([] if _moves(service) else service.directories)]
        names = [*paths, service.shared_volume, *volumes, *service.directories, service.spec.name]
        current = self._current.get(service.spec.name)
        location = stored_location(self._cluster, current.spec) if current is not None else None
        if location is not None and location.name in service.read_directories and not _moves(service):
            names.insert(0, location.name)  # an unchanged deployment keeps the label that `_place_reader` has chosen
        name = next(filter(None, names))
        self._ties[service.spec.name] = Tie(node, name, is_path(name) or self._shares_data(service))

    def _present_homes(self, service: StackService) -> list[str]:
        """The node of each replica that stays with its data, if that node is still in the swarm."""
        if not _keeps_node(service.spec):
            return []
        homes = relocation.present_homes(self._cluster, service.spec.name)
        return [node for node in homes if node in self._cluster.nodes]

    def _keep_constraints(self, service: StackService) -> None:
        """A rollback leaves data alone, so it does not undo a change of node. Only volumes with `move` go back: the
        directories on the earlier node are outdated."""
        current = self._current.get(service.spec.name)
        if current is None or (_moves(service) and not service.directories):
            return
        homes, earlier = self._present_homes(service), service.spec
        if not relocation.excluded_homes(homes, self._allowed([service]), self._replicas(service)):
            return
        service.spec = with_constraints(earlier, constraints_of(current.spec))
        if relocation.excluded_homes(homes, self._allowed([service]), self._replicas(service)):
            service.spec = earlier  # the present constraints are no better
        else:
            self._note(service, f"keeps its present constraints, because its data is on {self._names(set(homes))}")

    def _check_directories_of_move(self, service: StackService, homes: set[str], allowed: set[str]) -> None:
        """Only its volumes move, and the managers choose any of the allowed nodes for them."""
        lacking: set[str] = set()
        for home in homes:
            lacking |= allowed - relocation.nodes_with_directories(self._cluster, service, home, allowed)
        if lacking:
            text = f"would move to {self._names(lacking)} without the files in its directories on {self._names(homes)}"
            self._risk([service], text, relocation.COPY_TOO)

    def _check_constraints(self, service: StackService) -> None:
        """A task whose constraints exclude its node is stopped. With `stay`, its successor waits for that node, unless
        the location names another one."""
        name, cluster = service.spec.name, self._cluster
        homes, allowed = self._present_homes(service), self._allowed([service])
        excluded = relocation.excluded_homes(homes, allowed, self._replicas(service))
        if not excluded:
            return
        if not allowed:
            self.refusals.append(f"{name}: no node meets its placement constraints")
            return
        if _moves(service):
            self._check_directories_of_move(service, excluded, allowed)
            return
        # A location names one node, so it cannot tell each of several replicas where to go.
        can_relocate = cluster.locations is not None and len(set(homes)) == 1
        copies = relocation.nodes_with_copies(cluster, service, homes[0], allowed) if can_relocate else set()
        # The files that a rollback finds on the earlier node are those that the service has left there.
        if copies and not self._stack.is_rollback:
            target = self._names([relocation.best_node(cluster, copies)])
            self._note(service, f"changes to node {target}. What it has written on {self._names(excluded)} stays there")
        elif name not in self._at_risk:
            text = f"its data is on {self._names(excluded)}, which the placement constraints exclude"
            remedies = relocation.remedies(service, is_rollback=self._stack.is_rollback, can_relocate=can_relocate)
            self._risk([service], text, *remedies)
        if can_relocate:
            self._relocate(service, copies or allowed)

    def _relocate(self, service: StackService, nodes: set[str]) -> None:
        name = service.spec.name
        if name not in self._ties or self._ties[name].node not in nodes:
            self._ties.pop(name, None)
            node = relocation.best_node(self._cluster, nodes)
            if self._may_locate_directory(service) and self._replicas(service) <= 1 and not service.shared_volume:
                self._ties[name] = Tie(node, self._directory_name(service), shared=False)
            else:
                self._tie(service, node)
                self._ties[name] = replace(
                    self._ties[name], shared=self._ties[name].shared or self._replicas(service) > 1
                )
        self._new_homes[name] = self._ties[name].node

    def _locate_directory(self, service: StackService) -> None:
        """For a service that its constraints or the scheduler place. Without a location, it would start on an empty
        directory once its node has left the swarm. This one binds only the first replica, so others can spread."""
        cluster, name = self._cluster, service.spec.name
        if name in self._ties or cluster.locations is None or not self._may_locate_directory(service):
            return
        homes = set(relocation.present_homes(cluster, name)) or self._homes(service)
        allowed, location = self._allowed([service]), self._directory_name(service)
        if self._has_directory_location(service) and homes.intersection(self._pinned(service)):
            (node,) = self._pinned(service)
        elif len(homes) > 1 or not allowed or (self._replicas(service) > 1 and len(allowed) > 1):
            return
        elif homes:
            (node,) = homes
        elif len(allowed) == 1 or location in cluster.locations:
            # A location that an earlier deployment has left would otherwise decide.
            node = relocation.best_node(cluster, allowed.intersection(self._pinned(service)) or allowed)
        else:
            node = ""
        self._ties[name] = Tie(node, location, shared=False)

    def _may_locate_directory(self, service: StackService) -> bool:
        """Not for a job, which a new label would run again."""
        spec = service.spec
        return bool(service.directories) and spec.labels.get(VOLUMES) == "stay" and spec.mode.replicated is not None

    def _directory_name(self, service: StackService) -> str:
        """For a location of this service alone."""
        path = service.directories[0]
        users = [other for other in self._stack.services if path in bound_paths(other.spec)]
        return f"{path} of {service.spec.name}" if len(users) > 1 else path

    def _has_directory_location(self, service: StackService) -> bool:
        """Whether its present location comes from `_locate_directory`. Other locations of paths are shared."""
        current = self._current.get(service.spec.name)
        location = stored_location(self._cluster, current.spec) if current is not None else None
        return location is not None and is_path(location.name) and not location.shared

    def _shares_data(self, service: StackService) -> bool:
        """Whether all its tasks belong on one node. A later `docker service scale` does not show that."""
        spec = service.spec
        if service.shared_volume or service.needs_project or service.directories or not written(spec):
            return True
        if spec.mode.is_job or SCHEDULE in spec.labels:
            return True
        if self._homes(service) and not volumes_of_all_replicas(mounts_of(spec)):
            return False  # each replica has found its own volume, and new ones can run anywhere
        for row in self._cluster.volumes:
            if sum(slot.rpartition(".")[0] == spec.name for slot in row.slots) > 1:
                return True
        return replicas_of(spec, None) > 1 and not self._stack.is_rollback and len(self._homes(service)) < 2

    def _file_shares_volumes(self, service: StackService) -> bool:
        """Whether the file asks for several replicas on one node, which the scheduler would otherwise keep apart. That
        another service or a directory keeps a service on its node says nothing about its replicas."""
        spec = service.spec
        if self._stack.is_rollback or self._cluster.locations is None or spec.mode.replicated is None:
            return False
        if replicas_of(spec, None) < 2 or not volumes_of_all_replicas(mounts_of(spec)):
            return False
        if not _is_protected(spec) or is_exclusive(spec.labels):
            return False
        if len(self._allowed([service])) == 1:
            return True
        tie = self._ties.get(spec.name)
        return tie is not None and tie.shared and not _moves(service)

    def _place_reader(self, service: StackService, path: str) -> None:
        """A node without the path would mount an empty directory."""
        allowed = self._homes(service) or self._eligible([service])
        writers = [each for each in self._stack.services if path in each.directories and _stays(each.spec)]
        nodes = self._directory(path, [service]).union(*(self._homes(each) for each in writers))
        nodes = nodes or {node for each in writers for node in self._eligible([each])}
        if self._cluster.unsearched:
            nodes = set(self._pinned(service)) or allowed
        if not nodes or allowed <= nodes:
            return
        where, current = f"the directory {path} is on {self._names(nodes)}", self._current.get(service.spec.name)
        if len(nodes & allowed) == 1 and not service.spec.mode.on_each_node:
            (node,) = nodes & allowed
            self._ties[service.spec.name] = Tie(node, path, shared=True)
            self._note(service, f"runs only on node {self._names(nodes & allowed)}, for the directory {path}")
        elif nodes & allowed or (current is not None and path in bound_paths(current.spec)):
            self._note(service, f"{where}, and is empty on other nodes")
        else:
            self._risk([service], f"{where}, where the service cannot run", _REACH)

    def _check_replicas(self, service: StackService) -> None:
        """Under Compose, all replicas share a named volume, and each has its own anonymous ones."""
        spec, current = service.spec, self._current.get(service.spec.name)
        mounts = volumes_of_all_replicas(mounts_of(spec))
        if not mounts or spec.mode.on_each_node or self._replicas(service) < 2:
            return
        grows = current is not None and self._replicas(service) > replicas_of(current.spec, current)
        adopted = [mount for mount in mounts if is_adopted(mount)]
        if grows and adopted:
            self._risk(
                [service],
                f"volume {adopted[0].source} has {adopted[0].target} of the first replica, so new replicas need other "
                "nodes, and start empty there. To share it, mount it as an external volume",
            )
            return
        tie, allowed, homes = self._ties.get(spec.name), self._allowed([service]), self._homes(service)
        if tie is None and len(allowed) == 1 and _is_protected(spec) and self._cluster.locations is not None:
            self._tie(service, *allowed)  # otherwise the scheduler keeps new replicas off the volume
        if len(allowed) < 2:
            return
        if tie is not None:
            had_one_replica = current is not None and replicas_of(current.spec, current) == 1
            if is_path(tie.name) or service.shared_volume or not (had_one_replica and _is_protected(spec)):
                return
            self._ties[spec.name] = replace(tie, shared=False)  # the file has never said that its replicas share it
        volume = mounts[0].source
        if grows and len(homes) == 1:
            self._risk(
                [service],
                f"volume {volume} is on {self._names(homes)}, and new replicas may run on other nodes",
                "To share the volume, constrain the service to that node",
            )
        else:
            self._note(
                service, f"each node has its own volume {volume}. To share it, constrain the replicas to one node"
            )

    def _groups(self) -> list[list[StackService]]:
        groups: list[list[StackService]] = []
        for service in self._stack.services:
            names = self._volumes([service])
            if not service.spec.mode.on_each_node and (names or service.needs_project or service.directories):
                joined = [each for group in groups if names & self._volumes(group) for each in group]
                groups = [*(group for group in groups if not names & self._volumes(group)), [*joined, service]]
        return groups

    def _place(self, group: list[StackService]) -> None:
        copies = {name: self._copies(name, group) for name in sorted(self._volumes(group))}
        pinned = {node for each in group for node in self._pinned(each)}
        together = (len(group) > 1 and not all(map(_moves, group))) or any(each.needs_project for each in group)
        if all(self._is_settled(each, copies) and (not together or constraints_of(each.spec)) for each in group):
            for each in group:
                self._check_lost_directories(each, self._new_directories(each))
                if together and not self._pinned(each):
                    self._note(each, f"each node has its own copy of {_need(each)}; check that its placement fits")
                # A location follows a volume that moves, which the constraint of an earlier release does not.
                follows = _moves(each) and stored_location(self._cluster, self._current[each.spec.name].spec)
                if together or ((follows or _stays(each.spec)) and not self._has_directory_location(each)):
                    for node in self._pinned(each):
                        self._tie(each, node)
            return
        reasons = {f"volume {name}": {row.node_id for row in rows} for name, rows in copies.items() if rows}
        searched = [path for each in group for path in self._new_directories(each)]
        reasons |= {f"the directory {path}": nodes for path in searched if (nodes := self._directory(path, group))}
        reasons |= {f"the present data of {each.spec.name}": self._homes(each) for each in group if self._homes(each)}
        if any(each.needs_project for each in group):
            reasons["the project's directory"] = self._project_nodes(group)
        if self._waits_for_lost_data(group, copies):
            return
        missing = [name for name, rows in copies.items() if not rows]
        if missing and self._cluster.unanswered and not reasons:
            self._risk(
                group,
                f"volume {missing[0]} may be on a node that did not respond ({'; '.join(self._cluster.unanswered)})",
                _SILENT,
            )
        elif searched and self._cluster.unsearched and not reasons:
            self._risk(
                group,
                f"{searched[0]} may be on a node that did not respond ({'; '.join(self._cluster.unsearched)})",
                _SILENT,
            )
        if not reasons and not together and len(group) > 1:
            return  # the managers keep services together that move a shared volume
        node = self._choose(group, reasons) if reasons else self._first_node(group, pinned)
        if not node:
            return
        for each in group:
            if reasons:
                self._check_silent_directories(each, node)
            if self._eligible([each]) != {node} or (together and not constraints_of(each.spec)):
                self._tie(each, node)
                self._note(each, f"runs only on node {self._names([node])}, for {next(iter(reasons), _need(each))}")
            if each.needs_project and node != self._cluster.this_node:
                self._check_other_project(each, node)

    def _project_nodes(self, group: list[StackService]) -> set[str]:
        """The project's files are on this node. But if services write to them, the deployment may come from another
        manager than the one that has the data."""
        this, eligible = self._cluster.this_node, self._eligible(group)
        paths = {path for service in group for path in _written_project_paths(service)}
        used = self._users_of(paths)
        for service in group:
            current = self._current.get(service.spec.name)
            if current is not None and _written_sources(current.spec) & _written_sources(service.spec) and paths:
                used.update(self._pinned(service))
        used |= {location.node_id for name, location in (self._cluster.locations or {}).items() if name in paths}
        filled = {row.node_id for row in self._cluster.directories if row.name in paths} & self._cluster.nodes.keys()
        for nodes in (used & eligible, filled & eligible):
            if nodes:
                return {this} if this in nodes else nodes
        return filled or {this}

    def _check_other_project(self, service: StackService, node: str) -> None:
        there = {row.name for row in self._cluster.directories if row.node_id == node}
        here = {row.name for row in self._cluster.directories if row.node_id == self._cluster.this_node}
        current, name = self._current.get(service.spec.name), self._names([node])
        new = set(project_paths(service)) - (bound_paths(current.spec) if current is not None else set())
        if missing := sorted((new & here) - there):
            self._risk([service], f"its data is on {name}, which has no files in {missing[0]}. Deploy from {name}")
        else:
            self._note(service, f"mounts the project's paths of {name}, which has its data, and not those of this node")

    def _waits_for_lost_data(self, group: list[StackService], copies: Mapping[str, Sequence[SwarmVolume]]) -> bool:
        """Whether the group stays tied to a node that has left the swarm, because no other node has its data."""
        nodes = self._cluster.nodes
        for row in self._cluster.volumes:
            is_lost = row.current and row.node_id not in nodes and row.name in copies and not copies[row.name]
            if is_lost and any(_keeps_node(service.spec) for service in group):
                text = f"waits, because volume {row.name} is on a node that has left the swarm. See shoal doctor"
                for service in group:
                    self._note(service, text)
                    if self._cluster.locations is not None:
                        self._tie(service, row.node_id)
                return True
        for service in group:
            self._check_lost_directories(service, [*service.directories, *_written_project_paths(service)])
        return False

    def _check_lost_directories(self, service: StackService, paths: Sequence[str]) -> None:
        filled = {row.name for row in self._cluster.directories}
        for path in paths:
            recorded = self._recorded_nodes(service, path)
            if path not in filled and recorded and recorded.isdisjoint(self._cluster.nodes):
                self._risk(
                    [service],
                    f"the directory {path} was on a node that has left the swarm",
                    "Copy the directory to the same path on another node",
                )
                return

    def _check_silent_directories(self, service: StackService, node: str) -> None:
        """Its volumes may have been restored on `node`, while the node with its directory is down."""
        filled = {row.name for row in self._cluster.directories}
        for path in self._new_directories(service):
            recorded = self._recorded_nodes(service, path) & self._cluster.nodes.keys()
            if self._cluster.unsearched and path not in filled and recorded and node not in recorded:
                text = f"the directory {path} was on {self._names(recorded)}, and no node that responded has it"
                self._risk([service], text, f"Start that node, or copy the directory to {self._names([node])}")

    def _recorded_nodes(self, service: StackService, path: str) -> set[str]:
        """Where deployments have put the directory, also for a service that has been renamed or removed since."""
        cluster = self._cluster
        node = present_node(cluster, service, self._current.get(service.spec.name))
        if node and node not in cluster.nodes:
            return {node}
        earlier = [*(present.spec for present in self._current.values()), *cluster.last_deployed.values()]
        locations = [stored_location(cluster, spec) for spec in earlier if path in _written_sources(spec)]
        locations.append((cluster.locations or {}).get(path))
        return {location.node_id for location in locations if location is not None}

    def _new_directories(self, service: StackService) -> list[str]:
        """Those that it has not run with. With `prefer`, the user says that they are shared storage."""
        current, has_run = self._current.get(service.spec.name), self._cluster.homes.get(service.spec.name)
        used = bound_paths(current.spec) if current is not None and has_run else set()
        return [path for path in service.directories if _keeps_node(service.spec) and path not in used]

    def _directory(self, path: str, group: list[StackService]) -> set[str]:
        """The nodes on which it has data. One that already has these services, or another user, counts first."""
        nodes = {row.node_id for row in self._cluster.directories if row.name == path} & self._cluster.nodes.keys()
        return nodes & self._users_of({path}).union(*map(self._homes, group)) or nodes

    def _users_of(self, paths: set[str]) -> set[str]:
        users = (name for name, each in self._current.items() if bound_paths(each.spec) & paths)
        return {node for name in users for node in self._cluster.homes.get(name, ())}

    def _choose(self, group: list[StackService], reasons: Mapping[str, set[str]]) -> str:
        """The one node that has all the data; empty if there is none."""
        eligible = self._eligible(group)
        found = {node for nodes in reasons.values() for node in (nodes & eligible or nodes)}
        if len(found) == 1 and found <= eligible:
            return found.pop()
        if len(group) == 1 and found == eligible and self._needs_no_single_copy(group[0]):
            return ""
        if len(group) == 1 and found <= eligible and self._inherits_slots(group[0], reasons):
            return ""
        where = ", ".join(f"{what} is on {self._names(nodes)}" for what, nodes in reasons.items())
        remedies = [_CHOOSE if any(len(nodes & eligible) > 1 for nodes in reasons.values()) else _REACH]
        if any(service.directories for service in group):
            remedies.append(_SHARED_STORAGE)
        self._risk(group, where + ("" if found <= eligible else ", which the placement constraints exclude"), *remedies)
        return self._first_node(group, set()) if len(group) > 1 or group[0].needs_project else ""

    def _inherits_slots(self, service: StackService, reasons: Collection[str]) -> bool:
        """Whether each copy has the data of other replicas of a removed service. The managers then start each replica
        on the copy of its slot."""
        names = sorted(self._volumes([service]))
        if not _keeps_node(service.spec) or not set(reasons) <= {f"volume {name}" for name in names}:
            return False
        nodes: dict[int, set[str]] = {}
        for row in (row for name in names for row in self._copies(name, [service])):
            slots = self._inherited_slots(row, service)
            if not slots:
                return False
            for slot in slots:
                nodes.setdefault(slot, set()).add(row.node_id)
        return all(len(found) == 1 for found in nodes.values())

    def _inherited_slots(self, row: SwarmVolume, service: StackService) -> set[int]:
        """The replicas of this service that take the copy over. None do while one of its owners remains."""
        owners = [owner.rpartition(".") for owner in row.owners]
        if any(name in self._remaining for name, _, _ in owners):
            return set()
        return {int(slot) for _, _, slot in owners if int(slot) <= max(self._replicas(service), 1)}

    def _needs_no_single_copy(self, service: StackService) -> bool:
        return self._replicas(service) > 1 or (VOLUMES not in service.spec.labels and not service.needs_project)

    def _first_node(self, group: list[StackService], pinned: set[str]) -> str:
        """For services without known data; empty if any node will do. A new directory goes where another service
        has it, or else where `docker compose up` would have put it."""
        this, (first, *others) = self._cluster.this_node, group
        eligible = self._eligible(group)
        if others or first.needs_project:
            active = sorted(node for node in eligible if self._is_active(node))
            return next((node for node in (*pinned, this, *active) if node in active), "")
        if not first.directories or not _stays(first.spec) or len(eligible) < 2:
            return ""
        (node, *more) = self._users_of(set(first.directories)) & eligible or {this}
        if not more and node in eligible and self._is_active(node) and self._replicas(first) <= 1:
            return node
        self._note(first, f"each node has its own {first.directories[0]}, and a task stays on its first node")
        return ""

    def _copies(self, name: str, group: list[StackService]) -> list[SwarmVolume]:
        """Of a volume. A copy that is in use counts before the others."""
        rows = [row for row in self._cluster.volumes if row.name == name and not row.status.startswith(_NOT_CURRENT)]
        rows = [row for row in rows if row.node_id in self._cluster.nodes]
        own = [row for row in rows if any(_uses(each, row) for each in group)]
        chosen = own or [row for row in rows if row.slots] or [row for row in rows if row.current] or rows
        # A replica that was scaled away has left a copy too. The file's constraints may still choose that one.
        inherited = [row for row in chosen if any(self._inherited_slots(row, service) for service in group)]
        if inherited and {row.node_id for row in inherited} <= self._eligible(group):
            chosen = [row for row in chosen if row in inherited or not row.owners or self._has_present_owner(row)]
        if unused := [row.node_id for row in rows if row not in chosen and not row.slots]:
            self._note(group[0], f"volume {name} also exists on {self._names(unused)}, where no service uses it")
        return chosen

    def _has_present_owner(self, row: SwarmVolume) -> bool:
        """Whether the copy belongs to a service that stays, or to one of another stack."""
        users = {slot.rpartition(".")[0] for slot in row.slots}
        return any(name in self._remaining or name not in self._current for name in users)

    def _is_settled(self, service: StackService, copies: Mapping[str, Sequence[SwarmVolume]]) -> bool:
        """Whether it has run, and gets no volume that has data elsewhere."""
        existing = (copies[name] for name in self._volumes([service]) if copies[name])
        homes = self._cluster.homes.get(service.spec.name, set())
        directories = (self._directory(path, [service]) for path in self._new_directories(service))
        return (
            bool(homes)
            and (not _written_project_paths(service) or bool(homes & self._eligible([service])))
            and all(nodes <= homes for nodes in directories)
            and all(any(_uses(service, row) for row in rows) for rows in existing)
        )

    def _homes(self, service: StackService) -> set[str]:
        """The nodes that its tasks cannot leave."""
        if service.spec.name in self._new_homes:
            return {self._new_homes[service.spec.name]}
        return self._cluster.homes.get(service.spec.name, set()) if _keeps_node(service.spec) else set()

    def _pinned(self, service: StackService) -> list[str]:
        """By an earlier deployment."""
        node = present_node(self._cluster, service, self._current.get(service.spec.name))
        return [node] if node in self._eligible([service]) else []

    def _allowed(self, group: Iterable[StackService]) -> set[str]:
        """By the constraints in the file."""
        wanted = constraints.parse(text for each in group for text in constraints_of(each.spec))
        return {node.id for node in self._cluster.nodes.values() if constraints.satisfied(wanted, node)}

    def _eligible(self, group: Sequence[StackService]) -> set[str]:
        """By the constraints, and by the ties so far."""
        ties = (self._ties.get(service.spec.name) for service in group)
        return self._allowed(group).intersection(*({tie.node} for tie in ties if tie is not None and tie.node))

    def _is_active(self, node: str) -> bool:
        return self._cluster.nodes[node].spec.availability == "active"

    def _replicas(self, service: StackService) -> int:
        return replicas_of(service.spec, self._current.get(service.spec.name))

    def _volumes(self, group: Iterable[StackService]) -> set[str]:
        return {name for each in group for name in volume_names(each.spec, self._replicas(each))}

    def _names(self, nodes: Collection[str]) -> str:
        descriptions = {each: self._cluster.nodes[each].description for each in nodes}
        return " and ".join(sorted((found and found.hostname) or node for node, found in descriptions.items()))

    def _note(self, service: StackService, text: str) -> None:
        self.notes.append(f"{service.spec.name}: {text}")

    def _risk(self, group: Sequence[StackService], text: str, *remedies: str) -> None:
        self._at_risk.update(service.spec.name for service in group)
        self.risks.append(f"{', '.join(each.spec.name for each in group)}: {text}")
        self.remedies += [remedy for remedy in remedies if remedy not in self.remedies]


def _need(service: StackService) -> str:
    if service.needs_project:
        return "a directory of the project"
    if service.shared_volume:
        return f"the volume {service.shared_volume}, which another service mounts too"
    return f"the directory {service.directories[0]}" if service.directories else "its volumes"


def _uses(service: StackService, row: SwarmVolume) -> bool:
    return any(slot.partition(".")[0] == service.spec.name for slot in row.slots)


def _moves(service: StackService) -> bool:
    return service.spec.labels.get(VOLUMES) == "move"


def _stays(spec: ServiceSpec) -> bool:
    return spec.labels.get(VOLUMES, "stay") == "stay"


def _keeps_node(spec: ServiceSpec) -> bool:
    return spec.labels.get(VOLUMES) in ("stay", "move")


def _is_protected(spec: ServiceSpec) -> bool:
    return spec.labels.get(VOLUMES) == "move" or "shoal.backup" in spec.labels


def _written_sources(spec: ServiceSpec) -> set[str]:
    return set(written(spec).values())


def _written_project_paths(service: StackService) -> list[str]:
    read_only = {mount.source for mount in mounts_of(service.spec) if mount.read_only}
    return [path for path in project_paths(service) if path not in read_only - _written_sources(service.spec)]
