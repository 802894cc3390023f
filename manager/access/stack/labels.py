"""The grants that labels need. A `shoal.*` label without a class in `labelgrants` needs one with its value. Pure."""

from collections.abc import Iterator, Mapping

from api.rules.access.grants import Need, ungrantable_need
from api.rules.access.labelgrants import FREE, NAMING, OTHER_PROXIES, RESERVED, is_plain, key_of
from api.rules.labels import httplabels, secretenv
from api.rules.labels.references import VERSION_OF, Reference, find_in_labels
from api.types.labels import COMPOSE_PROJECT_LABEL, STACK_LABEL
from api.types.swarm import ServiceSpec
from manager.access.stack import references, sizes
from manager.access.stack.ownership import Ownership, stack_of
from manager.labels import dependson
from manager.labels.names import NAMESPACE, is_service_label
from manager.labels.volumelabels import KEEP


def needs_of_service(owner: Ownership, spec: ServiceSpec) -> Iterator[Need]:
    labels, stack = spec.labels, stack_of(spec.labels)
    restricted = {name: value for name, value in labels.items() if key_of(name) not in FREE | NAMING}
    if KEEP in labels and _has_retention(owner, spec.name, labels[KEEP]):
        del restricted[KEEP]
    yield from needs_of_object(owner, restricted)
    yield from _needs_of_hosts(owner, labels)
    yield from sizes.needs_of_routes([labels, labels])  # as during an update
    for named in find_in_labels(labels):
        if named.kind == "service":
            yield from references.needs_of_service(owner, named.name)
        elif named.kind == "config":
            yield from references.needs_of_dependency(owner, "config", named.name)
        elif named.label.startswith(secretenv.PREFIX):
            yield from _needs_of_secret(owner, stack, named)
        # Only Shoal reads these secrets, so the grant must not let a container have them. A DNS provider's settings
        # make the leader send requests, so even the stack's own need it.
        elif named.before == httplabels.DNS or any(_needs_of_secret(owner, stack, named)):
            yield Need(f"label:{named.label}={labels[named.label]}")
    for name, _ in dependson.parse_dependencies(labels):
        if service := owner.view.service_named(f"{stack}_{name}") or owner.view.service_named(name):
            yield from references.needs_of_service(owner, service.spec.name)


def _has_retention(owner: Ownership, name: str, keep: str) -> bool:
    """Another retention could remove the snapshots, which must outlast a leaked certificate. Those of a removed service
    stay under its name, so a new service needs the grant too, unless it returns as it last was."""
    present = owner.view.service_named(name)
    if present is None:
        specs = owner.list_recorded(name)[-1:]
    else:  # a deployment that fails returns to what it has replaced
        specs = [present.spec, *owner.list_restorable(stack_of(present.spec.labels))]
    return any(spec.name == name and spec.labels.get(KEEP) == keep for spec in specs)


def _needs_of_secret(owner: Ownership, stack: str, named: Reference) -> Iterator[Need]:
    """A short name stands for the stack's secret, and for the swarm's once that is gone, as in a later rollback. So it
    needs a grant even while the swarm has no such secret. `shoal deploy` sends full names."""
    yield from references.needs_of_dependency(owner, "secret", named.name)
    in_stack = f"{stack}_{named.name}"
    if not named.label.startswith(httplabels.PREFIX) and owner.view.dependency_named("secret", in_stack):
        yield from references.needs_of_dependency(owner, "secret", in_stack)


def _needs_of_hosts(owner: Ownership, labels: Mapping[str, str]) -> Iterator[Need]:
    """A longer path would take requests from another stack's site, so a pattern does not cover its host name."""
    taken = owner.other_hosts
    for name, value in labels.items():
        if name.startswith(NAMESPACE) and key_of(name) == "http.host":
            for host in map(str.strip, value.lower().split(",")):
                # The proxy prefers an exact name to another stack's wildcard.
                is_covered = f"*.{host.partition('.')[2]}" in taken or host in owner.earlier_hosts
                is_named = f"host:{host}" in owner.scope.grants
                # A wildcard gets whatever has no other route at the moment, also on other stacks' host names.
                is_shared = host in taken or (is_covered and not is_named) or "*" in host
                yield Need(f"shared-host:{host}" if is_shared else f"host:{host}")


def needs_of_container(owner: Ownership, labels: Mapping[str, str]) -> Iterator[Need]:
    """The labels of services have no effect on containers."""
    return needs_of_object(owner, {name: value for name, value in labels.items() if not is_service_label(name)})


def needs_of_object(owner: Ownership, labels: Mapping[str, str]) -> Iterator[Need]:
    for name, value in labels.items():
        if is_plain(name):  # clients rely on that rule, so no grant may bypass it
            continue
        if name in (STACK_LABEL, COMPOSE_PROJECT_LABEL) and not owner.scope.covers(value):
            yield ungrantable_need(f"the label of the stack {value}")
        elif name == VERSION_OF:
            yield from references.new_name(owner, value)
        elif name.startswith(RESERVED):
            yield Need(f"label:{name}={value}")
        for proxy in OTHER_PROXIES:
            if name.lower().startswith(proxy):
                yield Need(f"label:{proxy}")
