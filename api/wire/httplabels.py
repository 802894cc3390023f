"""The `shoal.http.*` labels of a service (docs/https.md). Pure."""

from __future__ import annotations

import re
from collections.abc import Mapping
from functools import lru_cache
from typing import Final, NamedTuple

from api.errors import InvalidArgument
from api.types.httpproxy import HttpBackend
from api.types.swarm import ServiceSpec
from base.text import whole

PREFIX: Final = "shoal.http."
HOST: Final = "shoal.http.host"
PORT: Final = "shoal.http.port"
PATH: Final = "shoal.http.path"
TLS: Final = "shoal.http.tls"
PROTOCOL: Final = "shoal.http.protocol"
STICKY: Final = "shoal.http.sticky"
PRIORITY: Final = "shoal.http.priority"
NAMES: Final = (HOST, PORT, PATH, TLS, PROTOCOL, STICKY, PRIORITY)

ACME: Final = "acme"
INTERNAL: Final = "internal"
OFF: Final = "off"
SECRET: Final = "secret:"

CHALLENGE_PATH: Final = "/.well-known/acme-challenge/"
HEALTH_PATH: Final = "/.well-known/shoal/health"
WHERE_LABELS_BELONG: Final = "move the shoal.http labels under deploy in the stack file, or set them with --label"
HOSTS_MAX: Final = 50
"""The certificates of a service reach a node in one message."""
PATHS_MAX: Final = 20
PRIORITY_MAX: Final = 1_000_000

_DNS_LABEL = r"[a-z0-9](?:[a-z0-9-]{0,61}[a-z0-9])?"
HOST_PATTERN: Final = re.compile(rf"(?=.{{1,253}}\Z)(?:\*\.)?(?:{_DNS_LABEL}\.)*(?![0-9]+\Z){_DNS_LABEL}")
PATH_PATTERN: Final = re.compile(r"(?=.{1,256}\Z)/(?:(?!\.\.?/)[A-Za-z0-9._~@-]+/)*")


class HttpLabels(NamedTuple):
    hosts: tuple[str, ...]
    paths: tuple[str, ...]
    """Each with a slash at both ends."""
    backend: HttpBackend
    tls: str
    sticky: bool
    priority: int

    @property
    def secret(self) -> str:
        """The name of the secret with the certificate; empty for the other modes."""
        return self.tls.removeprefix(SECRET) if self.tls.startswith(SECRET) else ""


def of(labels: Mapping[str, str]) -> HttpLabels | None:
    """None without a route, and for invalid values that an earlier release has accepted."""
    if HOST not in labels:
        return None
    try:
        return _parse(*map(labels.get, NAMES))
    except InvalidArgument:
        return None


def on_ingress(spec: ServiceSpec) -> bool:
    """Whether the service's tasks are on the ingress network: for published ports, or for the proxy."""
    return spec.on_mesh or of(spec.labels) is not None


def is_misplaced(spec: ServiceSpec) -> bool:
    """Whether only the containers have the label of a route."""
    return HOST in spec.task_template.container_spec.labels and HOST not in spec.labels


def replaces_task(task_labels: Mapping[str, str], spec: ServiceSpec) -> bool:
    """Whether a task with these labels must be replaced. A task keeps its port and protocol, so that an update can
    change them together with the image. A task from before the first route is on the ingress network only if the
    service publishes a port."""
    wanted = of(spec.labels)
    if wanted is None:
        return False
    own = of(task_labels)
    return not spec.on_mesh if own is None else own.backend != wanted.backend


def check(spec: ServiceSpec) -> None:
    """Raises InvalidArgument."""
    given = sorted(name for name in spec.labels if name.startswith(PREFIX))
    if not given:
        return
    for name in given:
        if name not in NAMES:
            raise InvalidArgument(f"unknown label {name!r}: the labels of the HTTP proxy are {', '.join(NAMES)}")
    if HOST not in spec.labels:
        raise InvalidArgument(f"label {given[0]} needs the label {HOST} (example: shop.example.com)")
    _parse(*map(spec.labels.get, NAMES))
    networks = [*spec.task_template.networks, *spec.networks]
    if any((each if isinstance(each, str) else each.target) == "host" for each in networks):
        raise InvalidArgument(
            f"label {HOST}: the HTTP proxy cannot reach a service on the network host. Use an overlay network, or none"
        )


@lru_cache(maxsize=4096)
def _parse(
    host: str,
    port: str | None,
    path: str | None,
    tls: str | None,
    protocol: str | None,
    sticky: str | None,
    priority: str | None,
) -> HttpLabels:
    hosts = _hosts(host)
    if port is None:
        raise InvalidArgument(f"label {HOST} needs the label {PORT}: the port on which the tasks listen (example: 80)")
    number = whole(port)
    if number is None or not 0 < number < 65536:
        raise InvalidArgument(f"invalid label {PORT}={port!r}: expected a port from 1 to 65535")
    tls = ACME if tls is None else tls
    if tls not in (ACME, INTERNAL, OFF) and not (tls.startswith(SECRET) and tls != SECRET):
        raise InvalidArgument(f"invalid label {TLS}={tls!r}: expected {ACME}, {INTERNAL}, {SECRET}NAME or {OFF}")
    if tls == ACME and (wildcard := next((each for each in hosts if each.startswith("*")), None)):
        raise InvalidArgument(
            f"label {HOST}: ACME's HTTP-01 challenge cannot validate the wildcard {wildcard}. "
            f"List the names, or set {TLS} to {SECRET}NAME or {INTERNAL}"
        )
    if protocol not in (None, "http", "h2c"):
        raise InvalidArgument(f"invalid label {PROTOCOL}={protocol!r}: expected http, or h2c for gRPC")
    if sticky not in (None, "true", "false"):
        raise InvalidArgument(f"invalid label {STICKY}={sticky!r}: expected true or false")
    rank = 0 if priority is None else whole(priority)
    if rank is None or not 0 <= rank <= PRIORITY_MAX:
        raise InvalidArgument(f"invalid label {PRIORITY}={priority!r}: expected a number from 0 to {PRIORITY_MAX}")
    backend = HttpBackend(port=number, h2c=protocol == "h2c")
    return HttpLabels(hosts, _paths("/" if path is None else path), backend, tls, sticky == "true", rank)


def _hosts(text: str) -> tuple[str, ...]:
    words = [word.strip() for word in text.split(",")]
    for word in words:
        if not word.isascii() or not HOST_PATTERN.fullmatch(word.lower()):
            raise InvalidArgument(
                f"invalid label {HOST}: {word[:300]!r} is not a host name. Expected names such as shop.example.com or "
                "*.example.com, separated by commas, in ASCII (punycode), without a scheme, port or path"
            )
    hosts = tuple(dict.fromkeys(word.lower() for word in words))
    if len(hosts) > HOSTS_MAX:
        raise InvalidArgument(f"invalid label {HOST}: it has {len(hosts)} names, and the limit is {HOSTS_MAX}")
    return hosts


def _paths(text: str) -> tuple[str, ...]:
    paths: dict[str, None] = {}
    for word in (word.strip() for word in text.split(",")):
        path = word if word.endswith("/") else f"{word}/"
        if not word or not PATH_PATTERN.fullmatch(path):
            raise InvalidArgument(
                f"invalid label {PATH}: {word[:300]!r} is not a path prefix. Expected prefixes such as /api, separated "
                "by commas, with letters, digits and . _ ~ @ - between the slashes"
            )
        if path.startswith(CHALLENGE_PATH):
            raise InvalidArgument(f"invalid label {PATH}: {CHALLENGE_PATH} is reserved for ACME challenges")
        paths[path] = None
    if len(paths) > PATHS_MAX:
        raise InvalidArgument(f"invalid label {PATH}: it has {len(paths)} prefixes, and the limit is {PATHS_MAX}")
    return tuple(paths)
