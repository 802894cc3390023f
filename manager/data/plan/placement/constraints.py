"""Decides about constraints that exclude the node with a service's data. Pure."""

from typing import Final

from api.rules.specs.specparts import constraints_of, with_constraints
from api.types.dataplan import RefusalCode
from api.types.labels import PREFER, VOLUMES
from manager.data.locations import location_of
from manager.data.plan import copies
from manager.data.plan.copies import find_allowed_nodes, host_directories_of, local_volumes_of
from manager.data.plan.placement.choices import Choices
from manager.data.plan.state import Planned
from manager.labels.volumelabels import has_move_policy

_MOVE: Final = "To take the volumes to the new node, set the label shoal.volumes: move"
_COPY: Final = "To change the node, copy the directory to the same path on the new node, and deploy again"
_COPY_TOO: Final = "Copy its directories to the same paths there first"
_RECREATE: Final = "To change the nodes, copy the data, remove the service with docker service rm, and deploy again"
_FROM_FILE: Final = "To stay on that node, deploy the earlier version from a file whose constraints allow it"


def keep_node(choices: Choices, service: Planned) -> None:
    """A rollback leaves data alone, so it does not undo a change of node. Only volumes with `move` go back."""
    earlier = service.spec
    # Its spec does not show which paths are the project's, but has the location that the service has now.
    stored = location_of(choices.plan.view, earlier.labels)
    if stored is not None and (stored.shared or earlier.labels.get(VOLUMES) != PREFER):
        choices.locations[service.name] = copies.as_location(stored)
    if service.before is None or (has_move_policy(earlier.labels) and not host_directories_of(service)):
        return
    if _excluded_homes(choices, service):
        service.spec = with_constraints(earlier, constraints_of(service.before.spec))
        if _excluded_homes(choices, service):
            service.spec = earlier  # the present constraints are no better
        else:
            where = choices.plan.node_names(service.homes)
            choices.plan.warn(service, f"keeps its present constraints, because its data is on {where}")


def check(choices: Choices, service: Planned) -> None:
    """A task whose constraints exclude its node is stopped. With `stay`, its successor waits for that node, unless
    the location names another one."""
    plan, excluded, nodes = choices.plan, _excluded_homes(choices, service), find_allowed_nodes(choices.plan, [service])
    if not excluded:
        return
    if not nodes:
        plan.refuse(service, RefusalCode.NO_NODE, "no node meets its placement constraints")
        return
    old = plan.node_names(excluded)
    if has_move_policy(service.spec.labels):
        # Only its volumes move, and the managers choose any of the allowed nodes for them.
        prepared = nodes.intersection(*(copies.has_directories_of(plan, service, home, nodes) for home in excluded))
        if nodes != prepared:
            text = f"would move to {plan.node_names(nodes - prepared)} without the files in its directories on {old}"
            plan.refuse_unless_allowed([service], text, _COPY_TOO, places=copies.find_own_directories(service))
        return
    # A location names one node, so it cannot tell each of several replicas where to go. A volume of the same name
    # on another node is not known to be a copy, and a rollback would find the files that the service has left.
    has_one_node, prepared = len(set(service.homes)) == 1, set()
    if has_one_node and not local_volumes_of(service):
        prepared = copies.has_directories_of(plan, service, service.homes[0], nodes)
    if prepared and not plan.request.is_rollback:
        target = plan.node_names([choices.best_node(prepared)])
        plan.warn(service, f"changes to node {target}. What it has written on {old} stays there")
    else:
        text = f"its data is on {old}, which the placement constraints exclude"
        plan.refuse_unless_allowed([service], text, *_advise_moving(choices, service, has_one_node=has_one_node))
    located = choices.locations.get(service.name)
    if has_one_node and (located is None or located.node_id not in (prepared or nodes)):
        choices.locations.pop(service.name, None)
        choices.locate(service, choices.best_node(prepared or nodes))
    if has_one_node:
        service.homes = [choices.locations[service.name].node_id]


def _excluded_homes(choices: Choices, service: Planned) -> set[str]:
    """Those on which a replica would wait. A service that is also scaled down may not need all of them."""
    nodes = find_allowed_nodes(choices.plan, [service])
    usable = [home for home in service.homes if home in nodes]
    return set() if len(usable) >= max(service.replicas, 1) else choices.home_nodes_of(service) - nodes


def _advise_moving(choices: Choices, service: Planned, *, has_one_node: bool) -> list[str]:
    if choices.plan.request.is_rollback:
        return [_FROM_FILE]
    if local_volumes_of(service):
        return [_MOVE, _COPY_TOO] if host_directories_of(service) else [_MOVE]
    return [_COPY if has_one_node else _RECREATE]
