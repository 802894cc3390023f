"""Keeps a host name that a stack's certificate has by a pattern apart from other stacks. Pure.

Such a client can take a name before anyone else uses it, with a route that is idle until it scales or rolls back.
"""

from api.errors import Conflict
from api.rules.access.grants import Scope
from api.rules.labels.httplabels import hosts_of
from api.types.labels import STACK_LABEL
from api.types.objects import Service
from api.types.swarm import ServiceSpec
from base.hints import FOR_ADMINISTRATOR
from manager.store.view import View
from manager.updates.revisions import needed_specs


def claimed_hosts(view: View, service: Service) -> set[str]:
    """Those that it has, or can get back without a command."""
    specs, config = needed_specs(view, service), service.spec.update_config
    rolls_back = config is not None and config.failure_action == "rollback"
    # A client's program can fail on purpose at a scheduled restart or a move, long after its update.
    if rolls_back and service.previous_spec is not None and _scopes_of(view, service.spec):
        specs.append(service.previous_spec)
    return {host for spec in specs for host in hosts_of(spec)}


def check_hosts(view: View, spec: ServiceSpec, before: Service | None) -> None:
    """Raises Conflict. Also for an administrator, whose rollback can apply a spec that such a client has stored."""
    added = hosts_of(spec) - (hosts_of(before.spec) if before is not None else set())
    if not added:
        return
    own = _scopes_of(view, spec)
    for other in view.all(Service):
        # A certificate that has both stacks gains nothing.
        for scope in sorted(own ^ _scopes_of(view, other.spec)):
            for host in sorted(added & claimed_hosts(view, other)):
                if _has_only_pattern(scope, host):
                    raise Conflict(
                        f"host name {host} is already in use by service '{other.spec.name}' or its previous spec. "
                        f"Take it from that service, and restart the service. Or let the certificate {scope.client} "
                        f"take any request for it. "
                        f"{FOR_ADMINISTRATOR}shoal access allow {scope.client} shared-host:{host}"
                    )


def _has_only_pattern(scope: Scope, host: str) -> bool:
    return scope.has(f"host:{host}") and {f"host:{host}", f"shared-host:{host}"}.isdisjoint(scope.grants)


def _scopes_of(view: View, spec: ServiceSpec) -> set[Scope]:
    return set(view.scopes_of(spec.labels.get(STACK_LABEL, "")))
