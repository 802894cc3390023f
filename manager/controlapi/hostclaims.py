"""Keeps a host name that a stack's certificate has by a pattern apart from other stacks. Pure.

Such a client can take a name before anyone else uses it, with a route that is idle until it scales or rolls back.
"""

from __future__ import annotations

from api.errors import Conflict
from api.types.labels import STACK_LABEL
from api.types.objects import Service
from api.types.swarm import ServiceSpec
from api.wire import httplabels
from api.wire.grants import Scope
from manager.revisions import needed_specs
from manager.store.view import View


def claimed_hosts(view: View, service: Service) -> set[str]:
    """Those that it has, or can get back without a command."""
    return {host for spec in needed_specs(view, service) for host in _hosts(spec)}


def check_hosts(view: View, spec: ServiceSpec, before: Service | None) -> None:
    """Raises Conflict. Also for an administrator, whose rollback can apply a spec that such a client has stored."""
    added = _hosts(spec) - (claimed_hosts(view, before) if before is not None else set())
    if not added:
        return
    own = set(view.scopes_of(spec.labels.get(STACK_LABEL, "")))
    for other in view.all(Service):
        # A certificate that has both stacks gains nothing.
        for scope in sorted(own ^ set(view.scopes_of(other.spec.labels.get(STACK_LABEL, "")))):
            for host in sorted(added & claimed_hosts(view, other)):
                if _has_only_pattern(scope, host):
                    raise Conflict(
                        f"host name {host} is already in use by service '{other.spec.name}', and the certificate "
                        f"{scope.client} could take all its requests. {scope.remedy([f'shared-host:{host}'])}"
                    )


def _has_only_pattern(scope: Scope, host: str) -> bool:
    return scope.has(f"host:{host}") and {f"host:{host}", f"shared-host:{host}"}.isdisjoint(scope.grants)


def _hosts(spec: ServiceSpec) -> set[str]:
    return {host for route in httplabels.routes(spec.labels) for host in route.hosts}
