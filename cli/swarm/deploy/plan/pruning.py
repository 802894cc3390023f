"""When `--prune` removes each service. Pure.

The proxy asks a login service for as long as a task that was deployed behind it still serves, and returns 503 without
it. The others may go first, but the plan keeps those until the end that can run beside the new ones (`replacement.py`).
"""

from collections.abc import Callable, Mapping, Sequence
from typing import NamedTuple

from api.rules.labels import httplabels
from api.types.labels import CANARY
from api.types.swarm import ServiceSpec
from cli.swarm.deploy.model import Stack
from cli.swarm.deploy.plan.replacement import may_replace, shares_data, shares_entrance
from cli.swarm.deploy.swarm import Deployed


class Removals(NamedTuple):
    first: list[str]
    last: list[str]
    """After the rollout."""
    notes: list[str]
    """About the services that stay."""


def order_removals(stack: Stack, current: Mapping[str, Deployed], pruned: Sequence[str], *, detach: bool) -> Removals:
    planned = {service.spec.name: service.spec for service in stack.services}
    during_rollout: set[str] = set()
    afterwards: dict[str, str] = {}
    for name, service in current.items():
        if name in pruned:
            continue
        spec = planned.get(name, service.spec)
        needed = {login for earlier in service.specs_in_use for login in _dropped_logins(earlier, spec)}
        if detach or name not in planned or CANARY in spec.labels:
            afterwards |= dict.fromkeys(needed, name)
        else:
            during_rollout |= needed
    removals = Removals([], [], [])
    for name in pruned:
        if name.lower() in afterwards:
            removals.notes.append(
                f"{name}: is not removed yet, because it protects the old tasks of {afterwards[name.lower()]}. "
                "When that update is complete, deploy with --prune again"
            )
        elif successor := _unselected_successor(current[name].spec, stack, current):
            removals.notes.append(
                f"{name}: is not removed yet, because {successor} may replace it, and is not selected. Select it too"
            )
        elif name.lower() in during_rollout:
            removals.last.append(name)
        else:
            removals.first.append(name)
    return removals


def _unselected_successor(old: ServiceSpec, stack: Stack, current: Mapping[str, Deployed]) -> str:
    """The service of the file that would take its place, if the deployment leaves that one out. Else empty."""

    def is_replacement(spec: ServiceSpec, matches: Callable[[ServiceSpec, ServiceSpec], bool]) -> bool:
        before = current.get(spec.name)
        return matches(spec, old) and not (before is not None and matches(before.spec, old))

    # The strongest evidence decides: a worker may have the volume of a web service, and does not serve its route.
    for matches in (shares_entrance, shares_data, may_replace):
        if any(is_replacement(service.spec, matches) for service in stack.services):
            return ""
        for spec in stack.unselected:
            if is_replacement(spec, matches):
                return spec.name
    return ""


def _dropped_logins(before: ServiceSpec, after: ServiceSpec) -> set[str]:
    """The login services that old tasks keep. Another one on the same route takes over at once."""
    routes = httplabels.routes(after.labels)
    if not routes:
        return set()
    replaced = {route.name for route in routes if route.policy.forward_auth is not None}
    dropped = set()
    for route in httplabels.routes(before.labels):
        if route.policy.forward_auth is not None and route.name not in replaced:
            dropped.add(route.policy.forward_auth.service)
    return dropped
