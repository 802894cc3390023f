"""What every rollback keeps, whether the managers make it after a failure or a user asks for it. Pure.

A rollback restores a program. It keeps the *safeguards* that were added since: protections of routes, and backup
schedules. They cannot have caused the failure, and nobody would notice their loss. It also takes no host name that
another service has now. Only `docker service rollback` restores a spec as it was, because that is Docker's meaning.
"""

from __future__ import annotations

from collections.abc import Collection, Iterable

from msgspec.structs import replace

from api.rules import accesscontrol, backuplabels, httplabels
from api.rules.httplabels import HOST, HttpLabels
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
    """`earlier` without these host names. If its main route has no other, it gets the present ones, because the site
    has moved to them."""
    if httplabels.hosts_of(earlier).isdisjoint(taken):
        return earlier
    labels = dict(earlier.labels)
    for route in httplabels.routes(earlier.labels):
        prefix = httplabels.prefix_of(route.name)
        if route.policy.redirect in taken:  # it would send all visitors to the other service
            labels.pop(f"{prefix}redirect", None)
        remaining = [host for host in route.hosts if host not in taken]
        if f"{prefix}host" not in labels or len(remaining) == len(route.hosts):
            continue
        if remaining:
            labels[f"{prefix}host"] = ",".join(remaining)
        elif not route.name and present is not None and HOST in present.labels:
            labels[HOST] = present.labels[HOST]
        else:
            labels = {name: value for name, value in labels.items() if not name.startswith(prefix)}
    return replace(earlier, labels=labels)
