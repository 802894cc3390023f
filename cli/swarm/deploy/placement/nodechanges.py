"""Services whose constraints exclude the node that has their data. Pure."""

from __future__ import annotations

from msgspec.structs import replace

from cli.swarm.deploy import relocation
from cli.swarm.deploy.locations import Tie, constraints_of, with_constraints
from cli.swarm.deploy.model import StackService
from cli.swarm.deploy.placement.directories import directory_name, may_locate_directory
from cli.swarm.deploy.placement.specs import keeps_node, moves
from cli.swarm.deploy.placement.state import State


def keep_constraints(state: State, service: StackService) -> None:
    """A rollback leaves data alone, so it does not undo a change of node. Only volumes with `move` go back: the
    directories on the earlier node are outdated."""
    current = state.current.get(service.spec.name)
    if current is None or (moves(service) and not service.directories):
        return
    homes, earlier = _present_homes(state, service), service.spec
    if not relocation.excluded_homes(homes, state.allowed([service]), state.replicas(service)):
        return
    service.spec = with_constraints(earlier, constraints_of(current.spec))
    if relocation.excluded_homes(homes, state.allowed([service]), state.replicas(service)):
        service.spec = earlier  # the present constraints are no better
    else:
        state.note(service, f"keeps its present constraints, because its data is on {state.names(set(homes))}")


def check_constraints(state: State, service: StackService) -> None:
    """A task whose constraints exclude its node is stopped. With `stay`, its successor waits for that node, unless
    the location names another one."""
    name, cluster = service.spec.name, state.cluster
    homes, allowed = _present_homes(state, service), state.allowed([service])
    excluded = relocation.excluded_homes(homes, allowed, state.replicas(service))
    if not excluded:
        return
    if not allowed:
        state.refusals.append(f"{name}: no node meets its placement constraints")
        return
    if moves(service):
        _check_directories_of_move(state, service, excluded, allowed)
        return
    # A location names one node, so it cannot tell each of several replicas where to go.
    can_relocate = cluster.locations is not None and len(set(homes)) == 1
    copies = relocation.nodes_with_copies(cluster, service, homes[0], allowed) if can_relocate else set()
    # The files that a rollback finds on the earlier node are those that the service has left there.
    if copies and not state.stack.is_rollback:
        target = state.names([relocation.best_node(cluster, copies)])
        state.note(service, f"changes to node {target}. What it has written on {state.names(excluded)} stays there")
    elif name not in state.at_risk:
        text = f"its data is on {state.names(excluded)}, which the placement constraints exclude"
        remedies = relocation.remedies(service, is_rollback=state.stack.is_rollback, can_relocate=can_relocate)
        state.risk([service], text, *remedies)
    if can_relocate:
        _relocate(state, service, copies or allowed)


def _present_homes(state: State, service: StackService) -> list[str]:
    """The node of each replica that stays with its data, if that node is still in the swarm."""
    if not keeps_node(service.spec):
        return []
    homes = relocation.present_homes(state.cluster, service.spec.name)
    return [node for node in homes if node in state.cluster.nodes]


def _check_directories_of_move(state: State, service: StackService, homes: set[str], allowed: set[str]) -> None:
    """Only its volumes move, and the managers choose any of the allowed nodes for them."""
    lacking: set[str] = set()
    for home in homes:
        lacking |= allowed - relocation.nodes_with_directories(state.cluster, service, home, allowed)
    if lacking:
        text = f"would move to {state.names(lacking)} without the files in its directories on {state.names(homes)}"
        state.risk([service], text, relocation.COPY_TOO)


def _relocate(state: State, service: StackService, nodes: set[str]) -> None:
    name = service.spec.name
    if name not in state.ties or state.ties[name].node not in nodes:
        state.ties.pop(name, None)
        node = relocation.best_node(state.cluster, nodes)
        if may_locate_directory(state, service) and state.replicas(service) <= 1 and not service.shared_volume:
            state.ties[name] = Tie(node, directory_name(state, service), shared=False)
        else:
            state.tie(service, node)
            state.ties[name] = replace(state.ties[name], shared=state.ties[name].shared or state.replicas(service) > 1)
    state.new_homes[name] = state.ties[name].node
