"""Refuses a group of services for which no node has all data. Pure.

A flag allows only what it names. So it must name each place that a service would find empty, and it cannot allow
services to share a volume while their own data keeps them on different nodes.
"""

import shlex
from collections.abc import Mapping, Sequence

from api.rules.specs.specparts import constraints_of
from api.types.dataplan import RefusalCode
from manager.data.places import describe_place
from manager.data.plan import copies
from manager.data.plan.copies import host_directories_of, local_volumes_of
from manager.data.plan.placement.choices import Choices
from manager.data.plan.state import Planned
from manager.labels.volumelabels import has_move_policy


def refuse_separate_homes(choices: Choices, group: Sequence[Planned]) -> bool:
    """Return whether a service would need data on several nodes, on which services stay with it."""
    plan = choices.plan
    if plan.request.is_rollback:
        return False  # it has no file to correct, and returns to what has run
    homes = {service.name: _lasting_homes(choices, service) for service in group}
    owners = {
        name: service
        for service in group
        if homes[service.name]
        for name in local_volumes_of(service)
        if copies.has_run_with(service, name)
    }
    for taker in group:
        # What binds it to a node: its own data, and each volume that it gets from a service.
        ties = [("its data", taker)] if homes[taker.name] else []
        for name in local_volumes_of(taker):
            is_gained = name in owners and not copies.has_run_with(taker, name)
            if is_gained and homes[taker.name].isdisjoint(copies.recorded_nodes(plan, name)):
                ties.append((f"{describe_place(name)} of {owners[name].name}", owners[name]))
        for what, other in ties[1:]:
            first_what, first = ties[0]
            if homes[first.name].isdisjoint(homes[other.name]):
                text = (
                    f"{first_what} is on {plan.node_names(homes[first.name])}, but {what} is on "
                    f"{plan.node_names(homes[other.name])}"
                )
                plan.refuse(taker, RefusalCode.NO_NODE, f"{text}. {_advise_move(choices, group, first, other)}")
                return True
    return False


def _lasting_homes(choices: Choices, service: Planned) -> set[str]:
    """The nodes that its tasks leave neither for a location nor for the file's constraints."""
    return choices.home_nodes_of(service) & copies.find_allowed_nodes(choices.plan, [service])


def _advise_move(choices: Choices, group: Sequence[Planned], taker: Planned, owner: Planned) -> str:
    """The service that the edit changes moves, if it can. Those that share its node in the group go with it."""
    plan = choices.plan
    for mover, stayer in ((taker, owner), (owner, taker)):
        targets = _lasting_homes(choices, stayer)
        movers = [service for service in group if _lasting_homes(choices, service) & _lasting_homes(choices, mover)]
        is_allowed = len(targets) == 1 and targets <= copies.find_allowed_nodes(plan, movers)
        if not is_allowed or any(copies.find_own_directories(service) for service in movers):
            continue
        commands = [command for service in movers for command in _prepare_move(service)]
        commands.append(f"shoal volume move {mover.name} {plan.node_names(targets)}")
        return f"To bring the volumes together, run these commands and deploy again: {' && '.join(commands)}"
    return (
        "Constraints or directories keep both on their nodes, so first move one of them to the other's node, in a "
        "deployment without this mount"
    )


def _prepare_move(service: Planned) -> list[str]:
    """The file's label and constraints do not apply yet, because its deployment is refused."""
    present = service.before.spec if service.before is not None else service.spec
    options = [] if has_move_policy(present.labels) else ["--label-add", "shoal.volumes=move"]
    for constraint in constraints_of(present):
        if constraint not in constraints_of(service.spec):
            options += ["--constraint-rm", constraint]
    return [shlex.join(["docker", "service", "update", "-d", *options, service.name])] if options else []


def find_emptied_places(
    choices: Choices, group: Sequence[Planned], places: Mapping[str, set[str]], node: str
) -> list[str]:
    """Return those that a service would find without their data, if the group is given `node`.

    Args:
        places: the nodes that have each one.
        node: empty if the scheduler chooses it.
    """
    emptied: dict[str, None] = {}
    for service in group:
        homes = _lasting_homes(choices, service)
        nodes = homes or ({node} if node else choices.eligible_nodes([service]))
        for name in (*local_volumes_of(service), *host_directories_of(service), *service.given.project_paths):
            is_kept = bool(homes) and copies.has_run_with(service, name)
            if name in places and not is_kept and not nodes <= places[name]:
                emptied[name] = None
    return list(emptied)
