"""The `shoal.http.*` labels of a service (docs/reference/http-proxy.md). Pure."""

import re
from collections.abc import Mapping, Sequence
from functools import lru_cache, partial
from typing import Final, NamedTuple

from msgspec.structs import replace

from api.errors import InvalidArgument
from api.rules.labels import httppolicy
from api.rules.labels.httppolicy import HEADER, HOST_PATTERN, Options, parse_boolean
from api.types.httpproxy import HttpBackend, HttpPolicy
from api.types.swarm import ServiceSpec
from base.text import parse_whole_number

PREFIX: Final = "shoal.http."
HOST: Final = "shoal.http.host"
PORT: Final = "shoal.http.port"
PATH: Final = "shoal.http.path"
TLS: Final = "shoal.http.tls"
PROTOCOL: Final = "shoal.http.protocol"
STICKY: Final = "shoal.http.sticky"
PRIORITY: Final = "shoal.http.priority"
LOG: Final = "shoal.http.log"
ROUTE: Final = "shoal.http.route."
"""`shoal.http.route.NAME.OPTION` is an option of a further route."""
NAMES: Final = (
    HOST,
    PORT,
    PATH,
    TLS,
    PROTOCOL,
    STICKY,
    PRIORITY,
    LOG,
    *(PREFIX + option for option in httppolicy.OPTIONS),
)
FAMILIES: Final = (PREFIX + HEADER, ROUTE)

ACME: Final = "acme"
INTERNAL: Final = "internal"
OFF: Final = "off"
SECRET: Final = "secret:"
DNS: Final = "dns:"

CHALLENGE_PATH: Final = "/.well-known/acme-challenge/"
HEALTH_PATH: Final = "/.well-known/shoal/health"
WHERE_LABELS_BELONG: Final = "move the shoal.http labels under deploy in the stack file, or set them with --label"
HOSTS_MAX: Final = 50
"""The certificates of a service reach a node in one message."""
PATHS_MAX: Final = 20
PRIORITY_MAX: Final = 1_000_000
ROUTES_MAX: Final = 10


PATH_PATTERN: Final = re.compile(r"(?=.{1,256}\Z)/(?:(?!\.\.?/)[A-Za-z0-9._~@-]+/)*")
ROUTE_PATTERN: Final = re.compile(r"[a-z0-9][a-z0-9-]{0,31}")
NO_POLICY: Final = HttpPolicy()


class HttpLabels(NamedTuple):
    """A route."""

    hosts: tuple[str, ...]
    paths: tuple[str, ...]
    """Each with a slash at both ends."""
    backend: HttpBackend
    tls: str
    sticky: bool
    priority: int
    name: str
    """Empty for the main route."""
    log: bool
    policy: HttpPolicy

    @property
    def secret(self) -> str:
        """The name of the secret with the certificate; empty for the other modes."""
        return self.tls.removeprefix(SECRET) if self.tls.startswith(SECRET) else ""

    @property
    def secrets(self) -> list[str]:
        """The names of all its secrets."""
        return [name for name in (self.secret, dns_secret(self.tls), self.policy.users_secret) if name]


def dns_secret(tls: str) -> str:
    """The name of the secret with the DNS provider's credentials; empty for the other modes."""
    return tls.removeprefix(DNS) if tls.startswith(DNS) else ""


def is_acme(tls: str) -> bool:
    return tls == ACME or tls.startswith(DNS)


def routes(labels: Mapping[str, str]) -> tuple[HttpLabels, ...]:
    """The main route first. None at all for invalid values that an earlier release has accepted."""
    if HOST not in labels:
        return ()
    try:
        return _parse_route_labels(_select_http_labels(labels))
    except InvalidArgument:
        return ()


def hosts_of(spec: ServiceSpec) -> set[str]:
    return {host for route in routes(spec.labels) for host in route.hosts}


def backend_ports(labels: Mapping[str, str]) -> list[int]:
    """Returns the ports of a task that get requests, that of the main route first. The proxy itself responds to a
    redirect and during maintenance, so such a route needs no port."""
    proxied = [route for route in routes(labels) if not redirects_all_requests(route) and not route.policy.maintenance]
    return list(dict.fromkeys(route.backend.port for route in proxied))


def redirects_all_requests(route: HttpLabels) -> bool:
    """Requests for the target itself reach the service, if that is one of the route's host names."""
    target = route.policy.redirect
    return bool(target) and target not in route.hosts and f"*.{target.partition('.')[2]}" not in route.hosts


def parse_main_route(labels: Mapping[str, str]) -> HttpLabels | None:
    """The main route."""
    return next(iter(routes(labels)), None)


def match(routes: Sequence[HttpLabels], host: str, path: str) -> HttpLabels | None:
    """As the proxy chooses: an exact host name before a wildcard, and then the longest prefix."""
    for name in (host, f"*.{host.partition('.')[2]}"):
        prefixes = [(own, route) for route in routes if name in route.hosts for own in route.paths]
        if matches := [(own, route) for own, route in prefixes if path.startswith(own)]:
            return max(matches, key=lambda pair: len(pair[0]))[1]
    return None


def find_replaced_host(before: HttpLabels, after: HttpLabels, host: str) -> str:
    """Returns the name of a route in whose place it has got this one, or an empty string. A name that the proxy only
    redirects says nothing about the program."""
    old, new = ([name for name in route.hosts if route.policy.redirect in ("", name)] for route in (before, after))
    if host in old or host not in new:
        return ""
    return next((name for name in old if name not in new and not name.startswith("*")), "")


def needs_options(all_routes: Sequence[HttpLabels]) -> bool:
    """Whether nodes get these routes of a service nested in `HttpRoute.routes`."""
    return len(all_routes) > 1 or any(route.policy != NO_POLICY for route in all_routes)


def is_on_ingress(spec: ServiceSpec) -> bool:
    """Whether the service's tasks are on the ingress network: for published ports, or for the proxy."""
    return spec.on_mesh or parse_main_route(spec.labels) is not None


def is_misplaced(spec: ServiceSpec) -> bool:
    """Whether only the containers have the label of a route."""
    return HOST in spec.task_template.container_spec.labels and HOST not in spec.labels


def backend_in(own: Sequence[HttpLabels], route: HttpLabels, main: HttpLabels) -> HttpBackend:
    """Where a task that was created with the routes `own` serves `route`. `main` is the service's main route."""
    for own_route in own:
        if own_route.name == route.name:
            return own_route.backend
    if own and route.backend == main.backend:
        return own[0].backend
    return route.backend


def prefix_of(route_name: str) -> str:
    return f"{ROUTE}{route_name}." if route_name else PREFIX


def with_routes_of(labels: Mapping[str, str], source: Mapping[str, str]) -> dict[str, str]:
    """`labels` with the `shoal.http.*` labels of `source` in place of its own."""
    return {name: value for name, value in labels.items() if not name.startswith(PREFIX)} | dict(
        _select_http_labels(source)
    )


def with_backends(labels: Mapping[str, str], task_labels: Mapping[str, str]) -> dict[str, str]:
    """`labels` with the ports and protocols of such a task."""
    changed, wanted = dict(labels), routes(labels)
    for route in wanted:
        backend = backend_in(routes(task_labels), route, wanted[0])
        prefix = prefix_of(route.name)
        changed |= {f"{prefix}port": str(backend.port), f"{prefix}protocol": "h2c" if backend.h2c else "http"}
    return changed


def replaces_task(task_labels: Mapping[str, str], spec: ServiceSpec) -> bool:
    """Whether a task with these labels must be replaced. A task keeps its ports and protocols, so that an update can
    change them together with the image. A task from before the first route is on the ingress network only if the
    service publishes a port."""
    wanted = routes(spec.labels)
    if not wanted:
        return False
    own = routes(task_labels)
    if not own:
        return not spec.on_mesh
    known = {route.backend for route in own}
    return any(route.backend not in known or backend_in(own, route, wanted[0]) != route.backend for route in wanted)


def check(spec: ServiceSpec) -> None:
    """Raises InvalidArgument."""
    label_names = sorted(name for name in spec.labels if name.startswith(PREFIX))
    if not label_names:
        return
    for name in label_names:
        if not _is_option(_split_route_and_option(name)[1]):
            options = ", ".join(label.removeprefix(PREFIX) for label in NAMES)
            raise InvalidArgument(
                f"unknown label {name[:300]!r}: the labels of the HTTP proxy are {PREFIX}OPTION and "
                f"{ROUTE}NAME.OPTION, with the options {options} and {HEADER}NAME"
            )
    if HOST not in spec.labels:
        raise InvalidArgument(f"label {label_names[0]} needs the label {HOST} (example: shop.example.com)")
    _parse_route_labels(_select_http_labels(spec.labels))
    networks = [*spec.task_template.networks, *spec.networks]
    if any((network if isinstance(network, str) else network.target) == "host" for network in networks):
        raise InvalidArgument(
            f"label {HOST}: the HTTP proxy cannot reach a service on the network host. Use an overlay network, or none"
        )


def _select_http_labels(labels: Mapping[str, str]) -> tuple[tuple[str, str], ...]:
    return tuple(item for item in labels.items() if item[0].startswith(PREFIX))


def _split_route_and_option(label: str) -> tuple[str | None, str]:
    """(the name of the route, or None for the main one; the option)"""
    if not label.startswith(ROUTE):
        return None, label.removeprefix(PREFIX)
    name, _, option = label.removeprefix(ROUTE).partition(".")
    return name, option


def _is_option(option: str) -> bool:
    return PREFIX + option in NAMES or option.startswith(HEADER)


@lru_cache(maxsize=4096)
def _parse_route_labels(labels: tuple[tuple[str, str], ...]) -> tuple[HttpLabels, ...]:
    """A further route has the options of the main route, except those that it sets."""
    options_by_route: dict[str | None, dict[str, tuple[str, str]]] = {None: {}}
    for label, value in sorted(labels):
        name, option = _split_route_and_option(label)
        if name is not None and not ROUTE_PATTERN.fullmatch(name):
            raise InvalidArgument(f"invalid label {label[:300]!r}: a route's name has up to 32 of a-z, 0-9 and -")
        options_by_route.setdefault(name, {})[option] = (label, value)
    if len(options_by_route) > ROUTES_MAX:
        raise InvalidArgument(
            f"the labels {ROUTE}* give the service {len(options_by_route)} routes: the limit is {ROUTES_MAX}"
        )
    all_routes = [
        _parse_route(name or "", Options(_inherit_options(options_by_route[None], own) | own))
        for name, own in options_by_route.items()
    ]
    _check_together(all_routes)
    # The tasks trust these headers, so a client must not send them through a route without authentication either.
    trusted = {header: None for route in all_routes for header in route.policy.identity_headers}
    if any(route.policy.forward_auth for route in all_routes):
        trusted |= dict.fromkeys(httppolicy.IDENTITY_HEADERS)
    return tuple(route._replace(policy=replace(route.policy, removed_headers=tuple(trusted))) for route in all_routes)


def _inherit_options(main: Mapping[str, tuple[str, str]], own: Mapping[str, object]) -> dict[str, tuple[str, str]]:
    """The main route's redirect would make a route with other host names unreachable."""
    return {option: label for option, label in main.items() if option != "redirect" or "host" not in own}


def _parse_route(name: str, options: Options) -> HttpLabels:
    hosts: tuple[str, ...] = options.read("host", _parse_hosts, ())
    port = options.read("port", _parse_port, 0)
    if not port:
        raise InvalidArgument(f"label {HOST} needs the label {PORT}: the port on which the tasks listen (example: 80)")
    tls = options.read("tls", _parse_tls, ACME)
    if tls == ACME and (wildcard := next((host for host in hosts if host.startswith("*")), None)):
        raise InvalidArgument(
            f"label {options.labels['host'][0]}: ACME's HTTP-01 challenge cannot validate the wildcard {wildcard}. "
            f"List the names, or set {TLS} to {DNS}NAME, {SECRET}NAME or {INTERNAL}"
        )
    paths: tuple[str, ...] = options.read("path", _parse_paths, ("/",))
    stripped: tuple[str, ...] = options.read("strip-prefix", partial(_parse_strip_prefixes, paths), ())
    return HttpLabels(
        hosts=hosts,
        paths=paths,
        backend=HttpBackend(port=port, h2c=options.read("protocol", _is_h2c, False)),
        tls=tls,
        sticky=options.read("sticky", parse_boolean, False),
        priority=options.read("priority", _parse_priority, 0),
        name=name,
        log=options.read("log", parse_boolean, True),
        policy=replace(httppolicy.parse_policy(options), stripped=stripped),
    )


def _parse_strip_prefixes(paths: Sequence[str], text: str) -> tuple[str, ...]:
    """The prefixes that the value names. `true` names none: it stands for the route's own `paths`."""
    if not text.startswith("/"):
        return ()
    prefixes = _parse_paths(text)
    if "/" in prefixes:
        raise ValueError("/ is no prefix. To strip nothing, write false")
    for path in paths:
        if not path.startswith(prefixes):
            raise ValueError(f"the path {path} does not begin with it. Give that route its own strip-prefix")
    return prefixes


def _check_together(all_routes: Sequence[HttpLabels]) -> None:
    taken: set[str] = set()
    modes: dict[str, str] = {}
    for route in all_routes:
        for host in route.hosts:
            keys = {host + path for path in route.paths}
            if same := taken & keys:
                raise InvalidArgument(
                    f"the service has the route {min(same).rstrip('/')} twice. "
                    f"Set {ROUTE}{route.name}.host or {ROUTE}{route.name}.path to another value"
                )
            taken |= keys
            if route.tls != OFF and modes.setdefault(host, route.tls) != route.tls:
                raise InvalidArgument(f"host {host} has one certificate, so its routes need the same tls, or {OFF}")
    if (count := len({host for route in all_routes for host in route.hosts})) > HOSTS_MAX:
        raise InvalidArgument(f"the routes of the service have {count} host names, and the limit is {HOSTS_MAX}")


def _parse_port(text: str) -> int:
    number = parse_whole_number(text)
    if number is None or not 0 < number < 65536:
        raise ValueError("expected a port from 1 to 65535")
    return number


def _parse_tls(text: str) -> str:
    if text not in (ACME, INTERNAL, OFF) and not (text.startswith((SECRET, DNS)) and text not in (SECRET, DNS)):
        raise ValueError(f"expected {ACME}, {DNS}NAME, {INTERNAL}, {SECRET}NAME or {OFF}")
    return text


def _is_h2c(text: str) -> bool:
    if text not in ("http", "h2c"):
        raise ValueError("expected http, or h2c for gRPC")
    return text == "h2c"


def _parse_priority(text: str) -> int:
    rank = parse_whole_number(text)
    if rank is None or rank > PRIORITY_MAX:
        raise ValueError(f"expected a number from 0 to {PRIORITY_MAX}")
    return rank


def _parse_hosts(text: str) -> tuple[str, ...]:
    words = [word.strip() for word in text.split(",")]
    for word in words:
        if not word.isascii() or not HOST_PATTERN.fullmatch(word.lower()):
            raise ValueError(
                f"{word[:300]!r} is not a host name. Expected names such as shop.example.com or *.example.com, "
                "separated by commas, in ASCII (punycode), without a scheme, port or path"
            )
    hosts = tuple(dict.fromkeys(word.lower() for word in words))
    if len(hosts) > HOSTS_MAX:
        raise ValueError(f"it has {len(hosts)} names, and the limit is {HOSTS_MAX}")
    return hosts


def _parse_paths(text: str) -> tuple[str, ...]:
    paths: dict[str, None] = {}
    for word in (word.strip() for word in text.split(",")):
        path = word if word.endswith("/") else f"{word}/"
        if not word or not PATH_PATTERN.fullmatch(path):
            raise ValueError(
                f"{word[:300]!r} is not a path prefix. Expected prefixes such as /api, separated by commas, with "
                "letters, digits and . _ ~ @ - between the slashes"
            )
        if path.startswith(CHALLENGE_PATH):
            raise ValueError(f"{CHALLENGE_PATH} is reserved for ACME challenges")
        paths[path] = None
    if len(paths) > PATHS_MAX:
        raise ValueError(f"it has {len(paths)} prefixes, and the limit is {PATHS_MAX}")
    return tuple(paths)


def site_names(routes: Sequence[HttpLabels]) -> dict[str, str]:
    """By route name, what people call each route that is not in maintenance: `shop.example.com/api`."""
    return {
        route.name: route.hosts[0] + (route.paths[0].rstrip("/") if route.name else "")
        for route in routes
        if not route.policy.maintenance
    }
