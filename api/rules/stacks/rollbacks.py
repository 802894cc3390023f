"""What every rollback keeps, whether the managers make it after a failure or a user asks for it. Pure.

A rollback restores a program. It keeps the *safeguards* that were added since: protections of routes, and backup
schedules. They cannot have caused the failure, and nobody would notice their loss. It also takes no host name that
another service has now. Only `docker service rollback` restores a spec as it was, because that is Docker's meaning.
"""

from collections.abc import Collection, Iterable

from msgspec.structs import replace

from api.rules.labels import accesscontrol, backuplabels, httplabels
from api.rules.labels.httplabels import HttpLabels
from api.types.swarm import ServiceSpec


def with_safeguards(earlier: ServiceSpec, present: ServiceSpec) -> ServiceSpec:
    return backuplabels.with_schedule(accesscontrol.with_protection(earlier, present), present)


def may_keep(label: str) -> bool:
    """Whether the label can describe a safeguard."""
    return label.startswith(httplabels.PREFIX) or backuplabels.is_backup_label(label)


def find_taken_hosts(earlier: ServiceSpec, own_hosts: Collection[str], others: Iterable[HttpLabels]) -> set[str]:
    """The host names whose requests `earlier` would take from the routes `others`, or share with them.

    `own_hosts`: the names that have not been given up. Their priorities may change, as between a blue and a green
    stack. A route with a lower priority or with other paths takes nothing.
    """
    taken = set()
    routes = httplabels.routes(earlier.labels)
    for other in others:
        for route in routes:
            if route.priority >= other.priority and not set(route.paths).isdisjoint(other.paths):
                taken |= set(route.hosts) & set(other.hosts)
    return taken - set(own_hosts)


def without_hosts(earlier: ServiceSpec, taken: Collection[str], present: ServiceSpec | None) -> ServiceSpec:
    """`earlier` without these host names."""
    routes = httplabels.routes(earlier.labels)
    if httplabels.hosts_of(earlier).isdisjoint(taken):
        return earlier
    if all(host in taken for host in routes[0].hosts):
        return _with_present_routes(earlier, present or ServiceSpec())
    labels = dict(earlier.labels)
    for route in routes:
        prefix = httplabels.prefix_of(route.name)
        remaining = [host for host in route.hosts if host not in taken]
        # Such a redirect would send visitors to the other service.
        redirects_away = route.policy.redirect in taken and f"{prefix}redirect" in labels
        if route.name and (redirects_away or not remaining):
            labels = {name: value for name, value in labels.items() if not name.startswith(prefix)}
            continue
        if redirects_away:
            del labels[f"{prefix}redirect"]
        if f"{prefix}host" in labels and len(remaining) < len(route.hosts):
            labels[f"{prefix}host"] = ",".join(remaining)
    return replace(earlier, labels=labels)


def _with_present_routes(earlier: ServiceSpec, present: ServiceSpec) -> ServiceSpec:
    """The site has moved to other names, so their routes and certificates stay. The earlier program gets its own ports,
    and the protections on which it may rely."""
    labels = httplabels.with_backends(httplabels.with_routes_of(earlier.labels, present.labels), earlier.labels)
    main = httplabels.parse_main_route(labels)
    moved = replace(earlier, labels=labels)
    if main is None:
        return moved
    return accesscontrol.with_protection(
        moved, replace(earlier, labels=accesscontrol.on_other_hosts(earlier.labels, main.hosts))
    )
