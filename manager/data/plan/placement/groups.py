"""Chooses one node for the services that share volumes, and for each service with directories. Pure."""

from collections.abc import Collection, Mapping, Sequence
from typing import Final

from msgspec.structs import replace

from api.rules.specs.specparts import constraints_of
from api.types.labels import PREFER, VOLUMES
from api.types.objects import Node
from manager.data.places import describe_place, is_path, name_for_slot
from manager.data.plan import copies
from manager.data.plan.copies import host_directories_of, local_volumes_of
from manager.data.plan.placement import conflicts
from manager.data.plan.placement.choices import REACH, Choices
from manager.data.plan.state import Planned
from manager.data.replicas import shares_one_copy
from manager.labels.definitions import STAY, stays_with_data, volume_policy
from manager.labels.volumelabels import has_move_policy

_CHOOSE: Final = "Among several copies, choose one with deploy.placement.constraints, or remove the others"
_MOVE_LATER: Final = (
    "To move the data of a new or renamed service, deploy it on that node first, and then change its constraints"
)
_COPY_FILES: Final = (
    "If the service only reads the project's files, add :ro to their mounts, so that any node gets a copy"
)
_SHARED_STORAGE: Final = "For a path on shared storage, set the label shoal.volumes: prefer"


def find_groups(choices: Choices) -> list[list[Planned]]:
    """Services that share a volume are in one."""
    groups: list[tuple[set[str], list[Planned]]] = []
    for service in choices.plan.services:
        names = set(local_volumes_of(service))
        if not service.spec.mode.on_each_node and (
            names or service.given.project_paths or host_directories_of(service)
        ):
            joined = [group for group in groups if not names.isdisjoint(group[0])]
            groups = [group for group in groups if names.isdisjoint(group[0])]
            members = [*(member for _, group in joined for member in group), service]
            groups.append((names.union(*(theirs for theirs, _ in joined)), members))
        elif service.given.project_paths or choices.shared_volume(service):
            choices.plan.warn(
                service, "each node has its own copy of its data; check that its placement fits", is_standing=True
            )
    return [group for _, group in groups]


def assign_group(choices: Choices, group: list[Planned]) -> None:
    plan = choices.plan
    if members := [service for service in group if _is_placed_by_sets(choices, service)]:
        _assign_members(choices, members, [service for service in group if service not in members])
        return
    has_project = any(service.given.project_paths for service in group)
    together = has_project or (len(group) > 1 and not all(has_move_policy(service.spec.labels) for service in group))
    needs = _needs(choices, group)
    if _waits_for_lost_data(choices, group):
        return
    if all(
        _has_its_data(choices, service, needs) and (not together or constraints_of(service.spec)) for service in group
    ):
        for service in group:
            _keep_with_data(choices, service, together=together)
        return
    if conflicts.refuse_separate_homes(choices, group):
        return
    doubtful, places = _doubtful_places(choices, group, needs), needs
    needs = {describe_place(name): nodes for name, nodes in needs.items()}
    needs |= {
        f"the present data of {service.name}": choices.home_nodes_of(service)
        for service in group
        if choices.home_nodes_of(service)
    }
    if has_project:
        needs["the project's directory"] = nodes = _project_nodes(choices, group)
        places |= {path: nodes for service in group for path in service.given.project_paths}
    node = _choose(choices, group, needs, places, doubtful) if needs else _first_node(choices, group, together=together)
    if not node:
        return
    for service in group:
        if choices.eligible_nodes([service]) != {node} or (together and not constraints_of(service.spec)):
            if choices.present_location(service) is None:
                reason = next(iter(needs), "the data that it shares" if together else "its directory")
                plan.result.lines.append(f"run {service.name} on {plan.node_names([node])}, for {reason}")
            choices.locate(service, node)
        if service.given.project_paths and node != choices.this_node:
            _check_other_project(choices, service, node)


def _is_placed_by_sets(choices: Choices, service: Planned) -> bool:
    """Whether it is a replicated service whose members' sets have all the data that it needs."""
    if not service.sets or service.given.project_paths or host_directories_of(service):
        return False
    # A member without a set starts empty, whatever an earlier one has left under its name.
    for number in service.sets.keys() & set(service.slots):
        names = {name_for_slot(place.name, number) for place in service.places} & set(local_volumes_of(service))
        gained = names - set(service.sets[number].volume_set.volumes) - service.earlier_places
        if any(map(choices.plan.copies_of, gained)):
            return False
    return True


def _assign_members(choices: Choices, members: Sequence[Planned], sidecars: list[Planned]) -> None:
    """The scheduler takes each member to its set. Only the other services on these volumes need a location."""
    plan = choices.plan
    for service in members:
        if sidecars and (present := choices.present_location(service)) is not None:
            choices.locate(service, present.node_id)  # so that an unchanged file changes no label
        if service.before is None and service.replicas:
            for number in sorted(service.sets.keys() & set(service.slots)):
                node = plan.node_names([service.sets[number].volume_set.node_id])
                plan.result.lines.append(f"run {service.name}.{number} on {node}, which has that member's volumes")
    first = members[0]
    sets = [first.sets[number].volume_set for number in (*first.slots, *first.sets) if number in first.sets]
    for sidecar in sidecars:
        names = set(local_volumes_of(sidecar))
        nodes = [volume_set.node_id for volume_set in sets if not names.isdisjoint(volume_set.volumes)]
        eligible = [node for node in nodes if node in choices.eligible_nodes([sidecar])]
        if (present := choices.present_location(sidecar)) is not None:
            choices.locate(sidecar, present.node_id)
        elif eligible and not sidecar.homes and sidecar.replicas <= 1 and not constraints_of(sidecar.spec):
            plan.result.lines.append(f"run {sidecar.name} on {plan.node_names(eligible[:1])}, beside {first.name}")
            choices.locate(sidecar, eligible[0])
    if sidecars:
        assign_group(choices, sidecars)  # their other data may be elsewhere


def _needs(choices: Choices, group: Sequence[Planned]) -> dict[str, set[str]]:
    """The nodes that have each existing volume of the group, and each directory that a service gets."""
    plan = choices.plan
    names = sorted({name for service in group for name in local_volumes_of(service)})
    needs = {name: copies.nodes_with_volume(plan, name, group) for name in names}
    for service in group:
        for name in _read_only_volumes(service):
            if copies.has_run_with(service, name):
                needs[name] = needs[name] & set(service.homes) or needs[name]
        # With `prefer`, the user says that its directories are shared storage.
        if not stays_with_data(service.spec.labels):
            continue
        for path in host_directories_of(service):
            if not copies.has_run_with(service, path):
                nodes = copies.nodes_with_files(plan, path)
                needs[path] = nodes & choices.home_nodes_of(service) or nodes
    unknown = [name for name, nodes in needs.items() if not nodes]
    if unknown and plan.survey.silent:
        for service in group:
            service.record = replace(service.record, is_unconfirmed=service.before is None)
        # When that node returns, it reports its volumes, but not its directories. An automatic rollback never asks.
        paths = [] if plan.request.is_restore else list(filter(is_path, unknown))
        paths = [path for path in paths if not copies.recorded_nodes(plan, path)]  # those are known to be empty
        paths = [path for path in paths if not _stays_unused(group, path)]
        if named := [name for name in unknown if name in paths or copies.is_only_in_history(plan, name)]:
            text = f"{describe_place(named[0])} may be on {plan.node_names(plan.survey.silent)}, which did not respond"
            plan.refuse_unless_allowed(
                group, text, "Start that node, or remove it with shoal node remove NODE", places=named
            )
    return {name: nodes for name, nodes in needs.items() if nodes}


def _stays_unused(group: Sequence[Planned], path: str) -> bool:
    """Whether its services already mount the directory, and get no replica. A deployment that adds one checks it."""
    users = [service for service in group if path in host_directories_of(service)]
    return all(path in service.earlier_places and not service.replicas for service in users)


def _read_only_volumes(service: Planned) -> set[str]:
    """Return those that it has written, if no label keeps it with them. A file that writes nothing gets no label."""
    places = (
        [] if volume_policy(service.spec.labels) else [name for name in service.read_only_data if not is_path(name)]
    )
    return {name_for_slot(name, slot) for name in places for slot in service.slots}


def _has_its_data(choices: Choices, service: Planned, needs: Mapping[str, set[str]]) -> bool:
    """Whether it has run, and gets nothing that has data elsewhere."""
    homes = set(service.homes)
    if not homes or (_written_project_paths(choices, service) and not homes & choices.eligible_nodes([service])):
        return False
    if _read_only_volumes(service) and choices.present_location(service) is None:
        return False  # it needs a location in place of the label
    gained = [
        name
        for name in (*local_volumes_of(service), *host_directories_of(service))
        if not copies.has_run_with(service, name)
    ]
    return all(is_path(name) and needs[name] <= homes for name in gained if name in needs)


def _keep_with_data(choices: Choices, service: Planned, *, together: bool) -> None:
    present, policy = choices.present_location(service), service.spec.labels.get(VOLUMES, STAY)
    if present is None:
        if together and len(choices.eligible_nodes([service])) > 1:
            choices.plan.warn(
                service, "each node has its own copy of its data; check that its placement fits", is_standing=True
            )
    # A location follows a volume that moves, which the constraint of an earlier release does not.
    elif together or policy == STAY or (has_move_policy(service.spec.labels) and present.name):
        choices.locate(service, present.node_id)


def _waits_for_lost_data(choices: Choices, group: Sequence[Planned]) -> bool:
    """Whether the group stays with a node that has left the swarm, because no other node has its volume."""
    plan = choices.plan
    for name in sorted({name for service in group for name in local_volumes_of(service)}):
        rows = plan.copies_of(name)
        lost = [row for row in rows if plan.view.get(Node, row.node_id) is None and row.current]
        if lost and len(lost) == len(rows) and any(stays_with_data(service.spec.labels) for service in group):
            for service in group:
                plan.warn(
                    service, f"waits, because volume {name} is on a node that has left the swarm. See sudo shoal doctor"
                )
                choices.locate(service, lost[0].node_id)
            return True
    for service in group:
        paths = host_directories_of(service) if service.spec.labels.get(VOLUMES) != PREFER else []
        for path in (*paths, *_written_project_paths(choices, service)):
            recorded = copies.recorded_nodes(plan, path)
            if recorded and not plan.copies_of(path) and not any(plan.view.get(Node, node) for node in recorded):
                text = f"the directory {path} was on a node that has left the swarm"
                plan.refuse_unless_allowed(
                    [service], text, "Copy the directory to the same path on another node", places=[path]
                )
    return False


def _doubtful_places(choices: Choices, group: Sequence[Planned], needs: Mapping[str, set[str]]) -> list[str]:
    """Return those that a flag must name if no node has all data: the ambiguous or unreachable ones, if any."""
    eligible = choices.eligible_nodes(group)
    return [name for name, nodes in needs.items() if len(nodes & eligible) != 1] or list(needs)


def _choose(
    choices: Choices,
    group: Sequence[Planned],
    needs: Mapping[str, set[str]],
    places: Mapping[str, set[str]],
    doubtful: Sequence[str],
) -> str:
    """The one node that has all the data; empty if there is none, or if the service needs none.

    `needs` has the nodes by a description of the data, and `places` by the name that a flag gives it.
    """
    plan, eligible, (first, *others) = choices.plan, choices.eligible_nodes(group), group
    with_data = {node for nodes in needs.values() for node in (nodes & eligible or nodes)}
    if len(with_data) == 1 and with_data <= eligible:
        return with_data.pop()
    if not others and with_data <= eligible and _has_a_copy_per_replica(choices, first, with_data, needs):
        return ""
    remedies = [_CHOOSE if any(len(nodes & eligible) > 1 for nodes in needs.values()) else REACH]
    # The managers move only the volumes of a service that has run on them.
    if not with_data <= eligible and any(
        has_move_policy(service.spec.labels) and service.before is None for service in group
    ):
        remedies.append(_MOVE_LATER)
    if any(map(host_directories_of, group)):
        remedies.append(_SHARED_STORAGE)
    where = ", ".join(f"{what} is on {plan.node_names(nodes)}" for what, nodes in needs.items())
    if not with_data <= eligible:
        where += ", which the placement constraints exclude"
    # A task stays on the node of its data, whichever node the plan would choose.
    homes = eligible & {node for service in group for node in choices.home_nodes_of(service)}
    node = choices.best_node(homes or eligible) if others or first.given.project_paths else ""
    emptied = conflicts.find_emptied_places(choices, group, places, node)
    if any(path in service.given.project_paths for service in group for path in emptied):
        remedies.insert(0, _COPY_FILES)
    for names in [[name] for name in emptied] or [list(doubtful)]:
        plan.refuse_unless_allowed(group, where, *remedies, places=names)
    return node


def _has_a_copy_per_replica(choices: Choices, service: Planned, nodes: set[str], needs: Collection[str]) -> bool:
    plan, spec = choices.plan, service.spec
    needs_one_copy = service.replicas <= 1 and (VOLUMES in spec.labels or bool(service.given.project_paths))
    if nodes == choices.eligible_nodes([service]) and not needs_one_copy:
        return True
    if not stays_with_data(spec.labels) or not set(needs) <= set(map(describe_place, local_volumes_of(service))):
        return False
    # The scheduler starts each replica on the copy that its slot had in a removed service.
    rows = [row for name in local_volumes_of(service) for row in plan.copies_of(name) if row.node_id in nodes]
    slots = {(slot, row.node_id) for row in rows for slot in copies.inherited_slots(plan, row, service)}
    return {node for _, node in slots} == nodes and len(dict(slots)) == len(slots)


def _first_node(choices: Choices, group: Sequence[Planned], *, together: bool) -> str:
    """For new data; empty if any node will do. A directory goes where `docker compose up` would have put it."""
    eligible, first = choices.eligible_nodes(group), group[0]
    present = {location.node_id for service in group if (location := choices.present_location(service)) is not None}
    if together:
        return choices.best_node(present & eligible or eligible)
    if (
        len(group) > 1
        or not host_directories_of(first)
        or first.spec.labels.get(VOLUMES, STAY) != STAY
        or len(eligible) < 2
    ):
        return ""  # the scheduler keeps services together that move a shared volume
    used = {node for path in host_directories_of(first) for node in copies.recorded_nodes(choices.plan, path)}
    nodes = used & eligible or {choices.default_node()} & eligible
    if not nodes and any(choices.is_shared(first, path) for path in host_directories_of(first)):
        nodes = {choices.best_node(eligible)}  # its readers cannot follow the scheduler's choice
    has_one_copy = first.replicas <= 1 or shares_one_copy(first.spec, first.record)
    return min(nodes) if len(nodes) == 1 and has_one_copy and choices.is_active(min(nodes)) else ""


def _written_project_paths(choices: Choices, service: Planned) -> list[str]:
    return [mount.place for mount in service.mounts if mount.place in service.given.project_paths]


def _project_nodes(choices: Choices, group: Sequence[Planned]) -> set[str]:
    """The project's files are on this node. But if services write to them, the deployment may come from another
    manager than the one that has the data."""
    plan, eligible = choices.plan, choices.eligible_nodes(group)
    paths = [path for service in group for path in _written_project_paths(choices, service)]
    used = {node for path in paths for node in copies.recorded_nodes(plan, path)}
    filled = {row.node_id for path in paths for row in plan.copies_of(path)}
    nodes = used & eligible or filled & eligible or filled or {choices.this_node}
    return {choices.this_node} if choices.this_node in nodes & eligible else nodes


def _check_other_project(choices: Choices, service: Planned, node: str) -> None:
    plan, name = choices.plan, choices.plan.node_names([node])
    for path in service.given.project_paths:
        filled = {row.node_id for row in plan.copies_of(path)}
        if choices.this_node in filled and node not in filled and not copies.has_run_with(service, path):
            text = f"its data is on {name}, which has no files in {path}. Deploy from {name}"
            plan.refuse_unless_allowed([service], text, places=[path])
            return
    plan.warn(
        service,
        f"mounts the project's paths of {name}, which has its data, and not those of this node",
        is_standing=True,
    )
