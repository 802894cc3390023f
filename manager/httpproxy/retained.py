"""A service's routes with the access control that its earlier tasks still need (`manager.spec.protection`). Pure."""

from __future__ import annotations

from collections.abc import Iterable, Mapping, Sequence
from ipaddress import ip_network

from msgspec.structs import replace

from api.types.httpproxy import HttpPolicy
from api.types.objects import Service, Task
from api.wire import httplabels
from api.wire.httplabels import HttpLabels
from manager.spec import protection

_ADDED = "kept_"
"""Begins the name of an added route. Users' names have no underscore."""


def routes_in_force(service: Service, tasks: Iterable[Task]) -> list[HttpLabels]:
    """Among routes with the same host and path, the first one counts."""
    routes = list(httplabels.routes(service.spec.labels))
    for labels in protection.earlier_labels(service, tasks) if routes else ():
        if earlier := httplabels.routes(labels):
            routes = _with_earlier(routes, earlier)
    return routes


def original_name(route: HttpLabels) -> str:
    """Of the route from which an added one was made."""
    return route.name.split("_", 2)[2] if route.name.startswith(_ADDED) else route.name


def _with_earlier(routes: Sequence[HttpLabels], earlier: Sequence[HttpLabels]) -> list[HttpLabels]:
    """Each host and path that either version distinguishes gets the present route, with the protection of both."""
    wanted: dict[tuple[str, str], tuple[HttpLabels, HttpPolicy]] = {}
    hosts = dict.fromkeys(host for route in (*routes, *earlier) for host in route.hosts)
    paths = dict.fromkeys(path for route in (*routes, *earlier) for path in route.paths)
    for host in hosts:
        for path in paths:
            if (route := _match(routes, host, path)) is not None:
                wanted[host, path] = route, _merged(route.policy, _earlier_route(earlier, route, host, path).policy)
    if all(policy == route.policy for route, policy in wanted.values()):
        return list(routes)
    kept = [_for_whole_route(route, wanted) for route in routes]
    added: list[HttpLabels] = []
    for (host, path), (_, policy) in sorted(wanted.items(), key=lambda entry: len(entry[0][1])):
        route = _match([*added, *kept], host, path)
        if route is not None and _protection(route.policy) != _protection(policy):
            added.insert(0, _added(wanted[host, path][0], host, path, policy, len(routes) + len(added)))
    # The tasks trust these headers, so no route may pass them on from a client.
    removed = tuple(dict.fromkeys(name for route in (*routes, *earlier) for name in route.policy.removed_headers))
    return [route._replace(policy=replace(route.policy, removed_headers=removed)) for route in (*added, *kept)]


def _for_whole_route(route: HttpLabels, wanted: Mapping[tuple[str, str], tuple[HttpLabels, HttpPolicy]]) -> HttpLabels:
    """With the policy of its first host and path. Its others usually need the same, and so no added route."""
    found, policy = wanted[route.hosts[0], route.paths[0]]
    return route._replace(policy=policy) if found is route else route


def _protection(policy: HttpPolicy) -> object:
    return policy.allow, policy.users_secret, policy.forward_auth, policy.preflight


def _added(route: HttpLabels, host: str, path: str, policy: HttpPolicy, number: int) -> HttpLabels:
    """Another service that has exactly this host and path keeps it."""
    if policy.strip_prefix:
        policy = replace(policy, stripped=policy.stripped or route.paths)
    priority = route.priority if host in route.hosts and path in route.paths else -1
    name = f"{_ADDED}{number}_{original_name(route)}"
    return route._replace(name=name, hosts=(host,), paths=(path,), policy=policy, priority=priority)


def _match(routes: Sequence[HttpLabels], host: str, path: str) -> HttpLabels | None:
    """As the proxy chooses: an exact host name before a wildcard, and then the longest prefix."""
    for name in (host, f"*.{host.partition('.')[2]}"):
        prefixes = [(own, route) for route in routes if name in route.hosts for own in route.paths]
        if found := [(own, route) for own, route in prefixes if path.startswith(own)]:
            return max(found, key=lambda pair: len(pair[0]))[1]
    return None


def _earlier_route(earlier: Sequence[HttpLabels], route: HttpLabels, host: str, path: str) -> HttpLabels:
    """A new host name or path leads to the old tasks too. It counts as that of the same route, or of the main one."""
    same = next((old for old in earlier if old.name == original_name(route)), earlier[0])
    return _match(earlier, host, path) or _match(earlier, same.hosts[0], path) or same


def _merged(policy: HttpPolicy, earlier: HttpPolicy) -> HttpPolicy:
    """Another password file, login service or list of addresses applies at once, unless the list only grows."""
    if earlier.allow and (not policy.allow or _contains(policy.allow, earlier.allow)):
        policy = replace(policy, allow=earlier.allow)
    if (earlier.users_secret or earlier.forward_auth) and not earlier.preflight:
        policy = replace(policy, preflight=False)
    if not policy.users_secret:
        policy = replace(policy, users_secret=earlier.users_secret)
    if policy.forward_auth is None and earlier.forward_auth is not None:
        policy = replace(policy, forward_auth=earlier.forward_auth, identity_headers=earlier.identity_headers)
    return policy


def _contains(subnets: Sequence[str], others: Sequence[str]) -> bool:
    outer = [ip_network(text) for text in subnets]
    return all(
        any(inner.network_address in subnet and inner.broadcast_address in subnet for subnet in outer)
        for inner in map(ip_network, others)
    )
