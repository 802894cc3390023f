"""Whether a service that is to be removed can run until the new ones are healthy. Pure."""

from collections.abc import Iterator, Mapping, Sequence
from typing import NamedTuple

from api.rules.labels import accesscontrol, httplabels
from api.rules.labels.httplabels import HttpLabels
from api.types.labels import CANARY, SCHEDULE
from api.types.mountsharing import is_same_program
from api.types.swarm import Resources, ServiceSpec
from cli.swarm.deploy.model import Stack, StackService, written_sources_by_path
from cli.swarm.deploy.swarm import Deployed


class Succession(NamedTuple):
    """Why a service is removed before these others start."""

    reason: str
    successors: list[StackService]


def find_successions(
    stack: Stack, current: Mapping[str, Deployed], names: Sequence[str], heirs: Mapping[str, list[StackService]]
) -> dict[str, Succession]:
    """For those of `names` that cannot run beside a service of the stack. `heirs`: those that get their data."""
    successions = {name: Succession("they write to the same data", heirs[name]) for name in names if name in heirs}
    # The predecessor of these is known, so no other service is taken for it.
    with_predecessor = {service.spec.name for services in heirs.values() for service in services}
    created = [service for service in stack.services if service.spec.name not in {*current, *with_predecessor}]
    created = [service for service in created if not is_periodic_or_job(service.spec)]
    for name in names:
        old = current[name].spec
        if name in successions or is_periodic_or_job(old):
            continue
        on_same_port = [service for service in stack.services if published_ports(old) & published_ports(service.spec)]
        stopping_first = [service for service in created if _stops_first(service.spec)]
        reserving = [service for service in created if _has_reservations(service.spec)]
        on_same_route = services_on_routes_of(old, stack)
        if on_same_port:
            successions[name] = Succession("they publish the same port", on_same_port)
        elif _stops_first(old) and stopping_first:
            # It may be a rename of a program that must never run twice.
            successions[name] = Succession("their update order is stop-first", stopping_first)
        elif on_same_route and (reason := _why_not_serving(old, on_same_route, stack, names)):
            successions[name] = Succession(reason, on_same_route)
        elif _has_reservations(old) and not on_same_route and reserving:
            successions[name] = Succession("the nodes may not have room for the reservations of both", reserving)
    return successions


def keeps_serving(old: ServiceSpec, stack: Stack) -> bool:
    """Whether its clients gain from a late removal. Any other service goes first: the rollout may need its room."""
    if services_on_routes_of(old, stack):
        return True
    return not _has_reservations(old) and (bool(published_ports(old)) or not _stops_first(old))


def services_on_routes_of(old: ServiceSpec, stack: Stack) -> list[StackService]:
    return [service for service in stack.services if shares_route(old, service.spec)]


def _why_not_serving(old: ServiceSpec, successors: Sequence[StackService], stack: Stack, leaving: Sequence[str]) -> str:
    """Why a web service cannot keep its requests during the rollout; empty if it can."""
    if _has_reservations(old) and any(_has_reservations(service.spec) for service in stack.services):
        return "the nodes may not have room for its reservations"
    # After a failure or a killed client it would stay in front of the new protection.
    if any(next(accesscontrol.find_losses(service.spec.labels, old.labels), None) for service in successors):
        return "it lacks the new access control"
    logins = {route.policy.forward_auth.service for route in httplabels.routes(old.labels) if route.policy.forward_auth}
    if logins & {name.lower() for name in leaving}:
        return "its login service is removed too"
    return ""


def refused_together(stack: Stack, current: Mapping[str, Deployed], names: Sequence[str]) -> dict[str, Succession]:
    """For services that the managers do not accept beside the stack. Only ports and routes can be the cause."""
    reachable = []
    for service in stack.services:
        before = current.get(service.spec.name)
        had = _ports_and_routes_of(before.spec) if before is not None else set()
        if _ports_and_routes_of(service.spec) - had:
            reachable.append(service)
    succession = Succession("the managers do not accept both at once", reachable)
    return {name: succession for name in names if reachable and _ports_and_routes_of(current[name].spec)}


def skipped_canaries(stack: Stack, current: Mapping[str, Deployed], removed: Sequence[str]) -> list[str]:
    """Warnings about renamed services with a canary. A new service has no earlier version for its other tasks."""
    earlier = [name for name in removed if CANARY in current[name].spec.labels]
    if not earlier or stack.is_rollback:
        return []
    return [
        f"{service.spec.name}: is a new service, so all its tasks get this version without a canary. To try the "
        f"version first, deploy and promote it as {' or '.join(earlier)}"
        for service in stack.services
        if CANARY in service.spec.labels and service.spec.name not in current
    ]


def shares_entrance(one: ServiceSpec, other: ServiceSpec) -> bool:
    """Whether both have the same route or published port."""
    return shares_route(one, other) or bool(published_ports(one) & published_ports(other))


def shares_data(one: ServiceSpec, other: ServiceSpec) -> bool:
    return not set(written_sources_by_path(one).values()).isdisjoint(written_sources_by_path(other).values())


def may_replace(new: ServiceSpec, old: ServiceSpec) -> bool:
    """Whether it has a route, a port, the data or the program of the other one."""
    return shares_entrance(new, old) or shares_data(new, old) or is_same_program(new.task_template, old.task_template)


def is_periodic_or_job(spec: ServiceSpec) -> bool:
    """It serves nobody, and beside its successor it would do its work twice."""
    return spec.mode.is_job or SCHEDULE in spec.labels


def is_outranked_on_all_routes(old: ServiceSpec, stack: Stack, current: Mapping[str, Deployed]) -> bool:
    """Whether it is in the way, and others outrank it on all its routes, as after a rename that has failed. With a
    higher priority it would get their requests."""
    others = [service.spec for service in current.values()]
    routes = httplabels.routes(old.labels)
    is_outranked = all(any(rank > route.priority for rank in _route_priorities(route, others)) for route in routes)
    return is_outranked and bool(outranking_labels(old, stack, current))


def outranking_labels(old: ServiceSpec, stack: Stack, current: Mapping[str, Deployed]) -> dict[str, str]:
    """The priorities with which `old` keeps its requests until it is removed. The managers refuse two services with the
    same route and priority. The old one is changed, so that the new one has exactly the spec of the file."""
    planned = [service.spec for service in stack.services]
    present = [service.spec for name, service in current.items() if name != old.name]
    routes = httplabels.routes(old.labels)
    if not any(route.priority in _route_priorities(route, planned) for route in routes):
        return {}
    labels = {}
    for route in routes:
        label = f"{httplabels.prefix_of(route.name)}priority"
        priority = route.priority
        if priority in _route_priorities(route, planned):
            taken = set(_route_priorities(route, [*planned, *present]))
            while priority in taken:
                priority += 1
        labels[label] = str(priority)  # also an unchanged one, which would be inherited from the main route
    return labels


def find_outranked(old: ServiceSpec, stack: Stack) -> list[str]:
    """The services of the stack that get no requests on a route while `old` serves it."""
    routes = httplabels.routes(old.labels)
    return [
        service.spec.name
        for service in stack.services
        if any(rank < route.priority for route in routes for rank in _route_priorities(route, [service.spec]))
    ]


def shares_route(one: ServiceSpec, other: ServiceSpec) -> bool:
    return any(list(_route_priorities(route, [other])) for route in httplabels.routes(one.labels))


def _route_priorities(route: HttpLabels, specs: Sequence[ServiceSpec]) -> Iterator[int]:
    """The priorities that these services have for a host and path of the route."""
    for spec in specs:
        for other in httplabels.routes(spec.labels):
            if set(route.hosts) & set(other.hosts) and set(route.paths) & set(other.paths):
                yield other.priority


def published_ports(spec: ServiceSpec) -> set[tuple[str, int]]:
    ports = spec.endpoint_spec.ports if spec.endpoint_spec is not None else []
    return {(port.protocol, port.published_port) for port in ports if port.published_port}


def _ports_and_routes_of(spec: ServiceSpec) -> set[object]:
    return {
        *published_ports(spec),
        *((route.hosts, route.paths, route.priority) for route in httplabels.routes(spec.labels)),
    }


def _stops_first(spec: ServiceSpec) -> bool:
    return spec.update_config is None or spec.update_config.order != "start-first"


def _has_reservations(spec: ServiceSpec) -> bool:
    resources = spec.task_template.resources
    return resources is not None and resources.reservations not in (None, Resources())
