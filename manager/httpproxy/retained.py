"""A service's routes with the access control that its earlier tasks still need (`manager.spec.protection`). Pure."""

from collections.abc import Iterable, Mapping, Sequence
from ipaddress import ip_network

from msgspec.structs import replace

from api.rules.labels import httplabels
from api.rules.labels.httplabels import HttpLabels
from api.types.httpproxy import HttpPolicy
from api.types.objects import Service, Task
from manager.spec import protection

_ADDED = "kept_"
"""Begins the name of an added route. Users' names have no underscore."""
_NOBODY = ("0.0.0.0/32",)
"""No client has this address. An empty list would admit all."""


def routes_in_force(service: Service, tasks: Iterable[Task]) -> list[HttpLabels]:
    """Among routes with the same host and path, the first one counts."""
    routes = list(httplabels.routes(service.spec.labels))
    if not routes:
        return []
    for labels in protection.earlier_labels(service, tasks):
        earlier = httplabels.routes(labels)
        if earlier and list(earlier) != routes:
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
    # The tasks know a path without the stripped prefix, and each present prefix leads to it.
    protected = [_task_path(old, path) for old in earlier if old.policy.controls_access for path in old.paths]
    paths |= dict.fromkeys(
        prefix + path[1:] for route in routes for prefix in _stripped_prefixes(route) for path in protected
    )
    main = next(route for route in routes if not route.name)
    for host in hosts:
        for path in paths:
            if (route := httplabels.match(routes, host, path)) is not None:
                policy = route.policy
                for old in _earlier_routes(earlier, route, main, host, path):
                    policy = _merge_policies(policy, old.policy)
                wanted[host, path] = route, policy
    if all(policy == route.policy for route, policy in wanted.values()):
        return list(routes)
    existing = [_apply_policy_to_route(route, wanted) for route in routes]
    added: list[HttpLabels] = []
    for (host, path), (_, policy) in sorted(wanted.items(), key=lambda entry: len(entry[0][1])):
        route = httplabels.match([*added, *existing], host, path)
        if route is not None and _protection_of(route.policy) != _protection_of(policy):
            added.insert(0, _make_extra_route(wanted[host, path][0], host, path, policy, len(routes) + len(added)))
    # The tasks trust these headers, so no route may pass them on from a client.
    removed = tuple(dict.fromkeys(name for route in (*routes, *earlier) for name in route.policy.removed_headers))
    return [route._replace(policy=replace(route.policy, removed_headers=removed)) for route in (*added, *existing)]


def _apply_policy_to_route(
    route: HttpLabels, wanted: Mapping[tuple[str, str], tuple[HttpLabels, HttpPolicy]]
) -> HttpLabels:
    """With the policy of its first host and path. Its others usually need the same, and so no added route."""
    first_route, policy = wanted[route.hosts[0], route.paths[0]]
    return route._replace(policy=policy) if first_route is route else route


def _protection_of(policy: HttpPolicy) -> object:
    return policy.allow, policy.users_secret, policy.forward_auth, policy.preflight


def _make_extra_route(route: HttpLabels, host: str, path: str, policy: HttpPolicy, number: int) -> HttpLabels:
    """Another service that has exactly this host and path keeps it."""
    prefix = _longest_stripped_prefix(route, path)
    policy = replace(policy, strip_prefix=prefix != "/", stripped=() if prefix in ("/", path) else (prefix,))
    priority = route.priority if host in route.hosts and path in route.paths else -1
    name = f"{_ADDED}{number}_{original_name(route)}"
    return route._replace(name=name, hosts=(host,), paths=(path,), policy=policy, priority=priority)


def _stripped_prefixes(route: HttpLabels) -> tuple[str, ...]:
    """Those that the route replaces by a slash."""
    return (route.policy.stripped or route.paths) if route.policy.strip_prefix else ("/",)


def _longest_stripped_prefix(route: HttpLabels, path: str) -> str:
    return max((prefix for prefix in _stripped_prefixes(route) if path.startswith(prefix)), key=len, default="/")


def _task_path(route: HttpLabels, path: str) -> str:
    """The path that a task receives."""
    return path[len(_longest_stripped_prefix(route, path)) - 1 :]


def _earlier_routes(
    earlier: Sequence[HttpLabels], route: HttpLabels, main: HttpLabels, host: str, path: str
) -> list[HttpLabels]:
    """Those whose protection an old task expects when `route` sends it a request for this host and path."""
    name, seen = original_name(route), _task_path(route, path)
    backend = httplabels.backend_in(earlier, route._replace(name=name), main)
    same_port = [old for old in earlier if old.backend.port == backend.port]
    # A host name that was added to a route is an alias of those that the route had.
    known = [alias for alias in (host, *route.hosts) if any(_serves_host(old, alias) for old in earlier)]
    direct = httplabels.match(earlier, known[0], path) if known else None
    matches = [direct] if direct is not None else []
    if direct is not None and direct in same_port and _task_path(direct, path) == seen:
        if not direct.policy.strip_prefix:
            return matches
        # The proxy has refused what led through a stripped prefix to a part with a route of its own.
        return matches + [
            old for old in same_port if _longest_match_length(old, seen) > _longest_match_length(direct, seen)
        ]
    on_host = [old for old in same_port if known and _has_sent(earlier, old, known[0], seen)]
    anywhere = [old for old in same_port if any(_has_sent(earlier, old, own, seen) for own in old.hosts)]
    if on_host or anywhere:
        return matches + (on_host or anywhere)
    # No client could reach this path of the tasks.
    return matches + ([old for old in earlier if old.name == name] or same_port or [earlier[0]])


def _serves_host(route: HttpLabels, host: str) -> bool:
    return host in route.hosts or f"*.{host.partition('.')[2]}" in route.hosts


def _has_sent(routes: Sequence[HttpLabels], route: HttpLabels, host: str, seen: str) -> bool:
    """Whether a request for the host reaches a task as the path `seen`, through this one of `routes`."""
    return any(httplabels.match(routes, host, prefix + seen[1:]) is route for prefix in _stripped_prefixes(route))


def _longest_match_length(route: HttpLabels, seen: str) -> int:
    """The length of the route's longest path that covers `seen`, as the tasks receive both; 0 without one."""
    own = (_task_path(route, path) for path in route.paths)
    return max((len(path) for path in own if seen.startswith(path)), default=0)


def _merge_policies(policy: HttpPolicy, earlier: HttpPolicy) -> HttpPolicy:
    """Another password file or login service applies at once."""
    if earlier.allow:
        policy = replace(
            policy, allow=_intersect_allow_lists(policy.allow, earlier.allow) if policy.allow else earlier.allow
        )
    if (earlier.users_secret or earlier.forward_auth) and not earlier.preflight:
        policy = replace(policy, preflight=False)
    if not policy.users_secret:
        policy = replace(policy, users_secret=earlier.users_secret)
    if policy.forward_auth is None and earlier.forward_auth is not None:
        policy = replace(policy, forward_auth=earlier.forward_auth, identity_headers=earlier.identity_headers)
    return policy


def _intersect_allow_lists(present: Sequence[str], earlier: Sequence[str]) -> tuple[str, ...]:
    """The addresses that both lists admit. A new subnet also counts if it replaces one that is at least as large, as
    when an office gets another address: that opens the tasks no further, and the office must not be locked out."""
    new, old = [ip_network(text) for text in present], [ip_network(text) for text in earlier]
    dropped = [subnet for subnet in old if not any(subnet.overlaps(other) for other in new)]
    dropped.sort(key=lambda subnet: subnet.num_addresses)
    allowed: list[str] = []
    for text, subnet in zip(present, new, strict=True):
        overlapping = [other for other in old if other.overlaps(subnet)]
        replaced = [other for other in dropped if other.version == subnet.version]
        replaced = [other for other in replaced if other.prefixlen <= subnet.prefixlen]
        if any(other.prefixlen <= subnet.prefixlen for other in overlapping):
            allowed.append(text)
        elif overlapping:
            allowed += map(str, overlapping)
        elif replaced:
            dropped.remove(replaced[0])
            allowed.append(text)
    return tuple(dict.fromkeys(allowed)) or _NOBODY
