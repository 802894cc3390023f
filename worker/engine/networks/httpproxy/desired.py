"""What the proxy should serve, derived from the services on the ingress network. Pure.

Invariant: every text in a `Desired` matches a pattern without whitespace, quotes or separators, so it is safe in
HAProxy's files and commands. The managers have validated the labels already; this is the second check.

A pool is the tasks of a service with one port and one set of rules, and gets a backend. Its name starts with the
service's id, up to a dot.
"""

import hashlib
import re
from collections.abc import Container, Iterable, Mapping, Sequence
from functools import lru_cache
from ipaddress import IPv4Address
from typing import NamedTuple

import msgspec

from api.rules.labels.httplabels import CHALLENGE_PATH, NO_POLICY, PATH_PATTERN
from api.rules.labels.httppolicy import HOST_PATTERN, SERVICE_PATTERN
from api.types.dataplane import OverlayService, OverlayTask
from api.types.httpproxy import HttpBackend, HttpListeners, HttpRoute
from worker.engine.networks.httpproxy import policy, secondtry, waiting

TOKEN = re.compile(r"[A-Za-z0-9_-]{1,64}")
_TASK_NAME = re.compile(r"[A-Za-z0-9_.-]{1,200}")
_NO_POOL = "pool-max-conn 0"
"""A freeze can outlast a program's keep-alive timeout. The program then closes its idle connections as soon as it
wakes, without reading the POSTs that were sent on them meanwhile."""


class Cookie(NamedTuple):
    path: str
    name: str


class Route(NamedTuple):
    pool: str
    tls: bool
    cookie: Cookie | None
    """For sticky sessions."""
    log: bool


class Desired(msgspec.Struct):
    routes: dict[str, Route] = msgspec.field(default_factory=dict)
    """By host name and path prefix: `shop.example.com/api/`."""
    challenges: dict[str, str] = msgspec.field(default_factory=dict)
    """The ACME account's thumbprint, by keys of the same form."""
    servers: dict[str, dict[str, str]] = msgspec.field(default_factory=dict)
    """By pool and server name: the address and options of each serving task, and of those on standby."""
    mixed_pools: set[str] = msgspec.field(default_factory=set)
    """Those whose tasks have several versions."""
    second_tries: dict[str, str] = msgspec.field(default_factory=dict)
    """By server name in these pools: a server of another version."""
    idle_servers: set[str] = msgspec.field(default_factory=set)
    """The names of tasks that exist and get no new requests."""
    certificates: dict[str, str] = msgspec.field(default_factory=dict)
    """Host names by certificate id."""
    rules: dict[str, policy.Rules] = msgspec.field(default_factory=dict)
    """By pool, for those that have any. The pool's name changes with them."""
    authenticators: dict[str, str] = msgspec.field(default_factory=dict)
    """Pools by service name, for forward authentication."""
    task_names: dict[str, str] = msgspec.field(default_factory=dict)
    """By server name, as is the next."""
    task_ids: dict[str, str] = msgspec.field(default_factory=dict)
    holds: dict[str, waiting.Hold] = msgspec.field(default_factory=dict)
    """By pool, for those whose requests wait for a task."""
    is_cut_off: bool = False
    """The node reaches no other node, so the strict health check fails."""
    needs_others: bool = False
    """No route has a task on this node. Only then does the plain check of a cut-off node fail too: it cannot tell
    whether the others still serve, and a load balancer without a fallback must not lose the last node that does."""


class _Claim(NamedTuple):
    """A route with its valid hosts and paths."""

    service: OverlayService
    route: HttpRoute
    hosts: list[str]
    paths: list[str]
    hold_end_s: int
    """0 if its requests do not wait."""


def service_of(pool: str) -> str:
    return pool.partition(".")[0]


def derive(
    services: Iterable[OverlayService],
    listeners: HttpListeners,
    certificates: Container[str],
    users: Mapping[str, str],
    hold_ends_s: Mapping[str, int] = frozendict(),
) -> Desired:
    """Returns what the proxy should serve.

    Args:
        certificates: the ids of those that this node has.
        users: the hashes that it has, by secret id.
        hold_ends_s: the result of `Holds.advance`.
    """
    desired, claims = Desired(), []
    for service in services:
        if service.http is not None and TOKEN.fullmatch(service.id):
            claims += [
                _make_claim(service, route, hold_ends_s.get(service.id, 0))
                for route in service.http.served
                if TOKEN.fullmatch(route.name or "-")
            ]
            for certificate in service.http.certificates:
                host = certificate.host
                if certificate.id in certificates and host in service.http.hosts and HOST_PATTERN.fullmatch(host):
                    desired.certificates[certificate.id] = host
    protected: dict[str, set[str]] = {}
    unstripped: dict[str, set[str]] = {}
    for claim in claims:
        route_policy = claim.route.policy or NO_POLICY
        if route_policy.controls_access:
            for host in claim.hosts:
                for name in _covered_hosts(host, claim.service):
                    protected.setdefault(name, set()).update(claim.paths)
                if not route_policy.strip_prefix:
                    unstripped.setdefault(claim.service.id, set()).update(claim.paths)
                for prefix in route_policy.stripped:
                    rests = (
                        path[len(prefix) - 1 :] for path in claim.paths if path.startswith(prefix) and path != prefix
                    )
                    unstripped.setdefault(claim.service.id, set()).update(rests)
    for claim in sorted(claims, key=_precedence_of):
        _add_route(
            desired,
            claim,
            _route_rules(claim, _find_protected_subpaths(claim, protected, unstripped), users, listeners),
        )
    asked = {claim.route.policy.forward_auth for claim in claims if claim.route.policy is not None}
    names = {target.service for target in asked if target is not None and SERVICE_PATTERN.fullmatch(target.service)}
    if names:
        for claim in claims:
            if not claim.route.name and (name := claim.service.name.lower()) in names:
                desired.authenticators[name] = f"{claim.service.id}..auth"
                _add_servers(desired, desired.authenticators[name], claim)
    return desired


def _make_claim(service: OverlayService, route: HttpRoute, hold_end_s: int) -> _Claim:
    hosts = [host for host in route.hosts if HOST_PATTERN.fullmatch(host)]
    paths = [path for path in route.paths if PATH_PATTERN.fullmatch(path)]
    return _Claim(service, route, hosts, paths, 0 if (route.policy or NO_POLICY).maintenance else hold_end_s)


def _covered_hosts(host: str, service: OverlayService) -> list[str]:
    """The host, and those of the service's exact names that it matches as a wildcard. They reach the same tasks."""
    covered = [host]
    if service.http is not None and host.startswith("*."):
        covered += [name for name in service.http.hosts if name.partition(".")[2] == host[2:]]
    return covered


def _precedence_of(claim: _Claim) -> tuple[bool, bool, int, str]:
    """Among the services with the same route, the first one gets its requests."""
    has_task = any(task.serving for task in claim.service.tasks)
    return not has_task, not claim.hold_end_s, -claim.route.priority, claim.service.id


def _find_protected_subpaths(
    claim: _Claim, protected: Mapping[str, set[str]], unstripped: Mapping[str, set[str]]
) -> list[tuple[str, str]]:
    """(host, prefix) of the paths below the route's own by which its task would be asked for a protected path.

    Args:
        protected: by host, the prefixes of routes with access control.
        unstripped: by service, those of them that its tasks see.
    """
    subpaths = {(host, prefix) for host in claim.hosts for prefix in protected.get(host, ())}
    route_policy = claim.route.policy or NO_POLICY
    if route_policy.strip_prefix:
        seen = unstripped.get(claim.service.id, ())
        stripped = route_policy.stripped or claim.paths
        subpaths |= {(host, own + prefix[1:]) for host in claim.hosts for own in stripped for prefix in seen}
    own_paths = tuple(claim.paths)
    return sorted(
        (host, prefix) for host, prefix in subpaths if prefix not in own_paths and prefix.startswith(own_paths)
    )


def _route_rules(
    claim: _Claim, below: Sequence[tuple[str, str]], users: Mapping[str, str], listeners: HttpListeners
) -> policy.Rules | None:
    route = claim.route
    if route.policy is None and not below:
        return None
    origin = listeners.origin("{}", tls=route.tls)
    lines = users.get(route.users.id, "") if route.users is not None else ""
    subject = policy.Subject(route.policy or NO_POLICY, tuple(claim.paths), origin, lines, route.page, tuple(below))
    return policy.render_rules(subject)


def _add_route(desired: Desired, claim: _Claim, rules: policy.Rules | None) -> None:
    service, route, hosts, paths, hold_end_s = claim
    if route.round_robin:
        rules = rules or policy.Rules("")
        rules = rules._replace(text=f"{rules.text}  balance roundrobin\n")
    digest = hashlib.sha256(rules.text.encode()).hexdigest()[:16] if rules is not None else ""
    pool = f"{service.id}.{route.name}.{digest}".rstrip(".")
    cookie = _make_cookie(service.id, route.name, paths) if route.sticky else None
    free = [host + path for host in hosts for path in paths if host + path not in desired.routes]
    desired.routes |= dict.fromkeys(free, Route(pool, route.tls, cookie, route.log))
    if TOKEN.fullmatch(route.acme_thumbprint):
        desired.challenges |= {host + CHALLENGE_PATH: route.acme_thumbprint for host in hosts}
    if free:
        _add_servers(desired, pool, claim)
        _add_second_tries(desired, pool, claim)
    if free and rules is not None:
        desired.rules[pool] = rules
    if free and hold_end_s:
        strips_prefix = rules is not None and rules.strips_prefix
        desired.holds[pool] = waiting.make_hold(hold_end_s, strips_prefix=strips_prefix, h2c=route.backend.h2c)


def _add_servers(desired: Desired, pool: str, claim: _Claim) -> None:
    servers = desired.servers[pool] = {}
    for task in claim.service.tasks:
        name, target = _name_server(desired, task, claim.route)
        if task.serving:
            servers[name] = target
        else:
            desired.idle_servers.add(name)


def _add_second_tries(desired: Desired, pool: str, claim: _Claim) -> None:
    versions: dict[str, int] = {}
    reachable: dict[str, int] = {}
    on_standby: dict[str, str] = {}
    for task in claim.service.tasks:
        if not task.version:
            continue
        name, _ = _name_server(desired, task, claim.route)
        versions[name] = task.version
        if task.serving:
            reachable[name] = task.version
        elif task.standby:
            # As a server of its own, so that the cookies of sticky sessions no longer lead to the task.
            name, target = _name_server(desired, task, claim.route, secondtry.NO_TRAFFIC)
            reachable[name], on_standby[name] = task.version, target
    if pairs := secondtry.pair_servers(versions, reachable):
        desired.servers[pool] |= on_standby
        desired.mixed_pools.add(pool)
        desired.second_tries |= pairs


def _name_server(desired: Desired, task: OverlayTask, route: HttpRoute, options: str = "") -> tuple[str, str]:
    """Returns the server's name and target, and notes the task for the access log and the count of its errors."""
    backend = route.outdated_backends.get(task.id, route.backend)
    name, target = _make_server(task.id, task.address, backend, options)
    if task.has_data and not backend.h2c:  # HTTP/2 says which requests a closing connection has not processed
        target += f" {_NO_POOL}"
    desired.task_ids[name] = task.id
    if _TASK_NAME.fullmatch(task.name):
        desired.task_names[name] = task.name
    return name, target


def _make_cookie(service_id: str, route_name: str, paths: Sequence[str]) -> Cookie:
    """One cookie for all prefixes. If it needs a path that another route may have, it gets a name of its own."""
    if not route_name and (len(paths) == 1 or "/" in paths):
        return Cookie(min(paths, key=len).rstrip("/") or "/", "shoal_task")
    return Cookie("/", f"shoal_task_{service_id[:12]}{route_name}")


@lru_cache(maxsize=32768)
def _make_server(task_id: str, address: str, backend: HttpBackend, options: str) -> tuple[str, str]:
    """The name is the same on every node, because it is the value of the sticky cookie."""
    target = f"{IPv4Address(address)}:{backend.port}" + (" proto h2" if backend.h2c else "")
    if options:
        target += f" {options}"
    return hashlib.sha256(f"{task_id} {target}".encode()).hexdigest()[:16], target
