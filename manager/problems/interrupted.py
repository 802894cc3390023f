"""Deployments whose client has gone between the removal of a service and the creation of its successor. No other check
sees that outage, because the service no longer exists. Pure."""

from __future__ import annotations

from collections.abc import Iterator, Sequence

from api.rules import httplabels
from api.types.labels import STACK_LABEL
from api.types.objects import Service, SwarmNetwork
from api.types.overview import Problem
from api.types.stacks import Result, StackRevision
from manager.spec.checks import swarm_problem
from manager.stacks import history, locks
from manager.store.view import View


def deployment_problems(view: View, now: int) -> Iterator[Problem]:
    for stack in sorted({revision.stack for revision in view.all(StackRevision) if revision.result is Result.RUNNING}):
        *earlier, last = history.revisions_of_stack(view, stack)
        lock = locks.find_live_lock(view, stack, now)
        is_interrupted = last.result is Result.RUNNING and (lock is None or lock.revision != last.number)
        if is_interrupted and _has_stack(view, stack):
            yield from _check_revision(view, last, earlier)


def _has_stack(view: View, stack: str) -> bool:
    """The deployment may have removed the only service. The removal of a stack also removes its networks."""
    has_network = any(network.spec.labels.get(STACK_LABEL) == stack for network in view.all(SwarmNetwork))
    return has_network or bool(history.services_of(view, stack))


def _check_revision(view: View, last: StackRevision, earlier: Sequence[StackRevision]) -> Iterator[Problem]:
    present = {service.spec.name for service in view.all(Service)}
    planned = {spec.name for spec in last.services}
    last_good = max((revision.number for revision in earlier if revision.result.is_good), default=0)
    before = {spec.name: spec for revision in earlier if revision.number >= last_good for spec in revision.services}
    removed, missing = sorted(before.keys() - planned - present), sorted(planned - present)
    if not removed or not missing:
        return
    why = f"it has removed {', '.join(removed)}, and has not created {', '.join(missing)}"
    hosts = {host for name in removed for route in httplabels.routes(before[name].labels) for host in route.hosts}
    if hosts:
        why += f". That affects {', '.join(sorted(hosts))}"
    hint = f"deploy again, or run shoal rollback {last.stack}"
    yield swarm_problem("deployment", f"The deployment of {last.stack} was interrupted", why, hint, part=last.stack)
