"""What a plan may not do beside stopped services. Pure.

A stopped service only gets its new spec. Nothing shows whether that works, and the start may still roll it back.
"""

from collections.abc import Iterable, Iterator

from api.types.dataplan import Handover
from api.types.labels import DEPENDS_ON
from api.types.mountsharing import place_of, written_data
from cli.swarm.deploy.model import mounts_of
from cli.swarm.deploy.plan.plan import Plan
from cli.swarm.deploy.plan.revert import is_migration


def list_refusals(plan: Plan, handovers: Iterable[Handover]) -> list[str]:
    stopped = plan.stopped
    if not stopped:
        return []
    # If its rollback brought the mount back, the data would have two writers.
    refusals = [
        f"{handover.giver} is stopped, and would give its data to {handover.taker}. {_advise(handover.giver)}"
        for handover in handovers
        if handover.giver in stopped
    ]
    return list(dict.fromkeys([*refusals, *_refuse_waits(plan)])) or [*_refuse_creations(plan), *_refuse_new_data(plan)]


def _refuse_creations(plan: Plan) -> Iterator[str]:
    """A new service runs at once. In place of a stopped one, as after a rename, it would undo the stop."""
    created = ", ".join(sorted(plan.changed - plan.current.keys()))
    if not created:
        return
    if plan.stopped == plan.current.keys():
        yield f"{plan.stack.name} is stopped, and {created} would start. {_advise(plan.stack.name)}"
        return
    for name in sorted(plan.stopped.intersection(plan.removed_names)):
        yield f"{name} is stopped, and {created} would start in its place. {_advise(name)}, or remove it separately"


def _refuse_new_data(plan: Plan) -> Iterator[str]:
    """Only a task creates a volume. Until then the service's backups would fail, and the site's restore too."""
    for spec in plan.changed_specs():
        if spec.name in plan.stopped:
            present = set(map(place_of, mounts_of(plan.current[spec.name].spec)))
            for place in sorted(set(map(place_of, written_data(mounts_of(spec)))) - present):
                yield f"{spec.name} is stopped, and would get other data: {place}. {_advise(spec.name)}"


def _refuse_waits(plan: Plan) -> Iterator[str]:
    """New tasks wait for a changed job, and for any service that the user has named in `shoal.after`."""
    stopped = plan.stopped
    for service in plan.stack.services:
        name = service.spec.name
        if name in stopped or name not in plan.replaced:
            continue
        for other in sorted(stopped.intersection(service.after)):
            if is_migration(plan.current[other].spec):
                is_awaited = other in plan.changed
            else:
                is_awaited = DEPENDS_ON not in service.spec.labels
            if is_awaited:
                yield f"{name} would wait for {other}, which is stopped. {_advise(other)}"


def _advise(name: str) -> str:
    return f"Run shoal start {name} first"
