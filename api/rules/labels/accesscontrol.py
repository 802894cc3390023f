"""What a return to an earlier spec does to the access control of a service's routes. Pure.

`api.rules.stacks.rollbacks` says which rollbacks keep the present protection.
"""

from collections.abc import Callable, Collection, Iterator, Mapping, Sequence
from functools import lru_cache
from ipaddress import ip_network
from typing import NamedTuple

from msgspec.structs import replace

from api.rules.labels import httplabels, publishing, references
from api.rules.labels.httplabels import HttpLabels
from api.rules.labels.httppolicy import ALLOW, BASIC_AUTH, FORWARD_AUTH
from api.rules.labels.references import Reference
from api.types.swarm import PortConfig, ServiceSpec


class Loss(NamedTuple):
    """An option that protects a host and path now, and would not do so in the same way afterwards."""

    option: str
    host: str
    path: str
    present: HttpLabels
    other: HttpLabels

    @property
    def url(self) -> str:
        return self.host + self.path.rstrip("/")

    @property
    def is_other_file(self) -> bool:
        return self.option == BASIC_AUTH and bool(self.other.policy.users_secret)


def find_losses(present: Mapping[str, str], other: Mapping[str, str]) -> Iterator[Loss]:
    """Between two versions of a service's labels, the shortest path first. A path that is not served needs no
    protection."""
    now, then = httplabels.routes(present), httplabels.routes(other)
    hosts = dict.fromkeys(host for route in (*now, *then) for host in route.hosts)
    for path in sorted({path for route in (*now, *then) for path in route.paths}):
        for host in hosts:
            own, theirs = httplabels.match(now, host, path), httplabels.match(then, host, path)
            if own is None or theirs is None:
                continue
            if own.policy.allow and not _is_within(theirs.policy.allow, own.policy.allow):
                yield Loss(ALLOW, host, path, own, theirs)
            if own.policy.users_secret not in ("", theirs.policy.users_secret):
                yield Loss(BASIC_AUTH, host, path, own, theirs)
            # Another service or path may admit more clients.
            if own.policy.forward_auth not in (None, theirs.policy.forward_auth):
                yield Loss(FORWARD_AUTH, host, path, own, theirs)


def find_bypassing_ports(spec: ServiceSpec) -> list[PortConfig]:
    """The published ports that lead past the access rule of a route. A port that names an address is meant to."""
    protected = {route.backend.port for route in httplabels.routes(spec.labels) if route.policy.controls_access}
    addresses = publishing.values_by_port(spec.labels)
    return [
        port
        for port in (spec.endpoint_spec.ports if spec.endpoint_spec is not None else ())
        if port.target_port in protected and port.protocol == "tcp" and port.published_port not in addresses
    ]


def describe_bypass(port: PortConfig) -> str:
    ports = f"{port.published_port or port.target_port}:{port.target_port}"
    return (
        f"port {port.target_port} is also published, and its clients bypass the route's access control. Remove the "
        f"port, or name its address: 127.0.0.1:{ports} for the nodes themselves, 0.0.0.0:{ports} for everyone"
    )


@lru_cache(maxsize=256)  # many hosts and paths have the same two lists
def _is_within(allowed: tuple[str, ...], limit: tuple[str, ...]) -> bool:
    """An empty list admits all clients."""
    limits = [ip_network(text) for text in limit]
    if not allowed:
        return False
    for subnet in map(ip_network, allowed):
        if not any(subnet.overlaps(other) and other.prefixlen <= subnet.prefixlen for other in limits):
            return False
    return True


def with_protection(
    earlier: ServiceSpec,
    present: ServiceSpec,
    keeps: Callable[[Loss], bool] = lambda loss: True,
    served: Collection[str] = (),
) -> ServiceSpec:
    """`earlier` with the present protection of each path that it serves, as far as labels can express that.
    `describe_rollback_losses` reports the rest. `keeps`: which losses to prevent. `served`: the host names that other
    services have now."""
    labels = _repair_losses(earlier.labels, present.labels, keeps)
    # A host name that returns leads to the same pages, so it must not be a way around their protection.
    if returning := sorted(_find_other_names(earlier, present) - set(served)):
        labels = _repair_losses(labels, on_other_hosts(present.labels, returning), keeps)
    if labels != earlier.labels and _serve_alike(labels, present.labels):
        # Other labels for the same routes would make a change out of nothing.
        labels = httplabels.with_routes_of(labels, present.labels)
    return replace(earlier, labels=labels)


def _find_other_names(earlier: ServiceSpec, present: ServiceSpec) -> set[str]:
    """The host names that `earlier` has for the site of the present main route, and that `present` lacks."""
    then, now = httplabels.parse_main_route(earlier.labels), httplabels.parse_main_route(present.labels)
    if then is None or now is None:
        return set()
    if now.hosts[0] in httplabels.hosts_of(earlier) - set(then.hosts):  # it was another site of the same service
        return set()
    return set(then.hosts) - httplabels.hosts_of(present)


def on_other_hosts(labels: Mapping[str, str], hosts: Sequence[str]) -> dict[str, str]:
    """The routes of the service's first host name, under these names. Only their protections are meant to be used."""
    routes = httplabels.routes(labels)
    moved = dict(labels)
    for route in routes:
        prefix = httplabels.prefix_of(route.name)
        if routes[0].hosts[0] in route.hosts:
            moved |= {f"{prefix}host": ",".join(hosts), f"{prefix}tls": httplabels.OFF}
        else:
            moved = {name: value for name, value in moved.items() if not name.startswith(prefix)}
    return moved


def _repair_losses(labels: dict[str, str], present: Mapping[str, str], keeps: Callable[[Loss], bool]) -> dict[str, str]:
    tried: set[tuple[str, str, str]] = set()
    remaining = find_losses(present, labels)
    while (loss := next(remaining, None)) is not None:
        if not keeps(loss) or (loss.option, loss.host, loss.path) in tried:
            continue
        tried.add((loss.option, loss.host, loss.path))
        repaired = _repair_loss(labels, present, loss)
        if repaired != labels and httplabels.routes(repaired):  # invalid labels have no routes
            # An option of a route also covers the paths below it, so each step may settle several losses.
            labels, remaining = repaired, find_losses(present, repaired)
    return labels


def _serve_alike(one: Mapping[str, str], other: Mapping[str, str]) -> bool:
    return _settings_by_address(one) == _settings_by_address(other)


def _settings_by_address(labels: Mapping[str, str]) -> dict[tuple[str, str], HttpLabels]:
    """By host name and path, its route without what only tells it from the others."""
    return {
        (host, path): route._replace(name="", hosts=(), paths=())
        for route in httplabels.routes(labels)
        for host in route.hosts
        for path in route.paths
    }


def _repair_loss(labels: Mapping[str, str], present: Mapping[str, str], loss: Loss) -> dict[str, str]:
    repaired = dict(labels)
    prefix = _separate_address(repaired, present, loss)
    if not httplabels.routes(repaired):
        # As at the limit of routes. The whole route is then protected: an outage is noticed, and an open page is not.
        repaired, prefix = dict(labels), httplabels.prefix_of(loss.other.name)
    if prefix == httplabels.PREFIX:
        _stop_inheritance(repaired, present, loss)
    options = [loss.option]
    if loss.option == FORWARD_AUTH:
        options.append(f"{FORWARD_AUTH}-headers")
    for option in options:
        if value := _read_option(present, loss.present, option):
            repaired[prefix + option] = value
    return repaired


def _separate_address(labels: dict[str, str], present: Mapping[str, str], loss: Loss) -> str:
    """Gives the address a route of its own, if its route also serves others, which may be public. Returns the prefix of
    the labels that are to protect it."""
    route, routes, present_routes = loss.other, httplabels.routes(labels), httplabels.routes(present)
    prefix = httplabels.prefix_of(route.name)
    hosts = [
        host
        for host in route.hosts
        if httplabels.match(routes, host, loss.path) == route
        and httplabels.match(present_routes, host, loss.path) == loss.present
    ]
    if loss.host not in hosts:  # a wildcard serves it
        hosts = [loss.host]
    is_part = not set(route.paths) <= set(loss.present.paths) and loss.path not in route.paths
    # A further route would strip its own path, so a route that strips is protected as a whole.
    if is_part and not route.policy.strip_prefix:
        prefix = _copy_route(labels, route, loss.present.name)
        labels[f"{prefix}path"] = loss.path.rstrip("/")
        if tuple(hosts) != route.hosts:
            labels[f"{prefix}host"] = ",".join(hosts)
    elif others := [host for host in route.hosts if host not in hosts]:
        for further in routes:  # these would inherit the shorter list
            labels.setdefault(f"{httplabels.prefix_of(further.name)}host", ",".join(further.hosts))
        labels[f"{prefix}host"] = ",".join(others)
        prefix = _copy_route(labels, route, loss.present.name)
        labels[f"{prefix}host"] = ",".join(hosts)
    return prefix


def _stop_inheritance(labels: dict[str, str], present: Mapping[str, str], loss: Loss) -> None:
    """Further routes inherit what the main route gets. One that is served with another value now, or with none, keeps
    its own. An address that returns inherits the protection, because it may lead to the same pages."""
    present_routes, value = httplabels.routes(present), _read_option(present, loss.present, loss.option)
    for route in httplabels.routes(labels)[1:]:
        serving = [httplabels.match(present_routes, host, path) for host in route.hosts for path in route.paths]
        values = {_read_option(present, other, loss.option) for other in serving if other is not None}
        is_public = bool(values & {"", httplabels.OFF})
        has_returning_address = None in serving
        if is_public or (values != {value} and not has_returning_address):
            own = _read_option(labels, route, loss.option) or httplabels.OFF
            labels[httplabels.prefix_of(route.name) + loss.option] = own


def _read_option(labels: Mapping[str, str], route: HttpLabels, option: str) -> str:
    inherited = labels.get(httplabels.PREFIX + option, "")
    return labels.get(httplabels.prefix_of(route.name) + option, inherited)


def _copy_route(labels: dict[str, str], route: HttpLabels, preferred_name: str) -> str:
    """Adds a further route with the same options, and returns the prefix of its labels."""
    name = preferred_name or "protected"
    while any(label.startswith(httplabels.prefix_of(name)) for label in labels):
        name += "-2"
    if route.name:
        prefix = httplabels.prefix_of(route.name)
        own = {label.removeprefix(prefix): value for label, value in labels.items() if label.startswith(prefix)}
        labels |= {httplabels.prefix_of(name) + option: value for option, value in own.items()}
    return httplabels.prefix_of(name)


def with_versions(spec: ServiceSpec, names: Sequence[str], sources: Mapping[str, str]) -> ServiceSpec:
    """With the first of the secrets `names` that is a version of the same htpasswd file, for each such file.

    `sources`: for each secret that `shoal deploy` has created, its name without the version.
    """
    labels = dict(spec.labels)
    for reference in password_files(spec):
        if source := sources.get(reference.name):
            version = next((name for name in names if sources.get(name) == source), reference.name)
            labels[reference.label] = reference.value_with(version)
    return replace(spec, labels=labels)


def password_files(spec: ServiceSpec) -> list[Reference]:
    return [
        reference for reference in references.find_in_labels(spec.labels) if reference.label.endswith(f".{BASIC_AUTH}")
    ]


def lost_protections(present: ServiceSpec, other: ServiceSpec) -> list[str]:
    """For the user. A protection that was set by hand is in no file, so a deployment removes it too."""
    warnings = []
    for loss in find_losses(present.labels, other.labels):
        if not loss.is_other_file:
            remedy = "To keep it, deploy a Compose file that has it"
            warnings.append(f"{loss.url} loses its present {loss.option} access rule. {remedy}")
    return list(dict.fromkeys(warnings))


def describe_rollback_losses(present: ServiceSpec, restored: ServiceSpec) -> list[str]:
    """For the user: what protects the service less after a rollback from `present` to `restored`."""
    warnings = lost_protections(present, restored)
    in_use = {reference.name for reference in password_files(present)}
    replaced = {
        loss.other.policy.users_secret for loss in find_losses(present.labels, restored.labels) if loss.is_other_file
    }
    for reference in password_files(restored):
        if reference.name not in in_use or reference.name in replaced:
            warnings.append(
                f"gets the passwords of {reference.name}. Any that were revoked since that version are valid"
            )
    return list(dict.fromkeys(warnings))
