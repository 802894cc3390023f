"""Finds the one node that has the data of each group of services that share volumes. Pure."""

from __future__ import annotations

from collections.abc import Collection, Mapping, Sequence
from typing import Final

from api.types.labels import VOLUMES
from api.types.volumeviews import SwarmVolume
from cli.swarm.deploy.locations import constraints_of, stored_location
from cli.swarm.deploy.model import StackService
from cli.swarm.deploy.placement.directories import (
    check_lost_directories,
    check_other_project,
    check_silent_directories,
    new_directories,
    project_nodes,
)
from cli.swarm.deploy.placement.specs import data_need, keeps_node, moves, stays, written_project_paths
from cli.swarm.deploy.placement.state import REACH, State

_NOT_CURRENT: Final = ("old copy", "other data of")
_CHOOSE: Final = "Among several copies, choose one with deploy.placement.constraints, or remove the others"
_MOVE_LATER: Final = (
    "To move the data of a new or renamed service, deploy it on that node first, and then change its constraints"
)
_SHARED_STORAGE: Final = "For a path on shared storage, set the label shoal.volumes: prefer"
_SILENT: Final = "Start that node, or remove it with docker node rm"


def find_groups(state: State) -> list[list[StackService]]:
    groups: list[list[StackService]] = []
    for service in state.stack.services:
        names = state.volumes([service])
        if not service.spec.mode.on_each_node and (names or service.needs_project or service.directories):
            joined = [member for group in groups if names & state.volumes(group) for member in group]
            groups = [*(group for group in groups if not names & state.volumes(group)), [*joined, service]]
    return groups


def place_group(state: State, group: list[StackService]) -> None:
    copies = {name: _copies(state, name, group) for name in sorted(state.volumes(group))}
    pinned = {node for member in group for node in state.pinned(member)}
    together = (len(group) > 1 and not all(map(moves, group))) or any(member.needs_project for member in group)
    if all(_is_settled(state, member, copies) and (not together or constraints_of(member.spec)) for member in group):
        for member in group:
            check_lost_directories(state, member, new_directories(state, member))
            if together and not state.pinned(member):
                state.note(member, f"each node has its own copy of {data_need(member)}; check that its placement fits")
            # A location follows a volume that moves, which the constraint of an earlier release does not.
            follows = moves(member) and stored_location(state.cluster, state.current[member.spec.name].spec)
            if together or ((follows or stays(member.spec)) and not state.has_directory_location(member)):
                for node in state.pinned(member):
                    state.tie(member, node)
        return
    reasons = {f"volume {name}": {row.node_id for row in rows} for name, rows in copies.items() if rows}
    searched = [path for member in group for path in new_directories(state, member)]
    reasons |= {f"the directory {path}": nodes for path in searched if (nodes := state.directory(path, group))}
    reasons |= {
        f"the present data of {member.spec.name}": state.homes(member) for member in group if state.homes(member)
    }
    if any(member.needs_project for member in group):
        reasons["the project's directory"] = project_nodes(state, group)
    if _waits_for_lost_data(state, group, copies):
        return
    missing = [name for name, rows in copies.items() if not rows]
    if missing and state.cluster.unanswered and not reasons:
        state.risk(
            group,
            f"volume {missing[0]} may be on a node that did not respond ({'; '.join(state.cluster.unanswered)})",
            _SILENT,
        )
    elif searched and state.cluster.unsearched and not reasons:
        state.risk(
            group,
            f"{searched[0]} may be on a node that did not respond ({'; '.join(state.cluster.unsearched)})",
            _SILENT,
        )
    if not reasons and not together and len(group) > 1:
        return  # the managers keep services together that move a shared volume
    node = _choose(state, group, reasons) if reasons else _first_node(state, group, pinned)
    if not node:
        return
    for member in group:
        if reasons:
            check_silent_directories(state, member, node)
        if state.eligible([member]) != {node} or (together and not constraints_of(member.spec)):
            state.tie(member, node)
            state.note(member, f"runs only on node {state.names([node])}, for {next(iter(reasons), data_need(member))}")
        if member.needs_project and node != state.cluster.this_node:
            check_other_project(state, member, node)


def _waits_for_lost_data(state: State, group: list[StackService], copies: Mapping[str, Sequence[SwarmVolume]]) -> bool:
    """Whether the group stays tied to a node that has left the swarm, because no other node has its data."""
    nodes = state.cluster.nodes
    for row in state.cluster.volumes:
        is_lost = row.current and row.node_id not in nodes and row.name in copies and not copies[row.name]
        if is_lost and any(keeps_node(service.spec) for service in group):
            text = f"waits, because volume {row.name} is on a node that has left the swarm. See shoal doctor"
            for service in group:
                state.note(service, text)
                if state.cluster.locations is not None:
                    state.tie(service, row.node_id)
            return True
    for service in group:
        check_lost_directories(state, service, [*service.directories, *written_project_paths(service)])
    return False


def _choose(state: State, group: list[StackService], reasons: Mapping[str, set[str]]) -> str:
    """The one node that has all the data; empty if there is none."""
    eligible = state.eligible(group)
    found = {node for nodes in reasons.values() for node in (nodes & eligible or nodes)}
    if len(found) == 1 and found <= eligible:
        return found.pop()
    if len(group) == 1 and found == eligible and _needs_no_single_copy(state, group[0]):
        return ""
    if len(group) == 1 and found <= eligible and _inherits_slots(state, group[0], reasons):
        return ""
    where = ", ".join(f"{what} is on {state.names(nodes)}" for what, nodes in reasons.items())
    remedies = [_CHOOSE if any(len(nodes & eligible) > 1 for nodes in reasons.values()) else REACH]
    # The managers move only the volumes of a service that has run on them.
    if not found <= eligible and any(moves(service) and service.spec.name not in state.current for service in group):
        remedies.append(_MOVE_LATER)
    if any(service.directories for service in group):
        remedies.append(_SHARED_STORAGE)
    state.risk(group, where + ("" if found <= eligible else ", which the placement constraints exclude"), *remedies)
    return _first_node(state, group, set()) if len(group) > 1 or group[0].needs_project else ""


def _inherits_slots(state: State, service: StackService, reasons: Collection[str]) -> bool:
    """Whether each copy has the data of other replicas of a removed service. The managers then start each replica
    on the copy of its slot."""
    names = sorted(state.volumes([service]))
    if not keeps_node(service.spec) or not set(reasons) <= {f"volume {name}" for name in names}:
        return False
    nodes: dict[int, set[str]] = {}
    for row in (row for name in names for row in _copies(state, name, [service])):
        slots = _inherited_slots(state, row, service)
        if not slots:
            return False
        for slot in slots:
            nodes.setdefault(slot, set()).add(row.node_id)
    return all(len(found) == 1 for found in nodes.values())


def _inherited_slots(state: State, row: SwarmVolume, service: StackService) -> set[int]:
    """The replicas of this service that take the copy over. None do while one of its owners remains."""
    owners = [owner.rpartition(".") for owner in row.owners]
    if any(name in state.remaining for name, _, _ in owners):
        return set()
    return {int(slot) for _, _, slot in owners if int(slot) <= max(state.replicas(service), 1)}


def _needs_no_single_copy(state: State, service: StackService) -> bool:
    return state.replicas(service) > 1 or (VOLUMES not in service.spec.labels and not service.needs_project)


def _first_node(state: State, group: list[StackService], pinned: set[str]) -> str:
    """For services without known data; empty if any node will do. A new directory goes where another service
    has it, or else where `docker compose up` would have put it."""
    this, (first, *others) = state.cluster.this_node, group
    eligible = state.eligible(group)
    if others or first.needs_project:
        active = sorted(node for node in eligible if state.is_active(node))
        return next((node for node in (*pinned, this, *active) if node in active), "")
    if not first.directories or not stays(first.spec) or len(eligible) < 2:
        return ""
    (node, *more) = state.users_of(set(first.directories)) & eligible or {this}
    if not more and node in eligible and state.is_active(node) and state.replicas(first) <= 1:
        return node
    state.note(first, f"each node has its own {first.directories[0]}, and a task stays on its first node")
    return ""


def _copies(state: State, name: str, group: list[StackService]) -> list[SwarmVolume]:
    """Of a volume. A copy that is in use counts before the others."""
    rows = [row for row in state.cluster.volumes if row.name == name and not row.status.startswith(_NOT_CURRENT)]
    rows = [row for row in rows if row.node_id in state.cluster.nodes]
    own = [row for row in rows if any(_uses(member, row) for member in group)]
    chosen = own or [row for row in rows if row.slots] or [row for row in rows if row.current] or rows
    # A replica that was scaled away has left a copy too. The file's constraints may still choose that one.
    inherited = [row for row in chosen if any(_inherited_slots(state, row, service) for service in group)]
    if inherited and {row.node_id for row in inherited} <= state.eligible(group):
        chosen = [row for row in chosen if row in inherited or not row.owners or _has_present_owner(state, row)]
    if unused := [row.node_id for row in rows if row not in chosen and not row.slots]:
        state.note(group[0], f"volume {name} also exists on {state.names(unused)}, where no service uses it")
    return chosen


def _has_present_owner(state: State, row: SwarmVolume) -> bool:
    """Whether the copy belongs to a service that stays, or to one of another stack."""
    users = {slot.rpartition(".")[0] for slot in row.slots}
    return any(name in state.remaining or name not in state.current for name in users)


def _is_settled(state: State, service: StackService, copies: Mapping[str, Sequence[SwarmVolume]]) -> bool:
    """Whether it has run, and gets no volume that has data elsewhere."""
    existing = (copies[name] for name in state.volumes([service]) if copies[name])
    homes = state.cluster.homes.get(service.spec.name, set())
    directories = (state.directory(path, [service]) for path in new_directories(state, service))
    return (
        bool(homes)
        and (not written_project_paths(service) or bool(homes & state.eligible([service])))
        and all(nodes <= homes for nodes in directories)
        and all(any(_uses(service, row) for row in rows) for rows in existing)
    )


def _uses(service: StackService, row: SwarmVolume) -> bool:
    return any(slot.partition(".")[0] == service.spec.name for slot in row.slots)
