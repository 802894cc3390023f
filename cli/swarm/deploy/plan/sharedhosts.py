"""What a plan says about host names that other stacks have too. Pure."""

from collections.abc import Iterable, Iterator, Sequence

from msgspec.structs import replace

from api.rules.labels import httplabels
from api.rules.labels.httplabels import HttpLabels
from api.types.swarm import ServiceSpec
from cli.swarm.deploy.plan.withdrawals import SERVED, Withdrawal


def may_be_shared(withdrawals: Iterable[Withdrawal], changed: Sequence[ServiceSpec]) -> bool:
    """Whether the plan needs the services of other stacks. Only a priority can take a name from one of them."""
    has_priority = any(route.priority for spec in changed for route in httplabels.routes(spec.labels))
    return (
        has_priority
        or any(map(_only_redirects, changed))
        or any(withdrawal.what == SERVED for withdrawal in withdrawals)
    )


def with_server(withdrawal: Withdrawal, others: Iterable[ServiceSpec]) -> Withdrawal:
    """Names the service that gets the requests for a withdrawn address."""
    if withdrawal.what != SERVED:
        return withdrawal
    host, _, path = withdrawal.subject.partition("/")
    path = f"/{path}/" if path else "/"
    routes = [(route, spec.name) for spec in others for route in httplabels.routes(spec.labels)]
    routes.sort(key=lambda pair: -pair[0].priority)  # of equal matches, the first one wins
    best = httplabels.match([route for route, _ in routes], host, path)
    server = next((name for route, name in routes if route is best), None)
    return withdrawal if server is None else replace(withdrawal, what=f"served by this stack, but by {server}")


def describe_remaining_paths(changed: Sequence[ServiceSpec], others: Iterable[ServiceSpec]) -> Iterator[str]:
    """A priority takes over only equal paths. The other service keeps its further ones under the same name."""
    own = _priorities_by_address(route for spec in changed for route in httplabels.routes(spec.labels))
    for other in others:
        theirs = _priorities_by_address(httplabels.routes(other.labels))
        taken = {host for (host, path), priority in theirs.items() if own.get((host, path), 0) > priority}
        for host, path in sorted(theirs.keys() - own.keys()):
            if host in taken:
                yield f"{other.name}: still serves {host}{path.rstrip('/')}, because a priority takes only equal paths"


def describe_redirects(changed: Iterable[ServiceSpec], others: Sequence[ServiceSpec]) -> Iterator[str]:
    """An override for staging that changes only the host name inherits production's redirect."""
    for spec in filter(_only_redirects, changed):
        for target in sorted({route.policy.redirect for route in httplabels.routes(spec.labels)}):
            for other in others:
                if httplabels.match(httplabels.routes(other.labels), target, "/") is not None:
                    yield (
                        f"{spec.name}: gets no requests, because it redirects all of them to {target}, which is served "
                        f"by {other.name} of another stack. If that is not intended, change its label "
                        "shoal.http.redirect"
                    )


def _only_redirects(spec: ServiceSpec) -> bool:
    routes = httplabels.routes(spec.labels)
    return bool(routes) and all(map(httplabels.redirects_all_requests, routes))


def _priorities_by_address(routes: Iterable[HttpLabels]) -> dict[tuple[str, str], int]:
    return {(host, path): route.priority for route in routes for host in route.hosts for path in route.paths}
