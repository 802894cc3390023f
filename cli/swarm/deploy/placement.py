"""Places services where their data is, because a Compose file assumes a single host. Pure.

A service that already uses its volumes needs nothing: the label `shoal.volumes` keeps it with them. Any other one gets
a constraint for the node that has its data. Services that share a volume are placed together.
"""

from __future__ import annotations

import contextlib
from collections.abc import Collection, Iterable, Mapping, Sequence
from typing import Final

import msgspec
from msgspec.structs import replace

from api.errors import InvalidArgument
from api.types.mountsharing import is_local_volume
from api.types.objects import Node
from api.types.swarm import Placement, ServiceSpec
from api.types.volumeviews import SwarmVolume
from api.wire import constraints, templates
from cli.swarm.deploy.model import VOLUMES, Stack, StackService
from cli.swarm.deploy.swarm import Deployed, replicas_of

_NOT_CURRENT: Final = ("old copy", "other data of")
NODE_IS: Final = "node.id=="
SLOTS_MAX: Final = 1000


class Cluster(msgspec.Struct, frozen=True, kw_only=True):
    this_node: str
    nodes: dict[str, Node]
    volumes: list[SwarmVolume]
    """Of all nodes."""
    unanswered: list[str] = []
    """A message for each node that has not listed its volumes."""
    directories: list[SwarmVolume] = []
    """The paths of bind mounts that have data, on all nodes."""
    unsearched: list[str] = []
    """A message for each node that has not looked for them."""
    homes: dict[str, set[str]] = {}
    """By name, the nodes on which the stack's present services have their data."""


def volume_names(spec: ServiceSpec, replicas: int) -> set[str]:
    names = set()
    for slot in range(1, min(max(replicas, 1), SLOTS_MAX) + 1):
        known = templates.names(service_name=spec.name, labels=spec.labels, slot=slot)
        for mount in filter(is_local_volume, spec.task_template.container_spec.mounts):
            with contextlib.suppress(InvalidArgument):  # the manager refuses it
                names.add(templates.expand(mount.source, known, "volume"))
    return names


def changed_paths(spec: ServiceSpec, current: Deployed | None) -> list[tuple[str, str]]:
    """The old and the new source of each writable bind mount that gets another one."""
    before = _written_paths(current.spec) if current is not None else {}
    return [(before[key], path) for key, path in _written_paths(spec).items() if before.get(key, path) != path]


class Placer:
    def __init__(self, stack: Stack, current: Mapping[str, Deployed], cluster: Cluster) -> None:
        self._stack, self._current, self._cluster = stack, current, cluster
        self.notes: list[str] = []
        self.risks: list[str] = []
        """Why a service might start without its data."""

    def place(self) -> None:
        """Changes the specs of the stack's services."""
        for service in self._stack.services:
            if service.spec.mode.on_each_node and (service.needs_project or service.shared_volume):
                self._note(service, f"each node has its own copy of {_need(service)}; check that its placement fits")
        for group in self._groups():
            self._place(group)
        for service in self._stack.services:
            for path in service.read_directories:
                self._place_reader(service, path)
            self._check_replicas(service)
            self._check_sources(service)
            workers = [node for node in self._eligible([service]) if self._cluster.nodes[node].role != "manager"]
            if workers and not service.spec.mode.on_each_node and any(map(_is_engine_socket, _binds(service.spec))):
                self._note(service, "on a worker, the engine's socket shows only that node. Add node.role==manager")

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
            _constrain(service, *(nodes & allowed))
            self._note(service, f"runs only on node {self._names(nodes & allowed)}, for the directory {path}")
        elif nodes & allowed or (current is not None and path in _binds(current.spec)):
            self._note(service, f"{where}, and is empty on other nodes")
        else:
            self._risk([service], f"{where}, where the service cannot run")

    def _check_sources(self, service: StackService) -> None:
        current, cluster = self._current.get(service.spec.name), self._cluster
        risks = list(service.risks)
        used = volume_names(current.spec, replicas_of(current.spec, current)) if current is not None else set()
        for name in sorted(self._volumes([service]) - used):
            rows = [row for row in cluster.volumes if row.name == name]
            if not rows and name in service.external_volumes:
                risks.append(f"no node has the external volume {name}. Create it with docker volume create")
            if _writes(service.spec, name):
                risks += (
                    f"container {each} on {row.node} still writes to volume {name}. Stop it first"
                    for row in rows
                    for each in row.writers
                )
        filled = {row.name for row in cluster.directories}
        for old, new in changed_paths(service.spec, current):
            if old in filled and new not in filled:
                risks.append(f"its data is in {old}, but it would mount {new}, which is empty")
        for text in risks:
            self._risk([service], text)

    def _check_replicas(self, service: StackService) -> None:
        """Under Compose, all replicas share a volume."""
        spec, current = service.spec, self._current.get(service.spec.name)
        mounts = filter(is_local_volume, spec.task_template.container_spec.mounts)
        shared = next((each.source for each in mounts if not each.read_only and "{{" not in each.source), "")
        if not shared or spec.mode.on_each_node or self._replicas(service) < 2 or len(self._eligible([service])) < 2:
            return
        homes = self._homes(service)
        if current is not None and len(homes) == 1 and self._replicas(service) > replicas_of(current.spec, current):
            self._risk(
                [service], f"volume {shared} is on {self._names(homes)}, and new replicas may run on other nodes"
            )
        else:
            self._note(
                service, f"each node has its own volume {shared}. To share it, constrain the replicas to one node"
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
        if all(self._is_settled(each, copies) and (not together or _constraints(each.spec)) for each in group):
            for each in group:
                if together and not self._pinned(each):
                    self._note(each, f"each node has its own copy of {_need(each)}; check that its placement fits")
                for node in self._pinned(each) if together or _stays(each.spec) else ():
                    _constrain(each, node)
            return
        reasons = {f"volume {name}": {row.node_id for row in rows} for name, rows in copies.items() if rows}
        searched = [path for each in group for path in self._new_directories(each)]
        reasons |= {f"the directory {path}": nodes for path in searched if (nodes := self._directory(path, group))}
        reasons |= {f"the present data of {each.spec.name}": self._homes(each) for each in group if self._homes(each)}
        if any(each.needs_project for each in group):
            reasons["the project's directory"] = {self._cluster.this_node}
        missing = [name for name, rows in copies.items() if not rows]
        if missing and self._cluster.unanswered and not reasons:
            self._risk(
                group,
                f"volume {missing[0]} may be on a node that did not respond ({'; '.join(self._cluster.unanswered)})",
            )
        elif searched and self._cluster.unsearched and not reasons:
            self._risk(
                group, f"{searched[0]} may be on a node that did not respond ({'; '.join(self._cluster.unsearched)})"
            )
        if not reasons and not together and len(group) > 1:
            return  # the managers keep services together that move a shared volume
        node = self._choose(group, reasons) if reasons else self._first_node(group, pinned)
        if not node:
            return
        for each in group:
            if self._eligible([each]) != {node} or (together and not _constraints(each.spec)):
                _constrain(each, node)
                self._note(each, f"runs only on node {self._names([node])}, for {next(iter(reasons), _need(each))}")

    def _new_directories(self, service: StackService) -> list[str]:
        """Those that it has not run with. With `prefer`, the user says that they are shared storage."""
        current, has_run = self._current.get(service.spec.name), self._cluster.homes.get(service.spec.name)
        used = _binds(current.spec) if current is not None and has_run else set()
        tied = service.spec.labels.get(VOLUMES) in ("stay", "move")
        return [path for path in service.directories if tied and path not in used]

    def _directory(self, path: str, group: list[StackService]) -> set[str]:
        """The nodes on which it has data. One that already has these services, or another user, counts first."""
        nodes = {row.node_id for row in self._cluster.directories if row.name == path} & self._cluster.nodes.keys()
        return nodes & self._users_of({path}).union(*map(self._homes, group)) or nodes

    def _users_of(self, paths: set[str]) -> set[str]:
        users = (name for name, each in self._current.items() if _binds(each.spec) & paths)
        return {node for name in users for node in self._cluster.homes.get(name, ())}

    def _choose(self, group: list[StackService], reasons: Mapping[str, set[str]]) -> str:
        """The one node that has all the data; empty if there is none."""
        eligible = self._eligible(group)
        found = {node for nodes in reasons.values() for node in (nodes & eligible or nodes)}
        if len(found) == 1 and found <= eligible:
            return found.pop()
        if len(group) == 1 and found == eligible and self._needs_no_single_copy(group[0]):
            return ""
        where = ", ".join(f"{what} is on {self._names(nodes)}" for what, nodes in reasons.items())
        self._risk(group, where + ("" if found <= eligible else ", which the placement constraints exclude"))
        return self._first_node(group, set()) if len(group) > 1 or group[0].needs_project else ""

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
        chosen = own or [row for row in rows if row.slots] or rows
        if unused := [row.node_id for row in rows if row not in chosen and not row.slots]:
            self._note(group[0], f"volume {name} also exists on {self._names(unused)}, where no service uses it")
        return chosen

    def _is_settled(self, service: StackService, copies: Mapping[str, Sequence[SwarmVolume]]) -> bool:
        """Whether it has run, and gets no volume that has data elsewhere."""
        existing = (copies[name] for name in self._volumes([service]) if copies[name])
        homes = self._cluster.homes.get(service.spec.name, set())
        directories = (self._directory(path, [service]) for path in self._new_directories(service))
        return (
            bool(homes)
            and all(nodes <= homes for nodes in directories)
            and all(any(_uses(service, row) for row in rows) for rows in existing)
        )

    def _homes(self, service: StackService) -> set[str]:
        """The nodes that its tasks cannot leave."""
        tied = service.spec.labels.get(VOLUMES) in ("stay", "move")
        return self._cluster.homes.get(service.spec.name, set()) if tied else set()

    def _pinned(self, service: StackService) -> list[str]:
        """By an earlier deployment."""
        current = self._current.get(service.spec.name)
        before = [each for each in _constraints(current.spec) if each.startswith(NODE_IS)] if current else []
        nodes = (each.removeprefix(NODE_IS) for each in before if each not in _constraints(service.spec))
        return [node for node in nodes if node in self._eligible([service])]

    def _eligible(self, group: Iterable[StackService]) -> set[str]:
        wanted = constraints.parse(text for each in group for text in _constraints(each.spec))
        return {node.id for node in self._cluster.nodes.values() if constraints.satisfied(wanted, node)}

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

    def _risk(self, group: Iterable[StackService], text: str) -> None:
        self.risks.append(f"{', '.join(each.spec.name for each in group)}: {text}")


def _need(service: StackService) -> str:
    if service.needs_project:
        return "a directory of the project"
    if service.shared_volume:
        return f"the volume {service.shared_volume}, which another service mounts too"
    return f"the directory {service.directories[0]}" if service.directories else "its volumes"


def _uses(service: StackService, row: SwarmVolume) -> bool:
    return any(slot.partition(".")[0] == service.spec.name for slot in row.slots)


def _is_engine_socket(path: str) -> bool:
    return path.endswith(("/docker.sock", "/shoal.sock"))


def _moves(service: StackService) -> bool:
    return service.spec.labels.get(VOLUMES) == "move"


def _stays(spec: ServiceSpec) -> bool:
    return spec.labels.get(VOLUMES, "stay") == "stay"


def _binds(spec: ServiceSpec) -> set[str]:
    return {mount.source for mount in spec.task_template.container_spec.mounts if mount.type == "bind"}


def _written_paths(spec: ServiceSpec) -> dict[str, str]:
    """By path in the container."""
    mounts = spec.task_template.container_spec.mounts
    return {each.target: each.source for each in mounts if each.type == "bind" and not each.read_only}


def _writes(spec: ServiceSpec, volume: str) -> bool:
    return any(each.source == volume and not each.read_only for each in spec.task_template.container_spec.mounts)


def _constraints(spec: ServiceSpec) -> list[str]:
    return (spec.task_template.placement or Placement()).constraints


def _constrain(service: StackService, node: str) -> None:
    task = service.spec.task_template
    placement = replace(task.placement or Placement(), constraints=[*_constraints(service.spec), NODE_IS + node])
    service.spec = replace(service.spec, task_template=replace(task, placement=placement))
