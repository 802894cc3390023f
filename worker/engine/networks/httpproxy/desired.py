"""What the proxy should serve, derived from the services on the ingress network. Pure.

Invariant: every text in a `Desired` matches a pattern without whitespace, quotes or separators, so it is safe in
HAProxy's files and commands. The managers have validated the labels already; this is the second check.
"""

from __future__ import annotations

import hashlib
import re
from collections.abc import Container, Iterable, Sequence
from functools import lru_cache
from ipaddress import IPv4Address
from typing import NamedTuple

import msgspec

from api.types.dataplane import OverlayService
from api.types.httpproxy import HttpBackend
from api.wire.httplabels import CHALLENGE_PATH, HOST_PATTERN, PATH_PATTERN

TOKEN = re.compile(r"[A-Za-z0-9_-]{1,64}")


class Cookie(NamedTuple):
    path: str
    name: str


class Route(NamedTuple):
    service_id: str
    tls: bool
    cookie: Cookie | None
    """For sticky sessions."""


class Desired(msgspec.Struct):
    routes: dict[str, Route] = msgspec.field(default_factory=dict)
    """By host name and path prefix: `shop.example.com/api/`."""
    challenges: dict[str, str] = msgspec.field(default_factory=dict)
    """The ACME account's thumbprint, by keys of the same form."""
    servers: dict[str, dict[str, str]] = msgspec.field(default_factory=dict)
    """By service id and server name: the address and options of each serving task."""
    idle_servers: set[str] = msgspec.field(default_factory=set)
    """The names of tasks that exist and get no new requests."""
    certificates: dict[str, str] = msgspec.field(default_factory=dict)
    """Host names by certificate id."""


def derive(services: Iterable[OverlayService], certificates: Container[str]) -> Desired:
    """`certificates`: the ids of those that this node has."""
    desired = Desired()
    for service in sorted(services, key=_precedence):
        route = service.http
        if route is None or not TOKEN.fullmatch(service.id):
            continue
        hosts = [host for host in route.hosts if HOST_PATTERN.fullmatch(host)]
        paths = [path for path in route.paths if PATH_PATTERN.fullmatch(path)]
        cookie = _cookie(service.id, paths) if route.sticky else None
        for host in hosts:
            for path in paths:
                if host + path not in desired.routes:
                    desired.routes[host + path] = Route(service.id, route.tls, cookie)
                    desired.servers[service.id] = {}
            if TOKEN.fullmatch(route.acme_thumbprint):
                desired.challenges[host + CHALLENGE_PATH] = route.acme_thumbprint
        for certificate in route.certificates:
            if certificate.id in certificates and certificate.host in hosts:
                desired.certificates[certificate.id] = certificate.host
        for task in service.tasks if service.id in desired.servers else ():
            name, target = _server(task.id, task.address, route.outdated_backends.get(task.id, route.backend))
            if task.serving:
                desired.servers[service.id][name] = target
            else:
                desired.idle_servers.add(name)
    return desired


def _precedence(service: OverlayService) -> tuple[bool, int, str]:
    """Among the services with the same route, the first one gets its requests."""
    return not any(task.serving for task in service.tasks), -(service.http.priority if service.http else 0), service.id


def _cookie(service_id: str, paths: Sequence[str]) -> Cookie:
    """One cookie for all prefixes. If it needs a path that another service may have, it gets a name of its own."""
    if len(paths) == 1 or "/" in paths:
        return Cookie(min(paths, key=len).rstrip("/") or "/", "shoal_task")
    return Cookie("/", f"shoal_task_{service_id[:12]}")


@lru_cache(maxsize=32768)
def _server(task_id: str, address: str, backend: HttpBackend) -> tuple[str, str]:
    """The name is the same on every node, because it is the value of the sticky cookie."""
    target = f"{IPv4Address(address)}:{backend.port}" + (" proto h2" if backend.h2c else "")
    return hashlib.sha256(f"{task_id} {target}".encode()).hexdigest()[:16], target
