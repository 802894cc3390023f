"""Published ports and routes that go from one service of the stack to another, while both stay. Pure.

The managers give neither to two services at once. So the giver releases a port just before the taker is sent, and gets
a higher priority for a route, with which it serves until its own update.
"""

from collections.abc import Collection, Iterator, Mapping, Sequence
from graphlib import CycleError, TopologicalSorter
from typing import NamedTuple

from msgspec.structs import replace

from api.rules.labels import httplabels, publishing
from api.rules.rollout.addresses import name_port
from api.types.labels import MESH
from api.types.swarm import ServiceSpec
from cli.swarm.deploy.model import Stack
from cli.swarm.deploy.plan.replacement import outranking_labels, published_ports
from cli.swarm.deploy.swarm import Deployed

Port = tuple[str, int]


class Move(NamedTuple):
    giver: str
    taker: str
    ports: frozenset[Port]
    priorities: Mapping[str, str]
    """The labels with which the giver keeps its routes. Empty if the taker gets none of them."""
    giver_waits: bool = False
    """The giver is sent after the taker, so that it keeps its ports and routes for as long as possible."""


def find_moves(stack: Stack, current: Mapping[str, Deployed]) -> list[Move]:
    moves = []
    for giver in stack.services:
        before = current.get(giver.spec.name)
        if before is None:
            continue
        ports = published_ports(before.spec) - published_ports(giver.spec)
        routes = _list_routes(before.spec) - _list_routes(giver.spec)
        if not ports and not routes:
            continue
        others = replace(stack, services=[service for service in stack.services if service is not giver])
        for taker in others.services:
            taken = frozenset(ports & published_ports(taker.spec))
            priorities = outranking_labels(before.spec, others, current) if routes & _list_routes(taker.spec) else {}
            if taken or priorities:
                moves.append(Move(giver.spec.name, taker.spec.name, taken, priorities))
    return moves


def _list_routes(spec: ServiceSpec) -> set[tuple[str, str, int]]:
    routes = httplabels.routes(spec.labels)
    return {(host, path, route.priority) for route in routes for host in route.hosts for path in route.paths}


def with_order(moves: Sequence[Move], stack: Stack, replaced: Collection[str]) -> list[Move]:
    """A giver waits unless its taker needs its new tasks first. `replaced`: the services that get other tasks."""
    graph = {service.spec.name: set(service.after) for service in stack.services}
    ordered: list[Move] = []
    for move in moves:
        unneeded = set() if move.giver in replaced else {move.giver}
        trial = {name: after - unneeded for name, after in graph.items()}
        sorter = TopologicalSorter(trial)
        for waiting in (move, *(earlier for earlier in ordered if earlier.giver_waits)):
            sorter.add(waiting.giver, waiting.taker)
        try:
            sorter.prepare()
        except CycleError:
            ordered.append(move)
        else:
            graph = trial
            ordered.append(move._replace(giver_waits=True))
    return ordered


def with_priorities(spec: ServiceSpec, moves: Sequence[Move]) -> ServiceSpec:
    labels = {name: value for move in moves if move.giver == spec.name for name, value in move.priorities.items()}
    return replace(spec, labels=spec.labels | labels)


def has_only_other_priorities(before: ServiceSpec, after: ServiceSpec) -> bool:
    names = {f"{httplabels.prefix_of(route.name)}priority" for route in httplabels.routes(before.labels)}
    return after == replace(
        before, labels=before.labels | {name: after.labels[name] for name in names & {*after.labels}}
    )


def without_ports(spec: ServiceSpec, ports: Collection[Port]) -> ServiceSpec:
    if spec.endpoint_spec is None or not ports:
        return spec
    left = [port for port in spec.endpoint_spec.ports if (port.protocol, port.published_port) not in ports]
    gone = {number for _, number in ports} - {port.published_port for port in left}
    spec = replace(spec, endpoint_spec=replace(spec.endpoint_spec, ports=left))
    # The managers refuse a label for a port that the service lacks.
    dropped = {f"{publishing.PREFIX}{number}" for number in gone} | (set() if spec.on_mesh else {MESH})
    return replace(spec, labels={name: value for name, value in spec.labels.items() if name not in dropped})


def describe_outages(moves: Sequence[Move]) -> Iterator[str]:
    for move in moves:
        what = [name_port(number, protocol) for protocol, number in sorted(move.ports)]
        what += ["a route"] if move.priorities and not move.giver_waits else []
        if what:
            yield f"{move.taker}: starts after {move.giver} has given up {', '.join(what)}. Expect an outage"
